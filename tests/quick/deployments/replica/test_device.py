"""A replica computes on the device that Ray gave it. GPUs are only counted here; where one must work, it is the simulated device."""

import os
import tempfile
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import Any

import pytest
import ray
import torch
from ray import serve
from ray.util.placement_group import placement_group, remove_placement_group
from ray.util.scheduling_strategies import PlacementGroupSchedulingStrategy

from aiprod_components.devices import detection
from aiprod_components.errors import ConfigError
from aiprod_components.local import best_device
from deployments.local.cluster import start_ray
from deployments.replica.gpu.choice import GPUS_VARIABLE, KEEP_VISIBLE_VARIABLE
from deployments.replica.gpu.device import INDUCTOR_CACHE_VARIABLE, TRITON_CACHE_VARIABLE, granted_device, keep_compiled_code
from testbed.servers.forked_workers import forking
from tests.support.graph import ENVIRONMENT
from tests.support.held import Ask, Held, held

without_gpu = pytest.mark.skipif(torch.accelerator.is_available(), reason="needs a machine without a GPU")
# As /proc/driver/nvidia/version begins, with the proprietary and with the open kernel module.
CLOSED = "NVRM version: NVIDIA UNIX x86_64 Kernel Module  {}  Thu Jun  6 09:41:26 UTC 2024\nGCC version:  gcc version 12.3.0\n"
OPEN = "NVRM version: NVIDIA UNIX Open Kernel Module for x86_64  {}  Release Build  (dvs-builder)\n"


class Replica:
    def look(self, environment: dict[str, str], *, is_simulated: bool) -> dict[str, Any]:
        os.environ.update(environment)
        if is_simulated:
            import testbed.pretend_device  # noqa: F401
        try:
            return {"device": granted_device().type, **os.environ}
        except ConfigError as error:
            return {"error": error.message}


def _look(gpus: float, environment: dict[str, str], is_simulated: bool, bundle: int | None = None) -> dict[str, Any]:
    group = None if bundle is None else placement_group([{"GPU": 1}] * 2, strategy="STRICT_PACK")
    strategy = None if group is None else PlacementGroupSchedulingStrategy(group, placement_group_bundle_index=bundle)
    actor = ray.remote(Replica).options(num_cpus=0, num_gpus=gpus, scheduling_strategy=strategy).remote()
    seen = ray.get(actor.look.remote(environment, is_simulated=is_simulated))
    ray.kill(actor)
    if group is not None:
        remove_placement_group(group)
    return seen


def _look_in_replicas(gpus, count, is_beside_ranks=False):
    """Return the cards that so many replicas of one deployment see. All would fit on one."""
    group = placement_group([{"GPU": 1}] * 2, strategy="STRICT_PACK") if is_beside_ranks else None
    variables = {GPUS_VARIABLE: gpus, KEEP_VISIBLE_VARIABLE: "1"}
    actor = {"num_cpus": 0, "num_gpus": 0 if is_beside_ranks else 0.1, "runtime_env": {"env_vars": variables}}
    deployment = serve.deployment(Replica).options(num_replicas=count, ray_actor_options=actor)
    serve.start(proxy_location="Disabled")
    handle = serve.run(deployment.bind(), name="cards", route_prefix=None)
    try:
        seen = handle.broadcast("look", {}, is_simulated=True).results()
    finally:
        serve.delete("cards")
        if group is not None:
            remove_placement_group(group)
    return sorted(each["CUDA_VISIBLE_DEVICES"] for each in seen)


@contextmanager
def _two_gpus() -> Iterator[Held]:
    with tempfile.TemporaryDirectory(prefix="r", dir="/tmp", ignore_cleanup_errors=True) as folder:
        os.environ.update(ENVIRONMENT, CUDA_VISIBLE_DEVICES="4,6")
        with forking(Path(folder), ["torch"]) as forked:
            start_ray(Path(folder), runtime_env=forked, num_cpus=1, num_gpus=2, object_store_memory=10**8)
            try:
                yield "", {"look": _look, "look_in_replicas": _look_in_replicas}
            finally:
                ray.shutdown()


@pytest.fixture(scope="module")
def ask() -> Iterator[Ask]:
    with held(_two_gpus) as (_, asking):
        yield asking


