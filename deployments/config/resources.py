"""a config and a cluster's resources -> what the config asks for and the cluster lacks

Ray would wait for it without end, as it does for a node that an autoscaler might add.
"""

from collections.abc import Iterator, Mapping
from typing import Any

from deployments.config.defaults import DEFAULTS

NOUNS = {"CPU": "CPUs", "GPU": "GPUs"}
LEAST = 1e-3  # of an accelerator_type, which Ray counts so


def lacking_resources(config: Mapping[str, Any], available: Mapping[str, float]) -> Iterator[str]:
    """Describe each resource of which the first replicas need more than all that there is. Resources are named as Ray names them."""
    needs: dict[str, dict[str, float]] = {}
    for application in config["applications"]:
        for deployment in application.get("deployments") or []:
            options = {**DEFAULTS.get(deployment["name"], {}), **deployment}
            for resource, amount in needs_of_replica(options).items():
                if total := amount * first_replicas(options):
                    needs.setdefault(resource, {})[f"{application['name']}.{deployment['name']}"] = total
    for resource, users in needs.items():
        needed, there = sum(users.values()), available.get(resource, 0)
        if needed > there + 1e-6:
            most = [f"{name} {amount:g}" for name, amount in sorted(users.items(), key=lambda user: -user[1])]
            shown = ", ".join([*most[:3], *["…"] * (len(most) > 3)])
            yield f"the config asks for {needed:g} {NOUNS.get(resource, resource)} ({shown}), and there are {there:g}"


def first_replicas(options: Mapping[str, Any]) -> int:
    """Return how many replicas the deployment starts with."""
    scaling = options.get("autoscaling_config")
    if scaling is None and options.get("num_replicas") != "auto":
        return options.get("num_replicas") or 1
    least = (scaling or {}).get("min_replicas", 1)
    return max(least, (scaling or {}).get("initial_replicas") or 0)


def needs_of_replica(options: Mapping[str, Any]) -> dict[str, float]:
    if bundles := options.get("placement_group_bundles"):
        return {name: sum(bundle.get(name, 0) for bundle in bundles) for name in {name for bundle in bundles for name in bundle}}
    actor = options.get("ray_actor_options") or {}
    needs = {"CPU": actor.get("num_cpus", 1), "GPU": actor.get("num_gpus", 0), **(actor.get("resources") or {})}
    return needs | ({f"accelerator_type:{kind}": LEAST} if (kind := actor.get("accelerator_type")) else {})
