"""Every config that is shipped, or that `aiprod serve --model` makes, makes a video with tiny weights and its own options.

Stages are loaded as replicas load them, but in this process and on the CPU. Stand-ins: the GPU that `offload: group` needs, processes in
place of the actors of ranks, and the servers of other engines.
"""

import json
import re
from collections.abc import Callable, Iterator, Mapping
from contextlib import ExitStack
from dataclasses import replace
from functools import cache, partial
from pathlib import Path
from typing import Any, NamedTuple

import pytest
import torch
import yaml

from aiprod.capacity.gpus import GPUKind
from aiprod.capacity.memory.placed_stages import weight_bytes
from aiprod_components.architectures import make_family
from aiprod_components.architectures.aiprod.sizes import COMPONENTS
from aiprod_components.architectures.diffusers.family import DiffusersFamily
from aiprod_components.architectures.ltx2 import text_encoder
from aiprod_components.families.base import RANDOM_WEIGHTS, Family
from aiprod_components.media.decode import decode_video
from aiprod_components.models.aiprod_v2.builder import random_network
from aiprod_components.models.checkpoint import save_model
from aiprod_components.stages import stages_of
from aiprod_components.stages.distributed.rank_group import Ranks
from deployments.config.defaults import API_BUILDER, FAMILY_BUILDER
from deployments.config.serve_config import applications_of, check_config, load_config
from deployments.config.settings import FamilyArgs, StageConfig
from deployments.config.view import ServeConfig
from deployments.replica.weight_swap import SwappableStage
from testbed.models.tiny_diffusers import MODELS
from testbed.models.tiny_ltx2 import make_lora
from testbed.models.true_sizes import bytes_in_bfloat16, true_networks
from tests.support.aiprod.capacity.layouts import made_for
from tests.support.components.architectures.diffusers.cases import one_of_each_class
from tests.support.components.architectures.ltx2.fixtures import SHORT
from tests.support.components.architectures.ltx2.rank_processes import RankProcess
from tests.support.components.architectures.ltx2.sizes import WEIGHTS as LTX2_GIGABYTES
from tests.support.components.architectures.remote.engines import STAND_INS, running
from tests.support.graph import ROOT
from tests.support.parameters import slow_but
from tests.support.pretend_offloading import offloading_on_the_cpu
from tests.support.small_videos import CPU, NEAR, distances, plan_small_video, run_steps
from tests.support.threads import torch_threads
from tests.support.tiny_models import make_folder, write_model

PLACES = ("*.yaml", "aiprod/*.yaml", "compose/**/*.yaml", "examples/**/*.yaml", "k8s/**/*.yaml")
SHIPPED = sorted(
    path.relative_to(ROOT).as_posix()
    for place in PLACES
    for path in ROOT.glob(place)
    if re.search("^applications:", path.read_text(encoding="utf-8"), re.MULTILINE)
)
# The folders that configs name -> the tiny model that stands for each.
TINY = {
    "/models/aiprod": "aiprod",
    "/models/LTX-2.3": "ltx2",
    "/models/LTX-2.3-distilled": "ltx2-distilled",
    "/models/Wan2.2-5B": "wan-2.2-5b",
    "/models/Wan2.2-T2V-A14B": "wan-2.2-a14b",
    "/models/Wan2.2-I2V-A14B": "wan-2.2-a14b-i2v",
    "/models/FLUX.1-schnell": "flux-schnell",
}
GPUS = {24: GPUKind("RTX 4090", 25.3), 48: GPUKind("L40S", 47.7), 80: GPUKind("H100", 85.0)}  # with the memory that torch reports
FURTHER = ("pairs.yaml", "l4-h100.yaml")  # CI makes videos with other configs of their models
QUICK = ("miniature", "aiprod", "ltx2-distilled", "wan-2.2-5b", "wan-2.2-a14b", "flux-dev")
# What is tiny of the family `aiprod`: widths and depths. Its latents and its sound are as at full size.
NARROW = {"width": 32, "heads": 2, "attention_blocks": 2, "blocks": 1, "widths": (8, 8, 16, 16), "attention_heads": 2} | {
    "vocabulary": 512,
    "hidden": 32,
    "layers": 1,
    "head_width": 16,
    "video_width": 32,
    "bridge_width": 32,
}
MADE: dict[str, dict[str, Any]] = {}  # many configs differ only in where their stages run
FolderOf = Callable[[str], Path]


