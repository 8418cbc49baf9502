"""Let all ranks abandon a call together when one of them fails, so that none hangs in a collective operation.

Before ranks exchange tensors, they vote (`vote_ready`). A vote is an all-reduce of each rank's status, on the CPU.
A rank may have run out of device memory, or may refuse the call, for example because it cannot load a LoRA. That rank
says so at the next vote, and all ranks then raise an error.

If the ranks can predict the exchanges of a forward pass, they vote only once for all of them. Each rank thereby
"promises" to take part in these exchanges, even if it fails meanwhile (see `promised_exchanges.py`).
"""

from collections.abc import Callable

import torch
import torch.distributed as dist
from torch import Tensor

from aiprod_components.devices.out_of_memory import is_allocator_out_of_memory
from aiprod_components.errors import AiprodError, HalfRefusalError, RankRefusalError
from aiprod_components.stages.distributed.promised_exchanges import Exchange
from aiprod_components.stages.distributed.subgroups import Subgroup, computing_subgroup, computing_with

HEALTHY, REFUSES, OUT_OF_MEMORY = range(3)  # the statuses that a rank can vote; the result of a vote is the highest status


class RankMemoryError(torch.OutOfMemoryError):
    """A rank has run out of device memory, and all ranks of the call know it."""


def vote_ready(group: dist.ProcessGroup | None = None) -> None:
    """Vote that this rank is ready for the next exchange, and wait for all others.

    Raises RankMemoryError or RankRefusalError if another rank has failed. No rank may allocate device memory between
    this call and the exchange: if the allocation failed, the other ranks would hang in the exchange.
    The vote runs on the CPU, so it does not wait for the device.
    """
    _make_promised_exchanges()  # other ranks may be waiting in these exchanges, and could not vote
    if (worst := _vote(group, HEALTHY)) == OUT_OF_MEMORY:
        raise RankMemoryError("another rank ran out of device memory")
    if worst == REFUSES:
        raise RankRefusalError("another rank refused the call, as when a LoRA is replaced while the ranks read it; try again")


def all_to_all(group: dist.ProcessGroup, parts: Tensor, *, sent: list[int], received: list[int]) -> Tensor:
    """Exchange rows of `parts`: send `sent[i]` rows to rank i, and receive `received[i]` rows from it. Return the rows received.

    Raises the same errors as `vote_ready`. A rank that has failed sends meaningless rows in the exchanges that it has
    promised. The other ranks learn of that only at the next `vote_ready`.
    """
    exchange = Exchange(tuple(sent), tuple(received), tuple(parts.shape[1:]), parts.dtype)
    parts = parts.contiguous()
    out = parts.new_empty(sum(received), *exchange.row_shape)
    subgroup = computing_subgroup()  # the ranks that work on this call; promises are tracked only for their group
    if subgroup is None or subgroup.group is not group:
        vote_ready(group)
    # `record` returns whether this exchange was promised, in which case it needs no vote. Otherwise the ranks vote, and
    # with the same vote promise the exchanges that they predict for the rest of the pass.
    elif not subgroup.exchanges.record(exchange):
        remaining = subgroup.exchanges.predict_remaining(parts.device)
        vote_ready(group)
        subgroup.exchanges.promise(remaining)
    exchange.run(group, parts, out)
    return out


def run_on_all_ranks[T](subgroup: Subgroup, work: Callable[[], T]) -> T:
    """Run `work`, this rank's part of a call, and return its result once all ranks have succeeded.

    If `work` runs out of memory or refuses the call, the other ranks learn so at their next `vote_ready`, at the latest
    when the call ends.
    """
    try:
        with computing_with(subgroup):
            answer = _work_and_vote(subgroup, work)
        subgroup.exchanges.learn()
        return answer
    finally:
        subgroup.exchanges.end_call()


def _work_and_vote[T](subgroup: Subgroup, work: Callable[[], T]) -> T:
    group = subgroup.group
    try:
        _connect(subgroup)
        answer = work()
    except (RuntimeError, AiprodError) as error:
        if type(error) in (RankMemoryError, RankRefusalError):  # all know it
            raise
        # Only the allocator's error is sure to come from outside an exchange. Loading a LoRA reports it as the cause of its own.
        is_full = is_allocator_out_of_memory(error)
        if not is_full and not isinstance(error, AiprodError):
            raise
        _make_promised_exchanges()
        if _vote(group, OUT_OF_MEMORY if is_full else REFUSES) == OUT_OF_MEMORY:
            raise RankMemoryError(str(error.__cause__ or error)) from error
        raise
    vote_ready(group)
    return answer


def run_on_half_of_ranks[T](work: Callable[[], T]) -> T:
    """Run `work` with this rank's half of the computing ranks. The other half learns of a failure at its next `vote_ready`."""
    whole = computing_subgroup()
    assert whole is not None, "only ranks divide work"
    vote_ready(whole.group)  # a rank that has failed before would never join its half
    try:
        return run_on_all_ranks(whole.of_size(whole.group.size() // 2), work)
    except RankMemoryError as error:
        raise torch.OutOfMemoryError(str(error)) from None
    except RankRefusalError as error:
        raise HalfRefusalError(error.message) from None


def _make_promised_exchanges() -> None:
    """Make the exchanges that this rank has promised, for which the others may be waiting."""
    if (subgroup := computing_subgroup()) is not None:
        subgroup.exchanges.settle(subgroup.group)


def _vote(group: dist.ProcessGroup | None, own: int) -> int:
    """Return the highest vote of all ranks."""
    votes = torch.tensor([own], device="cpu")
    dist.all_reduce(votes, dist.ReduceOp.MAX, group=group)
    return int(votes)


def _connect(subgroup: Subgroup) -> None:
    """Make a subgroup's first exchanges while GPU memory is free: NCCL takes its buffers then, and not from PyTorch's cache."""
    if subgroup.is_connected:
        return
    group = subgroup.group
    sent, received = torch.zeros(2, group.size(), device=subgroup.device)
    if subgroup.device.type == "cuda":
        torch.cuda.empty_cache()
    vote_ready(group)
    dist.all_to_all_single(received, sent, group=group)
    dist.broadcast(received, group=group, group_src=0)
    subgroup.is_connected = True
