"""Store the flag by which an operator drains the cluster. While it is set, dispatchers finish their jobs and claim no more.

The flag is in the key-value store of this cluster's head node. It survives a restart of the dispatchers. If Ray keeps
that store in Redis, the flag also survives a restart of the head.
"""

from typing import NamedTuple

from deployments.messages import head_store

KEY = "draining"


class DrainState(NamedTuple):
    """Says whether a dispatcher has stopped claiming, and how many jobs it still holds."""

    is_draining: bool
    jobs: int


def set_draining(is_draining: bool) -> None:
    head_store.put(KEY, "1" if is_draining else "0")


def is_draining() -> bool:
    """Return whether the flag is set. In a process that is not connected to a Ray cluster, return False."""
    return head_store.is_connected() and head_store.get(KEY) == b"1"
