"""Divide a fixed number of GPUs among deployments, according to each one's seconds of pending work.

The rules, in this order:

1. A deployment that a job needs has a replica.
2. No GPU is left empty.
3. A GPU moves to the deployment that would finish last, if that repays the start of a replica.
4. GPUs that no job needs move to batches that are not due yet.
"""

import math
from collections.abc import Collection, Mapping
from dataclasses import dataclass, replace

# A move must pay off within this many replica start times: one to start, and as long again at work.
PAYBACK_STARTS = 2

Shares = dict[str, int]  # replicas by deployment


@dataclass(frozen=True)
class Bid:
    """Describes a deployment's demand for GPUs.

    gpus      the GPUs that one replica takes
    ready     its replicas that serve
    least     the replicas that it keeps
    most      the replicas that it may have
    useful    the replicas that its jobs and their other stages can keep busy
    seconds   of work that is due
    deferred  seconds of work that batches need later
    is_idle   whether no job has needed it of late
    """

    cards: int
    ready: int
    least: int
    most: int
    useful: int
    seconds: float
    deferred: float = 0.0
    is_idle: bool = False


def divide(gpus: int, bids: Mapping[str, Bid], shares: Shares, *, start: float) -> Shares:
    """Return the next replica counts, given the current ones. A replica takes `start` seconds to start."""
    due = _Division(gpus, bids, start)
    shares = due.fill(due.bound(shares))
    shares = due.balance(shares, givers=bids.keys())
    whole = {name: replace(bid, seconds=bid.seconds + bid.deferred) for name, bid in bids.items()}
    idle = [name for name, bid in bids.items() if bid.is_idle]
    return due.fill(_Division(gpus, whole, start).balance(shares, givers=idle))


@dataclass(frozen=True)
class _Division:
    cards: int
    bids: Mapping[str, Bid]
    start: float

    def bound(self, shares: Shares) -> Shares:
        """Bring each replica count within its limits, at the cost of the deployments that need a GPU least."""
        bounded = {
            name: min(max(shares[name], bid.least), bid.most)  # `most` wins, as in Serve
            for name, bid in self.bids.items()
        }
        return self._make_room(bounded, self.bids.keys())

    def fill(self, shares: Shares) -> Shares:
        """Hand out the empty GPUs: by work, and evenly where there is none."""
        shares = dict(shares)

        def has_room(name: str) -> bool:
            bid = self.bids[name]
            return shares[name] < bid.most and bid.cards <= self._free(shares)

        def rank(name: str) -> tuple[float, int]:
            lag = self._lag(name, shares[name]) if self.bids[name].ready else 0.0
            return lag, -shares[name]

        while takers := list(filter(has_room, shares)):
            shares[max(takers, key=rank)] += 1
        return shares

    def balance(self, shares: Shares, *, givers: Collection[str]) -> Shares:
        """Make the moves that pay. Each shortens a longer wait than it causes, so they end."""
        while (moved := self._move(shares, givers)) is not None:
            shares = moved
        return shares

    def _move(self, shares: Shares, givers: Collection[str]) -> Shares | None:
        """Add a replica where that pays most. None: it pays nowhere."""
        lags = {name: self._lag(name, count) for name, count in shares.items()}
        for taker in sorted(lags, key=lags.__getitem__, reverse=True):
            if not self._repays(taker, shares[taker] + 1):
                continue
            others = [name for name in givers if name != taker]
            wanted = shares | {taker: shares[taker] + 1}
            # The margin keeps a GPU from going back and forth between two busy deployments.
            moved = self._make_room(wanted, others, within=lags[taker] - self.start)
            if self._free(moved) >= 0:
                return moved
        return None

    def _repays(self, name: str, replicas: int) -> bool:
        bid = self.bids[name]
        if not bid.ready:  # one that fails to start would draw all GPUs with its growing queue
            return False
        has_work = replicas <= min(bid.useful, bid.most)
        return has_work and self._finish(name, replicas) >= PAYBACK_STARTS * self.start

    def _make_room(
        self,
        shares: Shares,
        givers: Collection[str],
        *,
        within: float | None = None,
    ) -> Shares:
        """Take replicas until the GPUs suffice, from givers that still finish `within` seconds."""
        shares = dict(shares)
        while self._free(shares) < 0:
            able = [name for name in givers if shares[name] > self.bids[name].least]
            lags = {name: self._lag(name, shares[name] - 1) for name in able}
            giver = min(able, key=lambda name: (lags[name], -shares[name]), default=None)
            if giver is None or (within is not None and lags[giver] >= within):
                break
            shares[giver] -= 1
        return shares

    def _lag(self, name: str, replicas: int) -> float:
        """Return when this many replicas finish, or 0 if more of them would not help."""
        return self._finish(name, replicas) if replicas < self.bids[name].useful else 0.0

    def _finish(self, name: str, replicas: int) -> float:
        """Return the seconds in which this many replicas do the work, with their starts."""
        bid = self.bids[name]
        starting = max(replicas - bid.ready, 0)
        return (bid.seconds + starting * self.start) / replicas if replicas else math.inf

    def _free(self, shares: Shares) -> int:
        return self.cards - sum(self.bids[name].cards * count for name, count in shares.items())
