"""Test that the config generated for a model fits the available GPUs."""

from pathlib import Path

import pytest
import yaml

from aiprod.capacity.gpus import GPUKind
from aiprod.cli.serving.generated_config import make_config, make_cpu_config
from aiprod.cli.serving.local_server import ServerError
from aiprod.cli.serving.planned_start import needs_rehearsal
from deployments.config.defaults import MAX_BATCH_SIZE, with_defaults
from deployments.config.resources import lacking_resources
from deployments.config.serve_config import check_config
from deployments.config.view import Deployment, ServeConfig
from deployments.replica.gpu.choice import GPUS_VARIABLE
from testbed.instruments.stage_costs import recorded
from tests.support.aiprod.capacity.layouts import costs_by_hand, made_for
from tests.support.components.architectures.ltx2.sizes import WEIGHTS
from tests.support.wording import mentions

LTX2 = {stage: size * 1e9 for stage, size in WEIGHTS.items()}
H100 = GPUKind("H100", 85)
L4 = GPUKind("L4", 24)


def deployments_of(made):
    return {each["name"]: with_defaults(each) for each in made.config["applications"][0]["deployments"]}


def test_weights_that_fit_in_no_way_are_refused() -> None:
    with pytest.raises(ServerError, match=r"miniature\.\w+ needs .* 4 GB is too small"):
        made_for([GPUKind("T4", 4)], sizes=LTX2)


def test_apple_s_gpu_has_no_other_memory_to_move_weights_to() -> None:
    assert "idle weights wait in RAM" in make_config(recorded("ltx2.3"), [H100]).summary
    with pytest.raises(ServerError, match="too small"):
        make_config(recorded("ltx2.3"), [GPUKind("Apple M3 Ultra", 85)])


@pytest.mark.parametrize(("count", "pools"), [(0, True), (1, False), (1, True), (2, False), (3, True), (8, False)])
def test_a_made_config_is_valid_and_asks_for_what_there_is(count: int, pools: bool, tmp_path: Path) -> None:
    made = made_for([H100] * count, pools=pools) if count else make_cpu_config({"name": "miniature"})
    made.write(tmp_path / "made.yaml")
    assert check_config(tmp_path / "made.yaml") == made.config
    assert list(lacking_resources(ServeConfig(made.config), {"CPU": 2.0, "GPU": float(count)})) == []
    stages = [each for name, each in deployments_of(made).items() if name != "family"]
    assert list(ServeConfig(made.config).served_args.values()) == [{"name": "miniature"}] and (len(stages) > 1) is pools
    assert all(each["ray_actor_options"].get("num_gpus") for each in stages) is bool(count)


def test_each_stage_names_the_gpus_of_its_kind():
    made = make_config(costs_by_hand(text_encoder=(15, 0.1), denoiser=(70, 40)), [H100, L4, H100], pools=True)
    found = deployments_of(made)
    assert [Deployment.of(found[stage]).variables[GPUS_VARIABLE] for stage in ("text_encoder", "denoiser")] == ["1", "0,2"]


@pytest.mark.parametrize(("gigabytes", "batch"), [(141, MAX_BATCH_SIZE), (36, 1)])
def test_a_batch_leaves_the_other_stages_on_its_gpu_their_memory(gigabytes, batch):
    made = make_config(recorded("fastwan2.2-5b"), [GPUKind("H100", gigabytes)], pools=True)
    denoiser = deployments_of(made)["denoiser"]
    assert denoiser["user_config"].get("batch", MAX_BATCH_SIZE) == batch
    assert denoiser["max_ongoing_requests"] >= ServeConfig(made.config).total_slots > MAX_BATCH_SIZE


@pytest.mark.parametrize(
    ("name", "cards", "waits"),
    [
        ("wan2.2-5b", [H100] * 8, False),
        ("wan2.2-5b", [L4], True),
        ("wan2.2-5b", [H100, L4], True),
        ("ltx2.3", [H100], False),
        ("ltx2.3", [H100] * 2, True),
    ],
)
def test_the_start_waits_for_a_rehearsal_only_where_the_layout_depends_on_it(name, cards, waits):
    assert needs_rehearsal(recorded(name), cards) is waits


def test_on_a_single_gpu_every_job_in_a_slot_can_overtake() -> None:
    config = made_for([H100]).config
    (process,) = map(with_defaults, config["applications"][0]["deployments"])
    assert process["max_ongoing_requests"] >= ServeConfig(config).total_slots > MAX_BATCH_SIZE


def test_the_file_says_how_it_was_made_and_how_it_is_used(tmp_path: Path) -> None:
    make_cpu_config({"name": "miniature"}).write(tmp_path / "made.yaml")
    first, second, *_ = (tmp_path / "made.yaml").read_text().splitlines()
    assert mentions(first, "# Made by ... no GPU")
    assert second == f"#   aiprod serve --config {tmp_path / 'made.yaml'}"
    assert yaml.safe_load((tmp_path / "made.yaml").read_text())["applications"][0]["args"] == {"name": "miniature"}