class Replica(NamedTuple):
    """What the deployment of a stage changes about the way in which it computes."""

    ranks: int = 1
    weights: str | None = None


@pytest.fixture(scope="module", autouse=True)
def _little_work() -> Iterator[None]:
    with torch_threads(1), pytest.MonkeyPatch.context() as patch:
        patch.setattr(text_encoder, "MAX_TOKENS", SHORT)
        for name in ("diffusers", "ltx2"):  # the colours of previews take a second for each denoiser
            patch.setattr(f"aiprod_components.architectures.{name}.denoiser.fit_colour_map", lambda vae, **_: None)
        yield
    MADE.clear()


@pytest.fixture(scope="module")
def folder_of(tmp_path_factory: pytest.TempPathFactory) -> FolderOf:
    writers = {"aiprod": write_aiprod, "ltx2": write_ltx2, "ltx2-distilled": write_distilled_ltx2}
    return cache(lambda model: writers.get(model, partial(write_model, model))(tmp_path_factory.mktemp("tiny") / model))


def write_aiprod(folder: Path) -> Path:
    for name, component in COMPONENTS.items():
        if component.config is not None:
            save_model(
                random_network(component.config if name == "raft" else narrowed(component.config)), folder / name, dtype=torch.float16
            )
    return folder


def narrowed(config: Any) -> Any:
    changed = {name: NARROW[name] for name in vars(config) if name in NARROW}
    return replace(config, **changed, **({"sound": narrowed(config.sound)} if hasattr(config, "sound") else {}))


def write_ltx2(folder: Path) -> Path:
    make_lora(folder / "loras/distilled.safetensors", make_folder(folder, "2.3"))
    return folder


def write_distilled_ltx2(folder: Path) -> Path:
    schedule = make_folder(folder, "2.3") / "scheduler/scheduler_config.json"
    schedule.write_text(json.dumps(json.loads(schedule.read_text()) | {"use_dynamic_shifting": False, "shift_terminal": None}))
    return folder


def make_video(family: Family, replicas: Mapping[str, Replica]) -> dict[str, Any]:
    """Load every stage of a family, and return the results of a video's steps."""
    if (known := repr((family, replicas))) in MADE:
        return MADE[known]
    with ExitStack() as stack:
        stack.enter_context(offloading_on_the_cpu())
        stages: Any = {}
        for name in stages_of(family):
            count, weights = replicas.get(name, Replica())
            ranks = Ranks(count, RankProcess) if count > 1 else None
            stage = SwappableStage(family, name, device=CPU, ranks=ranks)
            stack.callback(stage.close)
            stage.load(stage.prepare(weights), weights)
            stages[name] = stage.stage
        MADE[known] = run_steps(plan_small_video(family), stages)
    return MADE[known]


def replicas_of(application: Mapping[str, Any]) -> dict[str, Replica]:
    """Return the stages whose replicas are not the plain ones."""
    replicas = {
        each["name"]: Replica(len(each.get("placement_group_bundles", [{}])), StageConfig(**each.get("user_config", {})).weights)
        for each in application["deployments"]
    }
    return {name: replica for name, replica in replicas.items() if replica != Replica()}


