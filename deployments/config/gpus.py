"""Check the fixed GPU pools (`cards` in serve_config.yaml) that the autoscaling policies of several applications share."""

from collections.abc import Iterator, Mapping

from aiprod_components.files.written_values import meant_or_all
from deployments.config.autoscaling import GPUsArgs
from deployments.config.defaults import FAMILY
from deployments.config.view import Deployment, ServeConfig

DELAYS = ("upscale_delay_s", "downscale_delay_s", "downscale_to_zero_delay_s")


def gpus_errors(config: ServeConfig) -> Iterator[str]:
    """Check that the `cards` of all applications agree. Each application's own options are already valid."""
    policies = {each.name: each.policy for each in (*config.pools, *config.shared, *config.apis) if each.policy}
    scaled = {each.place: each for each in config.deployments if each.application in policies and each.name != FAMILY}
    for application, policy in policies.items():
        for number, gpus in enumerate(policy.cards):
            at = f"{application}.autoscaling_policy.policy_kwargs.cards.{number}"
            for name in gpus.deployments:
                if name not in scaled:
                    known = meant_or_all(name, scaled, others="it scales")
                    yield f"{at}.deployments has {name}, which WorkPolicy does not scale; {known}"
                    continue
                owner = name.rpartition(".")[0]
                if [each for each in policies[owner].cards if name in each.deployments] != [gpus]:
                    way_out = f"write this entry in the policy of {owner} too, and no other with it"
                    yield f"{at}.deployments has {name}, whose own cards differ; {way_out}"
                yield from _deployment_errors(scaled[name], gpus.deployments[name], at=name)
            if gpus.deployments.keys() <= scaled.keys():
                yield from _count_errors(gpus, scaled, at=at)


def _deployment_errors(deployment: Deployment, cards: int, *, at: str) -> Iterator[str]:
    for option in DELAYS:
        if delay := getattr(deployment.scaling, option):
            reason = "which holds up a card that the policy moves"
            yield f"{at}.autoscaling_config.{option} is {delay:g}, {reason}; set 0"
    if (gpus := deployment.needs.get("GPU", 0)) > cards:
        yield f"{at} takes {gpus:g} GPUs a replica, but its policy's cards count {cards}; raise that"


def _count_errors(gpus: GPUsArgs, scaled: Mapping[str, Deployment], *, at: str) -> Iterator[str]:
    minimum = 0
    first = 0
    for name, each in gpus.deployments.items():
        minimum += each * max(scaled[name].scaling.min_replicas, 1)
        first += each * scaled[name].first_replicas
    given = f"{at}.count is {gpus.count}"
    if minimum > gpus.count:
        way_out = "lower min_replicas, or let stages take turns in a shared process"
        yield f"{given}, but its deployments need {minimum} cards when all have work; {way_out}"
    elif first > gpus.count:
        yield f"{given}, but its deployments start on {first} cards; lower initial_replicas"
