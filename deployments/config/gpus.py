"""Check the fixed GPU pools (`cards` in serve_config.yaml) that the autoscaling policies of several applications share.

A fixed pool is a number of GPUs that the autoscaling policy (`WorkPolicy`) moves between deployments as their work changes.
Each application with a deployment in the pool must describe the pool in the same way.
"""

from collections.abc import Iterator, Mapping

from aiprod_components.files.written_values import meant_or_all
from deployments.config.autoscaling import GPUsArgs
from deployments.config.defaults import FAMILY
from deployments.config.mistakes import Mistake, mistake
from deployments.config.view import Deployment, ServeConfig

# Serve's scaling delays. They must be 0 in a fixed pool, or they would delay moving a GPU to another deployment.
DELAYS = ("upscale_delay_s", "downscale_delay_s", "downscale_to_zero_delay_s")


def gpus_errors(config: ServeConfig) -> Iterator[Mistake]:
    """Yield a message for each mistake in the policies' `cards`, such as a pool that two applications describe differently.

    Each application's own options have been validated already.
    """
    # `config.pools` is unrelated to fixed pools: it lists the applications that have a deployment for each stage.
    policies = {each.name: each.policy for each in (*config.pools, *config.shared, *config.apis) if each.policy}
    # The deployments that a policy scales, by APPLICATION.DEPLOYMENT. `FAMILY`, the root of an application, is left out.
    scaled = {each.qualified_name: each for each in config.deployments if each.application in policies and each.name != FAMILY}
    for application, policy in policies.items():
        for number, pool in enumerate(policy.cards):
            at = f"{application}.autoscaling_policy.policy_kwargs.cards.{number}"  # the option's path, for messages
            for name in pool.deployments:
                if name not in scaled:
                    hint = meant_or_all(name, scaled, others="it scales")  # "did you mean X?", or else "it scales X, Y, Z"
                    yield mistake(f"{at}.deployments", f"has {name}, which WorkPolicy does not scale; {hint}")
                    continue
                # The deployment's own application must list it in exactly one pool, and that pool must equal `pool`.
                owner = name.rpartition(".")[0]
                owners_pools = [each for each in policies[owner].cards if name in each.deployments]
                if owners_pools != [pool]:
                    way_out = f"write this entry in the policy of {owner} too, and no other with it"
                    yield mistake(f"{at}.deployments", f"has {name}, whose own policy has other `cards`; {way_out}")
                yield from _deployment_errors(scaled[name], pool.deployments[name], at=name)
            if pool.deployments.keys() <= scaled.keys():
                yield from _count_errors(pool, scaled, at=at)


def _deployment_errors(deployment: Deployment, gpus_per_replica: int, *, at: str) -> Iterator[Mistake]:
    """Check one deployment of a pool. `gpus_per_replica` is the number that the pool states for it."""
    for option in DELAYS:
        if delay := getattr(deployment.scaling, option):
            reason = "which holds up a GPU that the policy moves"
            yield mistake(f"{at}.autoscaling_config.{option}", f"is {delay:g}, {reason}; set 0")
    if (gpus := deployment.needs.get("GPU", 0)) > gpus_per_replica:
        yield mistake(at, f"takes {gpus:g} GPUs a replica, but `cards` in its policy says {gpus_per_replica}; raise that")


def _count_errors(gpus: GPUsArgs, scaled: Mapping[str, Deployment], *, at: str) -> Iterator[Mistake]:
    """Check that a pool has enough GPUs for its deployments' minimum replicas, and for their initial replicas."""
    minimum = 0
    initial = 0
    for name, each in gpus.deployments.items():
        minimum += each * max(scaled[name].scaling.min_replicas, 1)
        initial += each * scaled[name].first_replicas
    if minimum > gpus.count:
        way_out = "lower min_replicas, or let stages take turns in a shared process"
        yield mistake(f"{at}.count", f"is {gpus.count}, but its deployments need {minimum} GPUs when all have work; {way_out}")
    elif initial > gpus.count:
        yield mistake(f"{at}.count", f"is {gpus.count}, but its deployments start on {initial} GPUs; lower initial_replicas")
