"""A stage on a GPU, or with `compile`, computes a call before it serves."""

import os
import subprocess
import sys
from collections.abc import Iterator
from concurrent.futures import ProcessPoolExecutor
from pathlib import Path
from pkgutil import resolve_name
from typing import Any

import pytest
import torch

from aiprod_components.architectures import make_family
from aiprod_components.devices.detection import CPU
from aiprod_components.errors import CancelledError, ConfigError
from aiprod_components.trial_calls import trial_call
from aiprod_components.warm_up import warm_up
from testbed.models.tiny_diffusers import MODELS, VARIANTS
from tests.support.components.models.taehv import write_taehv
from tests.support.forked import forked_after
from tests.support.wording import mentions

OTHERS = ("miniature", "miniature-enhanced", "ltx2-2.0", "ltx2-2.3", "ltx2-2.5", "ltx2-rewarded", "wan-2.2-a14b-split", *MODELS, *VARIANTS)
# Prints how many graphs the warm-up found in the cache and how many it compiled, then how many a default request compiled.
COMPILING = """
import torch
from torch._dynamo.utils import counters
from aiprod_components.architectures import make_family
from aiprod_components.local import LocalStages, NoProgress
from aiprod_components.trial_calls import trial_call
from aiprod_components.warm_up import warm_up
from deployments.replica.gpu.device import keep_compiled_code

keep_compiled_code()
family, cpu = make_family("miniature", compile=True), torch.device("cpu")
stage = LocalStages(family, device=cpu)["refiner"]
warm_up(family, "refiner", stage, device=cpu)
warm = counters["stats"]["unique_graphs"]
stage.run(trial_call(family, "refiner", is_small=False), NoProgress())
print(counters["inductor"]["fxgraph_cache_hit"], counters["inductor"]["fxgraph_cache_miss"], counters["stats"]["unique_graphs"] - warm)
"""


@pytest.fixture(scope="module")
def process() -> Iterator[ProcessPoolExecutor]:
    with ProcessPoolExecutor(1, mp_context=forked_after("tests.support.components.stages.on_a_device")) as pool:
        yield pool


def _there(function: str, *arguments: Any) -> Any:
    return resolve_name(f"tests.support.components.stages.warming:{function}")(*arguments)  # which only the other process may import


class Recorded:
    """Stands for a stage: notes its calls, and raises these errors one after the other."""

    def __init__(self, *errors: Exception) -> None:
        self.calls, self._errors = list[Any](), list(errors)

    def run(self, call: Any, progress: Any) -> None:
        self.calls.append(call)
        raise self._errors.pop(0) if self._errors else CancelledError("done")


@pytest.mark.parametrize("model", ["wan-2.1", *(pytest.param(model, marks=pytest.mark.slow) for model in OTHERS if model != "wan-2.1")])
def test_every_stage_computes_on_its_device(model: str, process: ProcessPoolExecutor, tmp_path: Path) -> None:
    assert process.submit(_there, "cold_stages", model, str(tmp_path)).result() == []


@pytest.mark.parametrize("model", ["wan-2.1", *(pytest.param(model, marks=pytest.mark.slow) for model in ("miniature", "ltx2-2.3"))])
def test_a_request_calls_no_library_that_the_warm_up_has_not(model, process, tmp_path):
    assert process.submit(_there, "cold_operations", model, str(tmp_path)).result() == {}


def test_a_gpu_without_room_for_the_smallest_video_stops_the_start(process: ProcessPoolExecutor) -> None:
    error = process.submit(_there, "error_on_a_full_gpu").result()
    assert mentions(error, "denoiser of miniature ... pretend ... warm-up (OutOfMemoryError") and "aiprod fit" in error


def test_on_a_cpu_nothing_is_computed() -> None:
    warm_up(make_family("miniature"), "denoiser", stage := Recorded(), device=CPU)
    assert stage.calls == []


def test_blocks_are_compiled_for_the_default_video_or_else_for_the_smallest() -> None:
    family = make_family("miniature", compile=True)
    warm_up(family, "refiner", stage := Recorded(torch.OutOfMemoryError()), device=CPU)
    default, smallest = (call.video for call in stage.calls)
    assert default == (family.refined or family.video) and smallest.pixels < default.pixels


def test_the_vae_is_warmed_up_also_where_requests_take_the_tiny_decoder_by_default(tmp_path: Path) -> None:
    family = make_family("miniature", acceleration="regular", tiny_decoder=write_taehv(tmp_path, "miniature"))
    assert trial_call(family, "vae_decoder").left_out is None


def test_a_compiler_that_fails_stops_the_start() -> None:
    with pytest.raises(ConfigError, match=r"OSError: no C compiler.*leave compile out"):
        warm_up(make_family("miniature", compile=True), "denoiser", Recorded(OSError("no C\ncompiler")), device=CPU)


@pytest.mark.slow
def test_a_restart_finds_the_compiled_code_and_a_request_compiles_nothing(tmp_path: Path) -> None:
    def start(name: str) -> list[int]:
        (temp := tmp_path / name).mkdir()
        environment = {key: value for key, value in os.environ.items() if not key.endswith("_CACHE_DIR")}
        environment |= {"XDG_CACHE_HOME": str(tmp_path / "cache"), "TMPDIR": str(temp)}
        return [int(each) for each in subprocess.check_output([sys.executable, "-c", COMPILING], env=environment).split()]

    (_, compiled, later), again = start("first"), start("second")
    assert compiled > 0 and later == 0 and again[0] > 0 and again[1:] == [0, 0]
