"""Read what Serve says of the replica that this process is."""

import os

from ray import serve
from ray.serve.context import ReplicaContext
from ray.serve.exceptions import RayServeException


def replica_context() -> ReplicaContext | None:
    """Return None where a replica is made by hand, in a test or a notebook."""
    try:
        return serve.get_replica_context()
    except RayServeException:
        return None


def replica_id() -> str:
    context = replica_context()
    return f"process-{os.getpid()}" if context is None else context.replica_id.unique_id
