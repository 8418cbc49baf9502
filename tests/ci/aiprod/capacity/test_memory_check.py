"""`aiprod serve` refuses a config on whose GPUs no video fits, and warns where the default one does not. The GPUs are stand-ins."""

import queue
import subprocess
from collections.abc import Callable
from dataclasses import replace
from pathlib import Path
from typing import Any

import pytest

from aiprod.capacity.gpus import ALLOCATOR_OVERHEAD, CUDA_CONTEXT_GB, GPUKind
from aiprod.capacity.memory import host_memory
from aiprod.capacity.memory.gpu_loads import find_refusals, find_warnings
from aiprod.capacity.memory.placed_stages import (
    PlacedStage,
    certainly_colocated,
    colocated_on_ranks,
    find_placed_stages,
    likely_colocated,
    ram_of,
    weight_bytes,
)
from aiprod.cli.serving import generated_config
from aiprod.cli.serving.local_server import ServerError, free_port, running_server
from aiprod.cli.serving.memory_check import check_memory, memory_warnings
from aiprod_components.architectures import make_family
from aiprod_components.families.base import Family
from aiprod_components.stages import stages_of
from deployments.config.defaults import SHARED, SHARED_BUILDER
from deployments.config.view import ServeConfig
from tests.support.aiprod.capacity.layouts import made_for
from tests.support.tiny_models import make_folder, write_model
from tests.support.wording import mentions

H100, MINIATURE = GPUKind("H100", 85), make_family("miniature")
TIGHT = 1.01 * sum(weight_bytes(MINIATURE, stage) for stage in stages_of(MINIATURE) if stage not in MINIATURE.missing_weights) / 1e9
Cards = Callable[..., None]


@pytest.fixture
def cards(monkeypatch: pytest.MonkeyPatch) -> Cards:
    """Return a function that gives this machine GPUs with so many gigabytes."""
    return lambda *sizes: monkeypatch.setattr(generated_config, "find_gpus", lambda: [GPUKind("T4", size) for size in sizes])


def config_for(count: int = 1) -> dict[str, Any]:
    return made_for([H100] * count, pools=True).config


def alone(stage: str, family: Family = MINIATURE, **changes: Any) -> list[list[PlacedStage]]:
    placed = PlacedStage(family.name, stage, weights=0, resident=1, gpus=1, replicas=1, ranks=1, is_certain=True)
    return [[replace(placed, **changes)]]


def holding(megabytes: float) -> GPUKind:
    """Return a card that holds so much of one process, with the margins."""
    return GPUKind("T4", CUDA_CONTEXT_GB + ALLOCATOR_OVERHEAD * megabytes / 1000)


def test_weights_that_the_only_gpu_cannot_hold_are_refused(cards: Cards):
    cards(0.01)
    with pytest.raises(ServerError, match=r"together: 0 GB.*T4 with 0 GB.*`aiprod fit`"):
        check_memory(ServeConfig(config_for()), [MINIATURE])


@pytest.mark.parametrize("sizes", [(), (85,), (1, 85)])
def test_the_start_waits_for_no_rehearsal_where_the_weights_leave_room(
    sizes: tuple[float, ...], cards: Cards, monkeypatch: pytest.MonkeyPatch
):
    cards(*sizes)
    monkeypatch.setattr(subprocess, "Popen", lambda *_, **__: pytest.fail("a rehearsal was started"))
    assert check_memory(ServeConfig(config_for()), [MINIATURE]) == (GPUKind("T4", 85) if sizes else None)


def test_a_gpu_without_room_for_the_smallest_video_is_refused_before_anything_starts(cards: Cards, tmp_path: Path):
    cards(TIGHT)
    made_for([H100], pools=True).write(path := tmp_path / "made.yaml")
    said = r"together: .*\(32x32, 1 frame\).*T4 with \d+ MB.*\d+ MB; "
    with pytest.raises(ServerError, match=said), running_server(path, port=free_port(), data=tmp_path, start_timeout=0):
        pass


