"""Ask Serve about the replica that this process runs: its id, its index, and its deployment's options."""

import os
from typing import Any

from ray import serve
from ray.serve.context import ReplicaContext
from ray.serve.exceptions import RayServeException

from deployments import ray_internals


def replica_context() -> ReplicaContext | None:
    """Return Serve's context, or None for a replica that was created directly, as in a test or a notebook."""
    try:
        return serve.get_replica_context()
    except RayServeException:
        return None


def deployment_options() -> Any:
    """Return the options of this replica's deployment, or None outside of Serve."""
    context = replica_context()
    # The options are in a private attribute of the context. `ray_internals` holds that attribute's name.
    return None if context is None else getattr(context, ray_internals.deployment_config)


def replica_id() -> str:
    """Return Serve's id for this replica, or one made from the process id outside of Serve."""
    context = replica_context()
    return f"process-{os.getpid()}" if context is None else context.replica_id.unique_id


def replica_rank() -> tuple[int, int]:
    """Return this replica's index in its deployment, and the deployment's number of replicas.

    Serve calls the index a "rank". It is unrelated to the ranks of a replica that spans several GPUs.
    """
    context = replica_context()
    # `context.rank` is an object whose field `rank` is the index. There is no index yet while the replica starts.
    rank = None if context is None else getattr(context.rank, "rank", None)
    if context is None or rank is None:
        return 0, 1  # act as the only replica
    # `world_size` is Serve's number of replicas. The number that is returned must always exceed the index.
    return rank, max(context.world_size or 0, rank + 1)
