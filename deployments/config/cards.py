"""Check the fixed cards that the policies of several applications divide."""

from collections.abc import Iterator, Mapping
from typing import Any

from ray.serve.config import AutoscalingConfig

from aiprod_components.written_values import meant_or_all
from deployments.config.autoscaling import CardsArgs, policy_args
from deployments.config.defaults import FAMILY
from deployments.config.resources import first_replicas, needs_of_replica

DELAYS = ("upscale_delay_s", "downscale_delay_s", "downscale_to_zero_delay_s")

Options = Mapping[str, Any]


def cards_faults(applications: Mapping[str, Options]) -> Iterator[str]:
    """Check the `cards` of applications, by their names, whose options are valid each alone."""
    policies = {name: args for name, each in applications.items() if (args := policy_args(each))}
    scaled = {
        f"{name}.{deployment['name']}": deployment
        for name in policies
        for deployment in applications[name].get("deployments") or []
        if deployment["name"] != FAMILY
    }
    for application, policy in policies.items():
        for number, cards in enumerate(policy.cards):
            at = f"{application}.autoscaling_policy.policy_kwargs.cards.{number}"
            for name in cards.deployments:
                if name not in scaled:
                    known = meant_or_all(name, scaled, others="it scales")
                    yield f"{at}.deployments has {name}, which WorkPolicy does not scale; {known}"
                    continue
                owner = name.rpartition(".")[0]
                if [each for each in policies[owner].cards if name in each.deployments] != [cards]:
                    way_out = f"write this entry in the policy of {owner} too, and no other with it"
                    yield f"{at}.deployments has {name}, whose own cards differ; {way_out}"
                yield from _deployment_faults(scaled[name], cards.deployments[name], at=name)
            if cards.deployments.keys() <= scaled.keys():
                yield from _count_faults(cards, scaled, at=at)


def _deployment_faults(deployment: Options, cards: int, *, at: str) -> Iterator[str]:
    scaling = deployment.get("autoscaling_config") or {}
    for option in DELAYS:
        if delay := scaling.get(option, AutoscalingConfig.model_fields[option].default):
            reason = "which holds up a card that the policy moves"
            yield f"{at}.autoscaling_config.{option} is {delay:g}, {reason}; set 0"
    if (gpus := needs_of_replica(deployment).get("GPU", 0)) > cards:
        yield f"{at} takes {gpus:g} GPUs a replica, but its policy's cards count {cards}; raise that"


def _count_faults(cards: CardsArgs, scaled: Mapping[str, Options], *, at: str) -> Iterator[str]:
    least = 0
    first = 0
    for name, each in cards.deployments.items():
        scaling = scaled[name].get("autoscaling_config") or {}
        least += each * max(scaling.get("min_replicas", 1), 1)
        first += each * first_replicas(scaled[name])
    given = f"{at}.count is {cards.count}"
    if least > cards.count:
        way_out = "lower min_replicas, or let stages take turns in a shared process"
        yield f"{given}, but its deployments need {least} cards when all have work; {way_out}"
    elif first > cards.count:
        yield f"{given}, but its deployments start on {first} cards; lower initial_replicas"
