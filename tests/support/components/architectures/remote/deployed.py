"""Add models on other servers to the shared graph."""

import copy
from collections.abc import Iterator
from contextlib import contextmanager
from typing import Any

import httpx2

from tests.support.graph import Graph


@contextmanager
def beside_miniature(graph: Graph, *families: dict[str, Any]) -> Iterator[httpx2.Client]:
    """Give a client of the graph with families of these args; afterwards it is as it was."""
    config = copy.deepcopy(dict(graph.config))
    miniature, api = config["applications"]
    for args in families:
        deployments = [{"name": "engine", "num_replicas": 1, "ray_actor_options": {"num_cpus": 0.05}}]
        config["applications"].insert(1, {**miniature, "name": args["name"], "args": args, "deployments": deployments})
        api["args"]["families"].append(args)
    graph.deploy(config, wait=True)
    try:
        with graph.client() as client:
            yield client
    finally:
        graph.deploy(graph.config, wait=True)
