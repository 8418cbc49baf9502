"""Assign the ranks (GPUs) of a multi-GPU replica to its calls, one sampler step at a time.

A call runs on a subgroup, which is a range of the replica's ranks. The calls of batch jobs get ranks only while there is no
interactive call. All ranks are shared out, so a lone call gets the whole replica.

Ranks are handed out in rounds. Each round serves the tenant with the fewest ranks relative to its scheduling weight.
The ranks go to that tenant's calls in this order:

1. Calls with a deadline, the earliest first. Each gets the fewest ranks that meet its deadline.
   Calls that can no longer meet their deadline come next, and ask for all ranks.
2. Calls without a deadline, in the queue order of `policy.py`. Each gets the fewest ranks that it can run on.
3. If ranks are still left, the call with the fewest ranks moves to the next larger subgroup.

All functions are pure. The replica calls `assign_ranks` whenever a step ends or a call arrives. It then starts the
returned steps, and charges each step to its tenant with `policy.charge`.
"""

import math
from collections.abc import Sequence
from dataclasses import dataclass
from typing import Protocol

from aiprod_components.stages.distributed.subgroup_sizes import subgroup_sizes, subgroups_of
from deployments.scheduling.policy import normalize_leads, rank
from deployments.scheduling.state import History, WaitingCall

# Plan to finish within this fraction of the time until a deadline. The margin is needed because a call does not speed
# up in proportion to its ranks, and because moving to other ranks takes time.
DEADLINE_FRACTION = 0.8


class MultiGpuCall(WaitingCall, Protocol):
    """Describes a call in a multi-GPU replica.

    The inherited property `expected_seconds` is the seconds that the call would still need if it ran on all ranks.
    """

    @property
    def due(self) -> float:
        """The time by which the call must end for its job to meet the deadline; infinite without a deadline."""
        ...

    @property
    def min_ranks(self) -> int:
        """The fewest ranks that may take its steps."""
        ...

    @property
    def ranks(self) -> range:
        """The ranks of its latest step; empty before the first."""
        ...

    @property
    def is_computing(self) -> bool:
        """Whether the call's latest step is still running."""
        ...


def assign_ranks[R: MultiGpuCall](calls: Sequence[R], history: History, *, count: int, now: float) -> tuple[list[tuple[R, range]], History]:
    """Return the calls that begin a step now, each with its ranks. Also return the updated `history`.

    `calls` includes the calls that are computing. `history` records how much work each tenant has received. `count` is
    the replica's number of ranks. A call begins only when its whole subgroup is free, so some ranks may idle until then.
    """
    first_class = min(call.priority.job_class for call in calls)
    most_urgent = [call for call in calls if call.priority.job_class == first_class]
    history = normalize_leads(most_urgent, history)  # so that a tenant saves up no credit while it has no calls
    busy = {number for call in calls if call.is_computing for number in call.ranks}
    placed = _assign_subgroups(divide_ranks(most_urgent, history, count=count, now=now), busy, count=count)
    return [(call, ranks) for call, ranks in placed if not call.is_computing and busy.isdisjoint(ranks)], history


def divide_ranks[R: MultiGpuCall](calls: Sequence[R], history: History, *, count: int, now: float) -> list[tuple[R, int]]:
    """Return how many ranks each call of one class should have. Those that must wait are left out."""
    tenants = dict[str, list[_Allocation[R]]]()
    for call in rank(calls, history, now=now):
        sizes = [size for size in subgroup_sizes(count) if size >= min(call.min_ranks, count)]
        tenants.setdefault(call.priority.tenant, []).append(_Allocation(call, sizes, _ranks_needed(call, sizes, now=now)))
    asking = [sorted(allocations, key=_by_deadline) for allocations in tenants.values()]
    spare = count
    while spare and asking:
        allocations = min(asking, key=_served)
        if (allocation := _next_to_grow(allocations, spare)) is None:
            asking.remove(allocations)
        else:
            spare -= allocation.growth
            allocation.size += allocation.growth
    return [(allocation.call, allocation.size) for allocations in tenants.values() for allocation in allocations if allocation.size]


@dataclass(eq=False)
class _Allocation[R: MultiGpuCall]:
    """The ranks that a call has been given so far. `needed` meet its deadline; None: no number does."""

    call: R
    sizes: Sequence[int]
    needed: int | None
    size: int = 0

    @property
    def growth(self) -> int:
        """The ranks that its next larger subgroup adds; 0: it has the whole group."""
        return next((size - self.size for size in self.sizes if size > self.size), 0)


def _ranks_needed(call: MultiGpuCall, sizes: Sequence[int], *, now: float) -> int | None:
    rank_seconds = call.expected_seconds * sizes[-1]
    left = call.due - now
    if call.expected_seconds > left:
        return None
    return next((size for size in sizes if rank_seconds / size <= DEADLINE_FRACTION * left), sizes[-1])


def _by_deadline[R: MultiGpuCall](allocation: _Allocation[R]) -> tuple[bool, bool, float]:
    """Put a lost deadline behind those that can be met, or it would make them late as well."""
    return math.isinf(allocation.call.due), allocation.needed is None, allocation.call.due


def _served[R: MultiGpuCall](allocations: Sequence[_Allocation[R]]) -> tuple[float, float]:
    """Return a tenant's ranks for its weight, and what decides between equal ones.

    Tenants without a rank stay in the policy's order. For the others that order would move videos at every step.
    """
    held = sum(allocation.size for allocation in allocations)
    oldest = min(allocation.call.since for allocation in allocations) if held else 0.0
    return held / allocations[0].call.priority.weight, oldest


def _next_to_grow[R: MultiGpuCall](allocations: Sequence[_Allocation[R]], spare: int) -> _Allocation[R] | None:
    """Return the share of a tenant that gets more of the spare ranks, or None if none can."""
    fitting = [allocation for allocation in allocations if 0 < allocation.growth <= spare]
    lacking = (allocation for allocation in fitting if allocation.size < (allocation.needed or allocation.sizes[-1]))
    return next(lacking, None) or min(fitting, key=lambda allocation: allocation.size, default=None)


def _assign_subgroups[R: MultiGpuCall](sized: Sequence[tuple[R, int]], busy: set[int], *, count: int) -> list[tuple[R, range]]:
    """Give each call a subgroup of its size. The largest choose first, so that all find one."""
    taken = set[int]()
    placed = list[tuple[R, range]]()
    for call, size in sorted(sized, key=lambda each: (-each[1], not each[0].is_computing, not each[0].ranks)):
        own = set(call.ranks)
        of_others = busy - own if call.is_computing else busy
        free = [ranks for ranks in subgroups_of(count, size) if taken.isdisjoint(ranks)]
        # Its own ranks have its LoRAs loaded.
        ranks = min(free, key=lambda ranks: (len(of_others.intersection(ranks)), -len(own.intersection(ranks))))
        taken.update(ranks)
        placed.append((call, ranks))
    return placed
