"""a model and the GPUs that are there -> a config that fits them"""

from pathlib import Path
from typing import Any

import pytest
import yaml

from aiprod_capacity.cards import CardKind
from aiprod_cli.local_server import ServerError
from aiprod_cli.made_config import choose_shared_batch, make_config, place_stages
from deployments.config.defaults import MOST_TOGETHER, with_defaults
from deployments.config.resources import lacking_resources
from deployments.config.serve_config import check_config, total_slots

# Gigabytes of LTX-2 2.3 in bfloat16, from docs/ltx2.md.
WEIGHTS = {"text_encoder": 31, "vae_encoder": 2.4, "audio_encoder": 0.1, "denoiser": 38, "upsampler": 1, "refiner": 38} | {
    "audio_decoder": 0.3,
    "vae_decoder": 2.4,
}
H200, H100, L4, SMALL = CardKind("H200", 150), CardKind("H100", 85), CardKind("L4", 24), CardKind("T4", 4)


@pytest.mark.parametrize(
    ("cards", "is_distilled", "options", "whole"),
    [
        ([H200], True, {}, {}),
        ([H100], True, {"precision": "float8"}, {}),
        ([L4], False, {"offload": "group"}, {}),
        ([H100] * 2, False, {"precision": "float8"}, {"denoiser": 1}),
        ([H100] * 3, True, {}, {"denoiser": 1, "refiner": 1}),
        ([H100] * 8, False, {}, {"denoiser": 6, "refiner": 1}),
        ([H100] * 8, True, {}, {"denoiser": 2, "refiner": 5}),
    ],
)
def test_ltx2_is_placed_by_memory(cards: list[CardKind], is_distilled: bool, options: dict[str, str], whole: dict[str, int]) -> None:
    weights = {stage: size * 1e9 for stage, size in WEIGHTS.items()}
    assert place_stages(weights, cards, is_distilled=is_distilled, saves_memory=True) == (options, whole)


def test_a_refiner_that_lacks_its_weights_gets_no_gpu() -> None:
    weights = {stage: size * 1e9 for stage, size in WEIGHTS.items() if stage != "refiner"}
    assert place_stages(weights, [H100] * 4, is_distilled=False, saves_memory=True) == ({}, {"denoiser": 3})


def test_weights_that_fit_in_no_way_are_refused() -> None:
    with pytest.raises(ServerError, match="the weights have 113 GB, for which a GPU of 4 GB is too small"):
        place_stages({stage: size * 1e9 for stage, size in WEIGHTS.items()}, [SMALL], is_distilled=True, saves_memory=True)


@pytest.mark.parametrize("count", [0, 1, 2, 3, 8])
def test_a_made_config_is_valid_and_asks_for_what_there_is(count: int, tmp_path: Path) -> None:
    made = make_config("miniature", None, [H100] * count, cpus=2)
    made.write(tmp_path / "made.yaml")
    assert check_config(tmp_path / "made.yaml") == made.config
    assert list(lacking_resources(made.config, {"CPU": 2.0, "GPU": float(count)})) == []
    asked = [each["ray_actor_options"].get("num_gpus", 0) for each in made.config["applications"][0]["deployments"][:-1]]
    assert all(asked) is bool(count)


def largest_batches(config: dict[str, Any]) -> list[float]:
    """Return how many requests can take a step together in the denoiser and in the refiner, on a GPU."""
    stages = [with_defaults(each) for each in config["applications"][0]["deployments"] if each["name"] in ("denoiser", "refiner")]
    return [min(total_slots(config), each["max_ongoing_requests"], each["user_config"].get("batch", MOST_TOGETHER)) for each in stages]


@pytest.mark.parametrize(
    ("count", "working", "batches"),
    [
        pytest.param(1, {"denoiser": 1e9, "refiner": 2e9}, [8, 8], id="a shared card with room"),
        pytest.param(1, {"denoiser": 5e9, "refiner": 10e9}, [4, 4], id="a shared card with less room"),
        pytest.param(1, {}, [2, 2], id="a shared card whose room is not known"),
        pytest.param(2, {}, [8, 2], id="a card for the denoiser"),
        pytest.param(3, {}, [8, 8], id="a card for each"),
        pytest.param(8, {}, [4, 8], id="several denoisers"),
    ],
)
def test_a_made_config_reaches_full_batches_where_that_is_safe(count: int, working: dict[str, float], batches: list[int]) -> None:
    assert largest_batches(make_config("miniature", None, [H100] * count, working=working).config) == batches


def test_a_batch_on_a_shared_card_leaves_the_decoder_its_memory() -> None:
    weights, working = {stage: size * 1e9 for stage, size in WEIGHTS.items()}, {"denoiser": 0.5e9, "refiner": 1e9}
    batches = [choose_shared_batch(weights, [H100], {"precision": "float8"}, working | {"vae_decoder": size}) for size in (0, 5e9, 11e9)]
    assert batches == [8, 4, 1]


def test_without_a_rehearsal_a_card_that_the_weights_nearly_fill_has_no_batches() -> None:
    weights = {stage: size * 1e9 for stage, size in WEIGHTS.items()}
    assert [choose_shared_batch(weights, [card], {"precision": "float8"}, {}) for card in (H100, H200)] == [1, 2]


def test_on_a_single_card_every_job_in_a_slot_can_overtake() -> None:
    config = make_config("miniature", None, [H100]).config
    denoiser = next(each for each in config["applications"][0]["deployments"] if each["name"] == "denoiser")
    assert denoiser["max_ongoing_requests"] == total_slots(config) > MOST_TOGETHER


def test_the_file_says_how_it_was_made_and_how_it_is_used(tmp_path: Path) -> None:
    make_config("miniature", None, []).write(tmp_path / "made.yaml")
    first, second, *_ = (tmp_path / "made.yaml").read_text().splitlines()
    assert first == "# Made by `aiprod serve --model`: no GPU found, every stage runs on the CPU"
    assert second == f"#   aiprod serve --config {tmp_path / 'made.yaml'}"
    assert yaml.safe_load((tmp_path / "made.yaml").read_text())["applications"][0]["args"] == {"name": "miniature"}
