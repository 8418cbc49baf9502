"""Let ranks leave a call together when one of them cannot go on.

A rank that runs out of device memory or refuses the call tells the others before their next exchange (`agree`).
"""

from collections.abc import Callable
from typing import TypeVar

import torch
import torch.distributed as dist

from aiprod_components.errors import AiprodError, HalfRefusalError, RankRefusalError
from aiprod_components.full_memory import has_allocator_refused
from aiprod_components.stages.subgroups import Subgroup, computing_subgroup, computing_with

T = TypeVar("T")

WELL, REFUSES, FULL = range(3)  # votes, of which the highest counts


class RankMemoryError(torch.OutOfMemoryError):
    """A rank has run out of device memory, and all ranks of the call know it."""


def agree(group: dist.ProcessGroup | None = None) -> None:
    """Wait until every rank has all that it needs for the next exchange. Raises RankMemoryError or RankRefusalError when one has not.

    Between this and the exchange no rank may take device memory. The vote goes from host to host, so it does not wait for the device.
    """
    if (worst := _vote(group, WELL)) == FULL:
        raise RankMemoryError("another rank ran out of device memory")
    if worst == REFUSES:
        raise RankRefusalError("another rank refused the call, as when a LoRA is replaced while the ranks read it; try again")


def together(subgroup: Subgroup, work: Callable[[], T]) -> T:
    """Do this rank's part of a call. Its failure answers the others' next `agree`; the last one is at the call's end."""
    group = subgroup.group
    try:
        with computing_with(subgroup):
            _connect(subgroup)
            answer = work()
    except (RuntimeError, AiprodError) as error:
        if type(error) in (RankMemoryError, RankRefusalError):  # all know it
            raise
        # Only the allocator's error is sure to come from outside an exchange. Loading a LoRA reports it as the cause of its own.
        is_full = has_allocator_refused(error)
        if not is_full and not isinstance(error, AiprodError):
            raise
        if _vote(group, FULL if is_full else REFUSES) == FULL:
            raise RankMemoryError(str(error.__cause__ or error)) from error
        raise
    agree(group)
    return answer


def in_half(work: Callable[[], T]) -> T:
    """Do this rank's part of some work with its half of the computing ranks. The other half learns of a failure at its next `agree`."""
    whole = computing_subgroup()
    assert whole is not None, "only ranks divide work"
    try:
        return together(whole.of_size(whole.group.size() // 2), work)
    except RankMemoryError as error:
        raise torch.OutOfMemoryError(str(error)) from None
    except RankRefusalError as error:
        raise HalfRefusalError(error.message) from None


def _vote(group: dist.ProcessGroup | None, own: int) -> int:
    """Return the highest vote of all ranks."""
    votes = torch.tensor([own], device="cpu")
    dist.all_reduce(votes, dist.ReduceOp.MAX, group=group)
    return int(votes)


def _connect(subgroup: Subgroup) -> None:
    """Make a subgroup's first exchanges while there is room: NCCL takes its buffers then, and not from PyTorch's cache."""
    if subgroup.is_connected:
        return
    group = subgroup.group
    sent, received = torch.zeros(2, group.size(), device=subgroup.device)
    if subgroup.device.type == "cuda":
        torch.cuda.empty_cache()
    agree(group)
    dist.all_to_all_single(received, sent, group=group)
    dist.broadcast(received, group=group, group_src=0)
    subgroup.is_connected = True