@pytest.mark.slow
def test_a_gpu_for_small_videos_alone_is_served_with_a_warning(cards: Cards):
    cards(0.3)
    config, warnings = config_for(), queue.Queue[str]()
    gpu = check_memory(ServeConfig(config), [MINIATURE])
    assert gpu is not None
    with memory_warnings(ServeConfig(config), [MINIATURE], gpu, warnings.put):
        assert mentions(warnings.get(timeout=500), "miniature (128x128, 33 frames) ... T4 with 300 MB")


def test_a_rehearsal_that_fails_refuses_nothing(cards: Cards, monkeypatch: pytest.MonkeyPatch):
    cards(TIGHT)
    monkeypatch.setattr("sys.executable", "false")
    assert check_memory(ServeConfig(config_for()), [MINIATURE]) is not None


def test_a_refusal_counts_what_a_video_takes_beside_the_weights():
    weights = 0.0393  # gigabytes, of the VAE
    assert list(find_refusals(MINIATURE, alone("vae_decoder"), GPUKind("T4", weights)))
    assert not list(find_refusals(MINIATURE, alone("vae_decoder"), GPUKind("T4", 1.2 * weights)))


def test_a_warning_names_the_option_that_makes_the_default_video_fit():
    (warning,) = find_warnings(MINIATURE, alone("denoiser"), holding(40))
    assert mentions(warning, "precision: float8 ... miniature ... 24 GB")
    assert not list(find_warnings(make_family("miniature", precision="float8"), alone("denoiser"), holding(40)))


def test_replicas_on_one_gpu_are_added_up():
    assert not list(find_warnings(MINIATURE, alone("denoiser"), holding(560)))
    assert list(find_warnings(MINIATURE, alone("denoiser", gpus=0.5, replicas=2), holding(560)))


def test_stages_that_name_a_gpu_share_it_with_one_replica_each():
    fullest = max(likely_colocated(find_placed_stages(ServeConfig(config_for(3)), [MINIATURE])), key=len)
    assert {"denoiser", "refiner"} < {each.stage for each in fullest} and {each.replicas for each in fullest} == {1}


def test_fractions_of_a_gpu_share_one_of_several_gpus():
    placed = find_placed_stages(ServeConfig(config_for()), [MINIATURE])
    shared, *own = likely_colocated([replace(each, gpus=1) if each.stage in ("denoiser", "refiner") else each for each in placed])
    assert len(shared) > 1 and [[each.stage for each in group] for group in own] == [["denoiser"], ["refiner"]]


@pytest.mark.parametrize(("name", "write"), [("ltx2", lambda at: make_folder(at, "2.3")), ("wan", lambda at: write_model("wan-2.1", at))])
@pytest.mark.parametrize("precision", ["bfloat16", "float32"])
@pytest.mark.slow
def test_the_smallest_video_of_models_of_diffusers_is_rehearsed(name: str, write: Callable[[Path], Path], precision: str, tmp_path: Path):
    family = make_family(name, weights=str(write(tmp_path / name)), precision=precision)
    assert not list(find_refusals(family, alone("denoiser", family), H100))
    (refusal,) = find_refusals(family, alone("denoiser", family), GPUKind("T4", 1e-6))
    assert refusal.startswith(f"{name}.denoiser: not even the smallest video")


def sharing(*families: dict[str, Any], gpus: float = 1, name: str = "card") -> dict[str, Any]:
    """Return a config with one shared process."""
    deployments = [{"name": SHARED, "ray_actor_options": {"num_gpus": gpus}}]
    return {
        "applications": [{"name": name, "import_path": SHARED_BUILDER, "args": {"families": list(families)}, "deployments": deployments}]
    }


