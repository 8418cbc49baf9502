"""Divide a fixed number of GPUs among deployments, according to each one's seconds of pending work.

Work is either due or deferred. An interactive job's work is due. A batch's work is deferred while its deadline is far away.
The rules, in this order:

1. Each deployment that some job needs has at least one replica.
2. No GPU is left empty.
3. A GPU moves to the deployment that would finish last, if there is enough work to make up for a new replica's start time.
4. GPUs that no due work needs go to deferred work.
"""

import math
from collections.abc import Collection, Mapping
from dataclasses import dataclass, replace

# A GPU moves to a deployment only if that deployment's work would still last this many times a replica's start time.
# With 2, the new replica works for at least as long as it took to start.
PAYBACK_STARTS = 2

ReplicaCounts = dict[str, int]  # replicas by deployment


@dataclass(frozen=True)
class Bid:
    """Describes a deployment's demand for GPUs.

    gpus              the GPUs that one replica takes
    ready             its replicas that are serving
    min_replicas      the lower limit of its replica count
    max_replicas      the upper limit of its replica count
    useful_replicas   the most replicas that it can keep busy; the other stages of its jobs may be too slow to feed more
    due_seconds       seconds of work that is due
    deferred_seconds  seconds of work that can wait
    is_idle           whether no job has needed it recently
    """

    gpus: int
    ready: int
    min_replicas: int
    max_replicas: int
    useful_replicas: int
    due_seconds: float
    deferred_seconds: float = 0.0
    is_idle: bool = False


def divide(gpus: int, bids: Mapping[str, Bid], counts: ReplicaCounts, *, start: float) -> ReplicaCounts:
    """Return the next replica counts, given the current `counts` and the number of `gpus`.

    A replica takes `start` seconds to start.
    """
    # First divide the GPUs by the work that is due: apply the replica limits, hand out the empty GPUs, and then move GPUs.
    by_due_work = _Division(gpus, bids, start)
    counts = by_due_work.fill(by_due_work.bound(counts))
    counts = by_due_work.balance(counts, givers=bids.keys())
    # Then count the deferred work too, but take GPUs only from idle deployments.
    bids_with_deferred = {name: replace(bid, due_seconds=bid.due_seconds + bid.deferred_seconds) for name, bid in bids.items()}
    idle = [name for name, bid in bids.items() if bid.is_idle]
    by_all_work = _Division(gpus, bids_with_deferred, start)
    return by_due_work.fill(by_all_work.balance(counts, givers=idle))


@dataclass(frozen=True)
class _Division:
    """Holds the inputs of `divide`. Its methods take replica counts, and return improved ones."""

    gpus: int
    bids: Mapping[str, Bid]
    start: float

    def bound(self, counts: ReplicaCounts) -> ReplicaCounts:
        """Bring each replica count within its limits, at the cost of the deployments that need a GPU least."""
        bounded = {
            name: min(max(counts[name], bid.min_replicas), bid.max_replicas)  # `max_replicas` wins, as in Serve
            for name, bid in self.bids.items()
        }
        return self._free_gpus(bounded, self.bids.keys())

    def fill(self, counts: ReplicaCounts) -> ReplicaCounts:
        """Hand out the empty GPUs: by work, and evenly where there is none."""
        counts = dict(counts)

        def has_room(name: str) -> bool:
            bid = self.bids[name]
            return counts[name] < bid.max_replicas and bid.gpus <= self._free(counts)

        def rank(name: str) -> tuple[float, int]:
            lag = self._lag(name, counts[name]) if self.bids[name].ready else 0.0
            return lag, -counts[name]

        while takers := list(filter(has_room, counts)):
            counts[max(takers, key=rank)] += 1
        return counts

    def balance(self, counts: ReplicaCounts, *, givers: Collection[str]) -> ReplicaCounts:
        """Make the moves that pay. Each shortens a longer wait than it causes, so they end."""
        while (moved := self._move(counts, givers)) is not None:
            counts = moved
        return counts

    def _move(self, counts: ReplicaCounts, givers: Collection[str]) -> ReplicaCounts | None:
        """Add a replica where that pays most. None: it pays nowhere."""
        lags = {name: self._lag(name, count) for name, count in counts.items()}
        for taker in sorted(lags, key=lags.__getitem__, reverse=True):
            if not self._repays(taker, counts[taker] + 1):
                continue
            others = [name for name in givers if name != taker]
            wanted = counts | {taker: counts[taker] + 1}
            # The margin keeps a GPU from going back and forth between two busy deployments.
            moved = self._free_gpus(wanted, others, within=lags[taker] - self.start)
            if self._free(moved) >= 0:
                return moved
        return None

    def _repays(self, name: str, replicas: int) -> bool:
        bid = self.bids[name]
        if not bid.ready:  # one that fails to start would draw all GPUs with its growing queue
            return False
        has_work = replicas <= min(bid.useful_replicas, bid.max_replicas)
        return has_work and self._finish(name, replicas) >= PAYBACK_STARTS * self.start

    def _free_gpus(
        self,
        counts: ReplicaCounts,
        givers: Collection[str],
        *,
        within: float | None = None,
    ) -> ReplicaCounts:
        """Take replicas until the GPUs suffice, from givers that still finish `within` seconds."""
        counts = dict(counts)
        while self._free(counts) < 0:
            able = [name for name in givers if counts[name] > self.bids[name].min_replicas]
            lags = {name: self._lag(name, counts[name] - 1) for name in able}
            giver = min(able, key=lambda name: (lags[name], -counts[name]), default=None)
            if giver is None or (within is not None and lags[giver] >= within):
                break
            counts[giver] -= 1
        return counts

    def _lag(self, name: str, replicas: int) -> float:
        """Return when this many replicas finish, or 0 if more of them would not help."""
        return self._finish(name, replicas) if replicas < self.bids[name].useful_replicas else 0.0

    def _finish(self, name: str, replicas: int) -> float:
        """Return the seconds in which this many replicas do the work, with their starts."""
        bid = self.bids[name]
        starting = max(replicas - bid.ready, 0)
        return (bid.due_seconds + starting * self.start) / replicas if replicas else math.inf

    def _free(self, counts: ReplicaCounts) -> int:
        return self.gpus - sum(self.bids[name].gpus * count for name, count in counts.items())