@pytest.mark.slow
@pytest.mark.cluster
@without_gpu
class TestOnACluster:
    def test_without_num_gpus_it_is_the_cpu_and_no_gpu_is_visible(self, ask: Ask) -> None:
        seen = ask("look", 0, {}, True)
        assert (seen["device"], seen["CUDA_VISIBLE_DEVICES"]) == ("cpu", "")

    def test_a_share_of_a_gpu_is_that_gpu_alone(self, ask: Ask) -> None:
        seen = ask("look", 0.1, {}, True)
        assert seen["device"] == "pretend" and seen["CUDA_VISIBLE_DEVICES"] in ("4", "6")
        assert seen["PYTORCH_ALLOC_CONF"] == "expandable_segments:True"

    def test_replicas_spread_over_the_gpus_that_their_deployment_names(self, ask):
        assert ask("look_in_replicas", "0,1", 2) == ["4", "6"]

    def test_a_stage_takes_its_named_gpu_although_ranks_have_all_gpus(self, ask):
        assert ask("look_in_replicas", "1", 1, True) == ["6"]

    def test_a_rank_has_the_gpu_of_its_bundle(self, ask: Ask) -> None:
        seen = ask("look", 1, {}, True, 1)
        assert seen["device"] == "pretend" and seen["CUDA_VISIBLE_DEVICES"] in ("4", "6")

    def test_a_gpu_that_torch_cannot_use_is_refused_and_the_advice_works(self, ask: Ask) -> None:
        fault = "cannot compute on cuda" if torch.version.cuda else "built without CUDA; install"
        assert fault in (error := ask("look", 1, {}, False)["error"])
        assert "AIPROD_DEVICE=cpu" in error and ask("look", 1, {"AIPROD_DEVICE": "cpu"}, False)["device"] == "cpu"

    def test_the_operators_settings_of_the_allocator_stay(self, ask: Ask) -> None:
        assert "PYTORCH_ALLOC_CONF" not in ask("look", 0, {"PYTORCH_CUDA_ALLOC_CONF": "max_split_size_mb:512"}, False)


@pytest.mark.parametrize(
    ("driver", "is_open", "advice"),
    [
        (CLOSED.format("550.90.07"), False, r"CUDA 13.0.*driver 580.*550.90.07; update"),
        (None, False, "none found.*a container"),
        (OPEN.format("580.65.06"), True, r"sm_75, sm_90.*V100 is sm_70; install"),
    ],
    ids=["old driver", "no driver", "old card"],
)
def test_a_gpu_that_cannot_be_used_names_what_is_needed(
    driver: str | None, is_open: bool, advice: str, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """torch's build for CUDA is a stand-in."""

    def fail(*_: Any, **__: Any) -> None:
        raise RuntimeError("CUDA error: it does not work\nFor debugging consider ...")

    monkeypatch.setattr(detection, "DRIVER_FILE", tmp_path / "version")
    if driver is not None:
        detection.DRIVER_FILE.write_text(driver)
    monkeypatch.setattr(torch.accelerator, "current_accelerator", lambda: torch.device("cuda"))
    monkeypatch.setattr(torch.version, "cuda", "13.0")
    monkeypatch.setattr(torch, "ones", fail)
    gpu = {
        "is_initialized": is_open,
        "get_device_capability": (7, 0),
        "get_arch_list": ["sm_75", "sm_90"],
        "get_device_name": "Tesla V100",
    }
    for name, answer in gpu.items():
        monkeypatch.setattr(torch.cuda, name, lambda answer=answer: answer)
    with pytest.raises(ConfigError, match=rf"\(CUDA error: it does not work\); .*{advice}"):
        detection.usable_gpu()


@pytest.mark.parametrize(("kernel", "is_set"), [("6.8.0-45-generic", True), ("5.15.153.1-microsoft-standard-WSL2", False)])
def test_the_allocator_expands_its_segments_except_under_wsl(kernel, is_set, monkeypatch):
    monkeypatch.setattr(os, "environ", {})
    monkeypatch.setattr("platform.release", lambda: kernel)
    detection.expand_segments()
    assert ("PYTORCH_ALLOC_CONF" in os.environ) is is_set


def test_an_unknown_choice_of_device_is_refused(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("AIPROD_DEVICE", "gpu")
    with pytest.raises(ConfigError, match=r"AIPROD_DEVICE is 'gpu'.*has cpu"):
        best_device()


@pytest.mark.parametrize("named", [None, "PyTorch's default", "/mine"])
def test_compiled_code_goes_to_the_cache_folder_unless_the_operator_names_one(
    named: str | None, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    from torch._inductor.runtime.cache_dir_utils import default_cache_dir

    given = {} if named is None else {INDUCTOR_CACHE_VARIABLE: named if named == "/mine" else default_cache_dir()}
    monkeypatch.setattr(os, "environ", {"XDG_CACHE_HOME": str(tmp_path), **given})
    keep_compiled_code()
    ours = [str(tmp_path / "aiprod/compiled" / name) for name in ("inductor", "triton")]
    assert [os.environ[INDUCTOR_CACHE_VARIABLE], os.environ.get(TRITON_CACHE_VARIABLE)] == (["/mine", None] if named == "/mine" else ours)
