"""Create the torch.distributed subgroups of a replica's ranks, and track the subgroup with which a thread is computing.

Subgroups let a replica work on several videos at once. For example, 4 ranks can split into two subgroups of 2.
Each rank belongs to one subgroup of each size: rank 3 is in {0, 1, 2, 3}, in {2, 3} and in {3}.
"""

from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager
from contextvars import ContextVar
from dataclasses import dataclass, field
from datetime import timedelta
from typing import cast

import torch
import torch.distributed as dist

from aiprod_components.stages.distributed.promised_exchanges import PromisedExchanges
from aiprod_components.stages.distributed.subgroup_sizes import subgroup_sizes, subgroups_of


@dataclass(eq=False)
class Subgroup:
    """A process group that this rank belongs to. `smaller` is this rank's subgroup of the next smaller size."""

    group: dist.ProcessGroup
    device: torch.device
    smaller: "Subgroup | None"
    is_connected: bool = False  # whether NCCL has allocated the group's buffers, which it does when the ranks first communicate
    # An all-to-all hangs if a rank has failed, so the ranks first check each other. One check can cover a whole forward pass,
    # if every rank promises to take part in all of its all-to-alls. This field tracks the promised all-to-alls.
    exchanges: PromisedExchanges = field(default_factory=PromisedExchanges)

    def descend(self) -> Iterator["Subgroup"]:
        """Yield this subgroup and all smaller ones."""
        yield self
        if self.smaller is not None:
            yield from self.smaller.descend()

    def of_size(self, size: int) -> "Subgroup":
        return next(each for each in self.descend() if each.group.size() == size)

    def abort(self) -> None:
        """Abort this subgroup and all smaller ones.

        The aborts run in parallel, because aborting one group may wait for a kernel that is stuck in another group.
        """
        groups = [each.group for each in self.descend()]
        with ThreadPoolExecutor(len(groups), "abort") as threads:
            for aborted in [threads.submit(group.abort) for group in groups]:
                aborted.result()


_computing = ContextVar[Subgroup | None]("computing", default=None)  # the subgroup with which this thread is computing


def make_subgroups(whole: dist.ProcessGroup, device: torch.device, *, timeout: timedelta) -> Subgroup:
    """Create the subgroups of every size, and return the largest: `whole`, the group of all ranks.

    This rank's other subgroups are reached through `smaller`. All ranks must call this function.
    """
    smaller = None
    for size in subgroup_sizes(whole.size())[:-1]:  # in rising order, without the size of `whole`
        # PyTorch requires every rank to create every group, even the groups that the rank is not in.
        groups = [dist.new_group(list(ranks), timeout=timeout) for ranks in subgroups_of(whole.size(), size)]
        own_group = cast(dist.ProcessGroup, groups[whole.rank() // size])
        smaller = Subgroup(own_group, device, smaller, is_connected=size == 1)  # a single rank has nothing to connect to
    return Subgroup(whole, device, smaller, is_connected=True)


def computing_subgroup() -> Subgroup | None:
    """Return the ranks that share this thread's work, or None outside of their calls."""
    return _computing.get()


@contextmanager
def computing_with(subgroup: Subgroup) -> Iterator[None]:
    before = _computing.set(subgroup)
    try:
        yield
    finally:
        _computing.reset(before)