def assert_videos_are_made(config: Path) -> None:
    """Each family of the config makes a video, near the one that its weights make without any option."""
    checked = check_config(config)
    pools = {application["name"]: replicas_of(application) for application in applications_of(FAMILY_BUILDER, checked)}
    for args in map(FamilyArgs.model_validate, list(ServeConfig(checked).served_args.values())):
        made = make_video(args.make(), pools.get(args.name, {}))
        *_, video = made.values()
        frames, shape = decode_video(video.data), video.shape
        assert frames.min() < frames.max()
        if args.url is None:  # the stand-in of a server has videos of one size
            assert frames.shape == (shape.num_frames, shape.height, shape.width, 3)
            apart = distances(made, make_video(make_family(args.name, weights=args.weights), {}))
            assert max(apart.values()) < NEAR, apart


def test_configs_are_found_in_every_place() -> None:
    assert {path.partition("/")[0] for path in SHIPPED} == {"serve_config.yaml", "aiprod", "compose", "examples", "k8s"}


@pytest.mark.parametrize("path", slow_but(SHIPPED, *(path for path in SHIPPED if not path.endswith(FURTHER))))
def test_a_shipped_config_makes_videos(path: str, folder_of: FolderOf, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    config = load_config(ROOT / path).content
    (api,) = applications_of(API_BUILDER, config)
    with ExitStack() as servers:
        for args in list(ServeConfig(config).served_args.values()):
            here = dict[str, Any]()
            if "weights" in args:
                assert args["weights"] in TINY, "say in TINY which tiny model stands for this folder"
                here["weights"] = str(folder_of(TINY[args["weights"]]))
            if "key_variable" in args:
                monkeypatch.setenv(args["key_variable"], "a key")
            if "url" in args:
                engine = STAND_INS[args["engine"]](key="a key" if "key_variable" in args else None)
                here["url"] = f"{servers.enter_context(running(engine)).url}/v1"
            for same in [args, *(offered for offered in api["args"]["families"] if offered == args)]:
                same.update(here)
        (tmp_path / "config.yaml").write_text(yaml.safe_dump(config), encoding="utf-8")
        assert_videos_are_made(tmp_path / "config.yaml")


def true_bytes(model: str, family: Family) -> dict[str, float]:
    """Return what the weights of each stage take in bfloat16 at the size of the published model."""
    if isinstance(family, DiffusersFamily):
        return {stage: bytes_in_bfloat16(true_networks(model, family, stage)) for stage in stages_of(family)}
    if family.name == "ltx2":
        return {stage: gigabytes * 1e9 for stage, gigabytes in LTX2_GIGABYTES.items()}
    true = make_family("aiprod", weights=RANDOM_WEIGHTS) if model == "aiprod" else family
    return {stage: weight_bytes(true, stage) for stage in stages_of(true)}


@pytest.mark.parametrize("model", one_of_each_class(*QUICK, turn=0, of=("ltx2", *MODELS)))
def test_the_configs_that_are_made_for_24_48_and_80_gb_make_videos(model: str, folder_of: FolderOf, tmp_path: Path) -> None:
    name, weights = model.removesuffix("-distilled"), None if model == "miniature" else str(folder_of(model))
    sizes = true_bytes(model, make_family(name, weights=weights))
    for memory, gpu in GPUS.items():
        made = made_for([gpu], name, sizes=sizes, **({"weights": weights} if weights else {}))
        made.write(tmp_path / f"{memory}.yaml")
        assert_videos_are_made(tmp_path / f"{memory}.yaml")


@pytest.mark.parametrize(
    ("model", "memory", "options"),
    [
        ("wan-2.2-5b", 24, {}),  # 27 GB in bfloat16, of which the largest stage has less than half
        ("wan-2.2-a14b", 24, {"precision": "float8", "split": True}),  # a transformer has 29 GB in bfloat16
        ("wan-2.2-a14b", 48, {"split": True}),
        ("wan-2.2-a14b", 80, {}),  # 69 GB
    ],
)
def test_options_are_chosen_by_the_true_size_and_not_the_tiny_one(model: str, memory: int, options: Any, folder_of: FolderOf) -> None:
    args = {"name": model, "weights": str(folder_of(model))}
    made = made_for([GPUS[memory]], **args, sizes=true_bytes(model, make_family(**args)))
    assert list(ServeConfig(made.config).served_args.values()) == [args | options]
