"""Find the resources that a config asks for and the cluster lacks.

Ray would wait for them forever, expecting an autoscaler to add a node.
"""

from collections.abc import Iterator, Mapping

from deployments.config.view import ServeConfig

RESOURCE_NOUNS = {"CPU": "CPUs", "GPU": "GPUs"}  # how messages name Ray's resources


def lacking_resources(config: ServeConfig, available: Mapping[str, float]) -> Iterator[str]:
    """Yield a message for each resource that the cluster has too little of to start the config's initial replicas.

    `available` has the cluster's amounts by Ray's resource names, such as {"CPU": 8, "GPU": 1}.
    """
    needs: dict[str, dict[str, float]] = {}  # for each resource, the amount that each deployment needs
    for deployment in config.deployments:
        for resource, amount in deployment.needs.items():
            if total := amount * deployment.first_replicas:
                needs.setdefault(resource, {})[deployment.qualified_name] = total
    for resource, by_deployment in needs.items():
        needed = sum(by_deployment.values())
        supply = available.get(resource, 0)
        if needed > supply + 1e-6:  # tolerates rounding in sums of fractions
            # The message names the three deployments that need the most.
            by_falling_amount = sorted(by_deployment.items(), key=lambda user: -user[1])  # `user` is (deployment, amount)
            largest_first = [f"{name} {amount:g}" for name, amount in by_falling_amount]
            ellipsis = ["…"] if len(largest_first) > 3 else []
            shown = ", ".join([*largest_first[:3], *ellipsis])
            yield f"the config asks for {needed:g} {RESOURCE_NOUNS.get(resource, resource)} ({shown}), and there are {supply:g}"