def test_a_shared_process_needs_room_for_its_largest_stage_alone(cards: Cards, monkeypatch: pytest.MonkeyPatch):
    monkeypatch.setattr("sys.executable", "false")  # by the weights alone
    config, largest = sharing({"name": "miniature"}), max(weight_bytes(MINIATURE, stage) for stage in stages_of(MINIATURE))
    cards(1.01 * largest / 1e9)
    assert check_memory(ServeConfig(config), [MINIATURE]) is not None
    cards(0.99 * largest / 1e9)
    with pytest.raises(ServerError, match=r"^miniature\.\w+: 0 GB.*not fit"):
        check_memory(ServeConfig(config), [MINIATURE])


def test_two_shared_processes_on_a_gpu_have_one_stage_each_there():
    halves = [sharing({"name": "miniature"}, gpus=0.5, name=name)["applications"][0] for name in ("one", "other")]
    halves[0]["args"]["stages"], halves[1]["args"]["stages"] = ["denoiser"], ["text_encoder", "vae_decoder"]
    placed = find_placed_stages(ServeConfig({"applications": halves}), [MINIATURE])
    for groups in (likely_colocated(placed), certainly_colocated(placed, gpu_count=1)):
        assert [[each.stage for each in group] for group in groups] == [["denoiser", "text_encoder"], ["denoiser", "vae_decoder"]]


def test_offloaded_weights_need_main_memory(cards: Cards, monkeypatch: pytest.MonkeyPatch, tmp_path: Path):
    args = {"name": "wan", "weights": str(write_model("wan-2.1", tmp_path / "wan")), "offload": "group"}
    family, config, warnings = make_family(**args), sharing(args), list[str]()
    weights = weight_bytes(family, "text_encoder") + weight_bytes(family, "denoiser")
    cards(85)
    monkeypatch.setattr("sys.executable", "false")
    monkeypatch.setattr(host_memory, "total_bytes", lambda: 0.99 * weights)
    with pytest.raises(ServerError, match=r"RAM.*precision: float8.*wan"):
        check_memory(ServeConfig(config), [family])
    for share, count in ((100, 0), (1.01, 1)):  # no room for pinned blocks
        monkeypatch.setattr(host_memory, "total_bytes", lambda share=share: share * weights)
        with memory_warnings(ServeConfig(config), [family], check_memory(ServeConfig(config), [family]) or H100, warnings.append):
            assert len(warnings) == count and all("of RAM" in each for each in warnings)


@pytest.mark.parametrize(("replicas", "warns"), [(2, False), (3, True)])
def test_each_replica_reads_its_own_weights_while_it_loads(replicas: int, warns: bool, monkeypatch: pytest.MonkeyPatch):
    config = sharing({"name": "miniature"})
    config["applications"][0]["deployments"][0]["num_replicas"] = replicas
    largest = max(weight_bytes(MINIATURE, stage) for stage in stages_of(MINIATURE))
    monkeypatch.setattr("sys.executable", "false")
    monkeypatch.setattr(host_memory, "total_bytes", lambda: 3 * largest)
    warnings = list[str]()
    with memory_warnings(ServeConfig(config), [MINIATURE], H100, warnings.append):
        assert [mentions(each, "load together ... RAM") for each in warnings] == [True] * warns


def test_the_other_ranks_of_a_shared_group_hold_its_heavy_stages_together_and_no_encoder():
    def stage(name, gigabytes, ranks):
        (placed,) = alone(name, weights=gigabytes * 1e9, shared="group", processes=ranks, is_in_group=ranks > 1)[0]
        return placed

    placed = [stage("text_encoder", 50, 1), stage("denoiser", 66, 8), stage("vae_decoder", 6, 8)]
    assert [[each.stage for each in group] for group in colocated_on_ranks(placed)] == [["denoiser", "vae_decoder"]]
    assert ram_of(placed, H100).staying_bytes == (50 + 66 + 6) * 1e9


def test_a_warning_counts_the_buffers_of_nccl():
    gpu = replace(holding(4000), nvlink=450)
    assert not list(find_warnings(MINIATURE, alone("denoiser", groups=[8]), gpu))  # 2.8 GB
    assert list(find_warnings(MINIATURE, alone("denoiser", groups=[1, 2, 4, 8]), gpu))  # 4.4 GB
