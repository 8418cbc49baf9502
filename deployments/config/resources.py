"""Find the resources that a config asks for and the cluster lacks.

Ray would wait for them forever, expecting an autoscaler to add a node.
"""

from collections.abc import Iterator, Mapping

from deployments.config.view import ServeConfig

NOUNS = {"CPU": "CPUs", "GPU": "GPUs"}


def lacking_resources(config: ServeConfig, available: Mapping[str, float]) -> Iterator[str]:
    """Describe each resource of which the initial replicas need more than the cluster has. Resources have Ray's names."""
    needs: dict[str, dict[str, float]] = {}
    for deployment in config.deployments:
        for resource, amount in deployment.needs.items():
            if total := amount * deployment.first_replicas:
                needs.setdefault(resource, {})[deployment.place] = total
    for resource, users in needs.items():
        needed, there = sum(users.values()), available.get(resource, 0)
        if needed > there + 1e-6:
            maximum = [f"{name} {amount:g}" for name, amount in sorted(users.items(), key=lambda user: -user[1])]
            shown = ", ".join([*maximum[:3], *["…"] * (len(maximum) > 3)])
            yield f"the config asks for {needed:g} {NOUNS.get(resource, resource)} ({shown}), and there are {there:g}"
