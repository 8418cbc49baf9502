"""Mistakes in a placement group are found before anything starts."""

import pytest
import yaml

from deployments.config.placement import placement_errors
from deployments.config.view import Deployment
from tests.support.graph import CONFIG
from tests.support.wording import mentions

CARD = {"CPU": 1, "GPU": 1}
ONE_OF_EACH = {"num_cpus": 1, "num_gpus": 1}


def faults(bundles, *, strategy="STRICT_PACK", options=ONE_OF_EACH):
    said = {"placement_group_bundles": bundles, "placement_group_strategy": strategy, "ray_actor_options": options}
    return "; ".join(each.message for each in placement_errors(Deployment.of({"name": "denoiser", **said}, application="ltx2")))


@pytest.mark.parametrize(
    "said",
    [
        {"bundles": [CARD] * 8},
        {"bundles": [{"CPU": 0.5}] * 2, "options": {"num_cpus": 0.5}},
        {"bundles": [CARD], "strategy": None},
        {"bundles": [CARD], "strategy": "SPREAD"},
        {"bundles": None, "strategy": None},
        {"bundles": None, "strategy": None, "options": None},
    ],
    ids=str,
)
def test_equal_ranks_on_one_node_and_replicas_that_work_alone_are_accepted(said):
    assert faults(**said) == ""


@pytest.mark.parametrize(
    ("stage", "ranks", "min_ranks", "said"),
    [
        ("denoiser", 8, 2, None),
        ("refiner", 6, 2, "6 ranks divide by halving; take 1, 3, 6"),
        ("denoiser", 1, 1, "has one rank ... placement_group_bundles"),
        ("vae_decoder", 2, 1, "only the ranks of denoiser"),
    ],
)
def test_min_ranks_must_be_a_subgroup_of_a_sampling_stage(stage, ranks, min_ranks, said):
    group = {"placement_group_bundles": [CARD] * ranks, "placement_group_strategy": "STRICT_PACK", "ray_actor_options": ONE_OF_EACH}
    found = "; ".join(
        each.message
        for each in placement_errors(Deployment.of({"name": stage, "user_config": {"min_ranks": min_ranks}, **group}, application="it"))
    )
    assert mentions(found, f"it.{stage}.user_config.min_ranks is {min_ranks} ... {said}") if said else not found


WRONG = {
    "a replica without a card": (
        {"bundles": [CARD, CARD], "options": None},
        "ltx2.denoiser.ray_actor_options.num_gpus is 0 ... GPU: 1; set num_gpus: 1",
    ),
    "more cards than the bundle has": ({"bundles": [CARD, CARD], "options": {"num_gpus": 2}}, "num_gpus is 2, but the replica's bundle"),
    "a card that no bundle has": ({"bundles": [{"CPU": 1}, {"CPU": 1}]}, "num_gpus is 1, but the replica's bundle"),
    "no processor": (
        {"bundles": [{"GPU": 1}, {"GPU": 1}], "options": {"num_gpus": 1}},
        "num_cpus is 1 ... at most 0 ... CPU: 1",
    ),
    "a rank without a card": (
        {"bundles": [CARD, {"CPU": 1}]},
        "bundles.1 has CPU: 1, ... GPU: 1 ... equal",
    ),
    "ranks of different size": (
        {"bundles": [CARD, CARD, {"CPU": 1, "GPU": 2}]},
        "placement_group_bundles.2 ... GPU: 2 ... one GPU",
    ),
    "all cards in one bundle of several": (
        {"bundles": [{"CPU": 1, "GPU": 4}] * 2, "options": {"num_gpus": 4}},
        "placement_group_bundles.0 ... GPU: 4 ... one GPU",
    ),
    "parts of cards": (
        {"bundles": [{"CPU": 1, "GPU": 0.5}] * 2, "options": {"num_gpus": 0.5}},
        "GPU: 0.5 ... one GPU",
    ),
    "several nodes": (
        {"bundles": [CARD, CARD], "strategy": "SPREAD"},
        "placement_group_strategy is SPREAD ... set STRICT_PACK",
    ),
    "several nodes, by chance": ({"bundles": [CARD, CARD], "strategy": None}, "placement_group_strategy is missing, which means PACK"),
    "a strategy for nothing": (
        {"bundles": None},
        "placement_group_strategy is STRICT_PACK ... no placement_group_bundles",
    ),
    "small letters": ({"bundles": [{"cpu": 1, "gpu": 1}] * 2}, "placement_group_bundles asks for cpu ... CPU"),
}


@pytest.mark.parametrize("mistake", WRONG)
def test_a_mistake_is_named_with_its_value_and_the_way_out(mistake):
    said, message = WRONG[mistake]
    assert mentions(faults(**said), message)


def test_a_config_is_refused_for_it_and_for_ranks_of_a_stage_that_works_alone(refusal_of):
    for bundles, message in (([CARD, {"CPU": 1}], "make all bundles equal"), ([{"CPU": 1}] * 2, "miniature works in one process")):
        config = yaml.safe_load(CONFIG.read_text())
        (denoiser,) = [stage for stage in config["applications"][0]["deployments"] if stage["name"] == "denoiser"]
        denoiser |= {"placement_group_bundles": bundles, "placement_group_strategy": "STRICT_PACK"}
        assert message in refusal_of(config)
