"""Find stages whose replicas Ray cannot schedule on any node, and explain why.

The reason is derived from the nodes' labels and resources. Serve's own message is not enough: it comes only after
half a minute, leaves labels out, and says nothing about a GPU pool that has no machines yet.
"""

from collections.abc import Iterator, Mapping, Sequence
from typing import Any

# Serve reports no node for a replica until the replica has started. So a replica may lack a node for this long even
# though the cluster has capacity for it.
START_WAIT_SECONDS = 30.0
RESOURCE_NAMES = {"num_cpus": "CPU", "num_gpus": "GPU"}  # maps an actor option to the key in a node's resources


def find_unplaced(applications: Mapping[str, Any], nodes: Sequence[Mapping[str, Any]], *, now: float) -> Iterator[tuple[str, str]]:
    """Yield APPLICATION.DEPLOYMENT and the reason, for each deployment with replicas that have no node.

    `applications` are the details that Serve's controller returns, and `nodes` is the result of `ray.nodes()`.
    """
    alive = [node for node in nodes if node["Alive"]]
    for application, details in applications.items():
        for name, deployment in details["deployments"].items():
            without_node = [each for each in deployment["replicas"] if each["state"] == "STARTING" and not each.get("node_id")]
            waits = [now - each["start_time_s"] for each in without_node]  # in seconds
            options = deployment["deployment_config"].get("ray_actor_options") or {}
            if waits and (reason := _reason(options, alive, seconds=max(waits))):
                replicas = "1 replica" if len(waits) == 1 else f"{len(waits)} replicas"
                yield f"{application}.{name}", f"{replicas} without a node: {reason}"


def _reason(options: Mapping[str, Any], nodes: Sequence[Mapping[str, Any]], *, seconds: float) -> str | None:
    """Return why a replica with these actor options has had no node for `seconds`, or None if it may just be starting."""
    labels = options.get("label_selector") or {}
    pool = ", ".join(f"{key}={value}" for key, value in labels.items())
    candidates = [node for node in nodes if all(matches(node["Labels"].get(key), selector) for key, selector in labels.items())]
    if not candidates:
        return f"no node of the cluster has the label {pool}; start one with `ray start --labels {pool}`"
    wanted = {resource: options[option] for option, resource in RESOURCE_NAMES.items() if options.get(option)}
    wanted |= options.get("resources") or {}  # custom resources
    with_labels = f" with {pool}" if pool else ""

    def is_large_enough(node: Mapping[str, Any]) -> bool:
        return all(node["Resources"].get(name, 0) >= amount for name, amount in wanted.items())

    if not any(map(is_large_enough, candidates)):
        amounts = ", ".join(f"{name}: {amount:g}" for name, amount in wanted.items())
        return f"no node{with_labels} has {amounts}"
    if seconds > START_WAIT_SECONDS:
        problem = f"nodes{with_labels} are full, or the replica is slow to start (it has waited {seconds:.0f} s)"
        return f"{problem}; add a node, or lower the stage's max_replicas"
    return None


def matches(value: str | None, selector: str) -> bool:
    """Whether a node's label matches a selector: `a`, `!a`, `in(a,b)` or `!in(a,b)`."""
    return (value in selector_values(selector)) != selector.startswith("!")


def selector_values(selector: str) -> list[str]:
    """Return the values that a selector asks for or excludes."""
    bare = selector.removeprefix("!")
    values = bare[3:-1].split(",") if bare.startswith("in(") else [bare]
    return [each.strip() for each in values]
