"""an operator's order to drain -> a note in the head's store -> dispatchers of this cluster finish their jobs and claim no more

The note belongs to one cluster, and outlives its dispatchers and, with Redis, its head.
"""

from typing import NamedTuple

from deployments.messages import head_store

KEY = "draining"


class DrainState(NamedTuple):
    """Whether a dispatcher has stopped claiming, and the number of jobs that it holds."""

    is_draining: bool
    jobs: int


def set_draining(is_draining: bool) -> None:
    head_store.put(KEY, "1" if is_draining else "0")


def is_draining() -> bool:
    return head_store.is_there() and head_store.get(KEY) == b"1"
