"""Create a rank's torch.distributed subgroups, and track which of them is computing."""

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
    """A process group that this rank belongs to, linked to this rank's subgroup of the next smaller size (`smaller`)."""

    group: dist.ProcessGroup
    device: torch.device
    smaller: "Subgroup | None"
    is_connected: bool = False  # whether NCCL has allocated its buffers, which it does at the first exchange
    exchanges: PromisedExchanges = field(default_factory=PromisedExchanges)  # the all-to-alls that need no vote

    def descend(self) -> Iterator["Subgroup"]:
        """Yield this subgroup and all smaller ones."""
        yield self
        if self.smaller is not None:
            yield from self.smaller.descend()

    def of_size(self, size: int) -> "Subgroup":
        return next(each for each in self.descend() if each.group.size() == size)

    def abort(self) -> None:
        """Abort this subgroup and all smaller ones in parallel. A single abort may wait for a kernel that is stuck in
        another group.
        """
        groups = [each.group for each in self.descend()]
        with ThreadPoolExecutor(len(groups), "abort") as threads:
            for aborted in [threads.submit(group.abort) for group in groups]:
                aborted.result()


_computing = ContextVar[Subgroup | None]("computing", default=None)  # the subgroup with which this thread is computing


def make_subgroups(whole: dist.ProcessGroup, device: torch.device, *, timeout: timedelta) -> Subgroup:
    """Return the whole group, with this rank's subgroups in it. All ranks must call this."""
    smaller = None
    for size in subgroup_sizes(whole.size())[:-1]:
        groups = [dist.new_group(list(ranks), timeout=timeout) for ranks in subgroups_of(whole.size(), size)]
        smaller = Subgroup(cast(dist.ProcessGroup, groups[whole.rank() // size]), device, smaller, is_connected=size == 1)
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
