"""Read this process's own replica context from Serve: its id, its index among the replicas, and its deployment's options."""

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
    return None if context is None else getattr(context, ray_internals.deployment_config)


def replica_id() -> str:
    """Return Serve's id for this replica, or one made from the process id outside of Serve."""
    context = replica_context()
    return f"process-{os.getpid()}" if context is None else context.replica_id.unique_id


def replica_rank() -> tuple[int, int]:
    """Return this replica's index in its deployment (Serve's "rank", unrelated to GPU ranks), and the number of replicas."""
    context = replica_context()
    rank = None if context is None else getattr(context.rank, "rank", None)  # None while the replica starts
    if context is None or rank is None:
        return 0, 1
    return rank, max(context.world_size or 0, rank + 1)
