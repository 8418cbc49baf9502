"""The configs in examples/ltx2 are valid, and fit the GPUs that they name."""

import re
from pathlib import Path
from typing import Any

import pytest
import yaml
from ray.serve.schema import ServeDeploySchema

from aiprod.capacity.gpus import GPUKind
from aiprod.capacity.memory.fit import MemorySaving, with_saving
from aiprod.capacity.rehearsal.runner import Rehearsal
from aiprod_components.architectures import family_without_weights, make_family
from aiprod_components.devices.vae_memory import budget_in_pool
from aiprod_components.pipelines import default_pipeline, parse_request
from aiprod_components.stage_table import STAGES
from aiprod_components.stages import stages_of
from deployments.config.defaults import MAX_BATCH_SIZE, with_defaults
from deployments.config.serve_config import check_config
from deployments.config.view import ServeConfig
from tests.support.components.architectures.ltx2.examples import EXAMPLES, packed, with_weights
from tests.support.components.architectures.ltx2.fixtures import FolderOf
from tests.support.graph import ROOT

# Example -> cards of each kind, and whether one machine has them all.
GPUS: dict[str, tuple[dict[str | None, int], bool]] = {
    "one-80gb": ({None: 1}, True),
    "eight-h100": ({None: 8}, True),
    "eight-h100-pairs": ({None: 8}, True),
    "l4-h100": ({"L4": 3, "H100": 3}, False),
}


def stages_in(config: dict[str, Any]) -> list[dict[str, Any]]:
    return [each for application in config["applications"] for each in application["deployments"] if each["name"] in STAGES]


def test_there_is_a_line_here_for_every_example() -> None:
    assert set(EXAMPLES) == set(GPUS)


@pytest.mark.parametrize("example", EXAMPLES)
@pytest.mark.parametrize("version", ["2.3", "2.5"])
def test_an_example_is_accepted(example: str, version: str, folder_of: FolderOf, tmp_path: Path) -> None:
    weights = tmp_path / "LTX-2"
    weights.symlink_to(folder_of(version))
    config = with_weights(yaml.safe_load(EXAMPLES[example].read_text()), weights)
    (tmp_path / "config.yaml").write_text(yaml.safe_dump(config))
    assert ServeDeploySchema.model_validate(check_config(tmp_path / "config.yaml"))


def test_the_ranks_of_the_manual_are_accepted(folder_of: FolderOf, tmp_path: Path) -> None:
    (shown,) = re.findall(r"```yaml\n(.*?)```", (ROOT / "docs/models/ltx2.md").read_text(), re.DOTALL)
    (denoiser,) = yaml.safe_load(shown)
    assert len(denoiser["placement_group_bundles"]) == 2
    config = with_weights(yaml.safe_load(EXAMPLES["eight-h100"].read_text()), folder_of("2.3"))
    stages = config["applications"][0]["deployments"]
    config["applications"][0]["deployments"] = [denoiser if stage["name"] == "denoiser" else stage for stage in stages]
    (tmp_path / "config.yaml").write_text(yaml.safe_dump(config))
    assert check_config(tmp_path / "config.yaml")


@pytest.mark.parametrize("example", EXAMPLES)
def test_an_example_names_every_stage_and_gives_it_a_gpu(example: str, folder_of: FolderOf) -> None:
    stages = stages_in(yaml.safe_load(EXAMPLES[example].read_text()))
    assert {stage["name"] for stage in stages} == set(stages_of(make_family("ltx2", weights=str(folder_of("2.3")))))
    for stage in stages:
        assert stage["ray_actor_options"]["num_gpus"] > 0, stage["name"]


@pytest.mark.parametrize("example", EXAMPLES)
def test_an_examples_stages_fit_the_gpus_that_it_is_for_in_whatever_order_they_come(example: str) -> None:
    stages, (gpus, _) = stages_in(yaml.safe_load(EXAMPLES[example].read_text())), GPUS[example]
    shares: dict[str | None, list[float]] = {kind: [] for kind in gpus}
    for stage in stages:
        options = stage["ray_actor_options"]
        ranks = [bundle["GPU"] for bundle in stage.get("placement_group_bundles", [])]
        shares[options.get("accelerator_type")] += (ranks or [options["num_gpus"]]) * stage["num_replicas"]
    for kind, count in gpus.items():
        for order in (sorted(shares[kind]), sorted(shares[kind], reverse=True)):
            assert len(packed(order)) <= count, (kind, order)


@pytest.mark.parametrize(("example", "stage"), [("eight-h100", "refiner"), ("eight-h100-pairs", "refiner"), ("l4-h100", "denoiser")])
def test_a_single_replica_with_room_on_its_gpu_can_fill_a_batch(example: str, stage: str) -> None:
    config = yaml.safe_load(EXAMPLES[example].read_text())
    (single,) = [with_defaults(each) for each in stages_in(config) if each["name"] == stage]
    assert single["max_ongoing_requests"] == ServeConfig(config).total_slots >= MAX_BATCH_SIZE


@pytest.mark.slow
def test_one_gpu_holds_the_default_video_at_true_size_in_the_batches_of_its_example() -> None:
    config = yaml.safe_load(EXAMPLES["one-80gb"].read_text())
    args, gpu = config["applications"][0]["args"], GPUKind("H100", 85)  # sold as 80 GB, which are GiB
    family = with_saving(family_without_weights("ltx2", hint="2.3", options=args), MemorySaving("precision", args["precision"], ()))
    request = parse_request({"prompt": "waves", "pipeline": default_pipeline(family)}, family=family)
    rehearsal = Rehearsal(family, request.plan(family))
    shares = {each["name"]: each["ray_actor_options"].get("num_gpus") for each in stages_in(config)}
    weights = float(sum(each.weight_bytes for each in rehearsal.stages.values()))
    room = budget_in_pool(gpu.memory_gb * 1e9, weights=weights, fraction=shares["vae_decoder"], processes=len(shares))
    needs = {stage: rehearsal.needs_in(room, stage) for stage in rehearsal.stages}
    batches = {each["name"]: each["user_config"].get("batch", MAX_BATCH_SIZE) for each in stages_in(config)}
    others = sum((batches[stage] - 1) * (needs[stage].peak_bytes - needs[stage].weight_bytes) for stage in ("denoiser", "refiner"))
    assert gpu.fits(sum(each.peak_bytes for each in needs.values()) + others, processes=len(batches))


@pytest.mark.parametrize("example", EXAMPLES)
def test_an_example_for_several_machines_keeps_its_jobs_where_all_of_them_reach_them(example: str) -> None:
    config = yaml.safe_load(EXAMPLES[example].read_text())
    (api,) = [application["args"] for application in config["applications"] if application["name"] == "api"]
    is_one_machine = GPUS[example][1]
    assert (config["proxy_location"] == "HeadOnly") is is_one_machine
    assert ({"database", "artifacts"} <= api.keys()) is not is_one_machine
