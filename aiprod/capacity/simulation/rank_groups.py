"""Simulate multi-GPU replicas, which divide their ranks (GPUs) among their calls by the same rule as real replicas."""

import math
from collections.abc import Hashable
from dataclasses import dataclass
from functools import cached_property

from aiprod.capacity.simulation.replicas import NO_HISTORY, ONE_TENANT, Call, Replica, Replicas, Turn
from deployments.scheduling.job_priority import JobPriority
from deployments.scheduling.ranks import assign_ranks, divide_ranks

ROUNDING = 1e-6  # seconds


@dataclass(slots=True, eq=False)
class Ranked:
    """A call with the fields that the rule for dividing ranks reads. Simulated requests have no deadlines."""

    call: Call
    job: Hashable
    place: str
    since: float
    min_ranks: int
    expected: float = 0.0
    ranks: range = range(0)
    turn: Turn | None = None
    due: float = math.inf
    priority: JobPriority = ONE_TENANT

    @property
    def is_computing(self) -> bool:
        return self.turn is not None


class RankGroups(Replicas):
    """The multi-GPU replicas of a stage. Several calls can compute at once, each on its own ranks."""

    @cached_property
    def _ranked(self) -> dict[Call, Ranked]:
        return {}

    def _accept(self, call: Call, replica: Replica, now: float) -> None:
        super()._accept(call, replica, now)
        self._ranked[call] = Ranked(call, call.job, call.place, now, self._line.min_ranks or 1)

    def _wake(self, replica: Replica, now: float) -> None:
        self._occupied[replica.number] = replica
        self._go_on(replica, now)

    def _interrupt(self, call: Call, replica: Replica, now: float) -> None:
        if (turn := self._ranked[call].turn) is not None:
            self._stop(turn, turn.steps_done(now), now)
        self._ranked.pop(call, None)
        self._go_on(replica, now)

    def _go_on(self, replica: Replica, now: float) -> None:
        """Begin the steps that the rule allows. Once every call has its ranks, they go on until a call arrives or ends."""
        if not replica.calls:
            super()._go_on(replica, now)
            return
        count = len(self._line.seats[replica.number].cards)
        calls = [self._ranked[call] for call in replica.calls]
        for each in calls:
            left = each.call.left - self._steps_done(each.call, now)
            each.expected = each.call.expected * left / each.call.left * each.call.visit.on_ranks[count]
        starting, _ = assign_ranks(calls, NO_HISTORY, count=count, now=now)
        for each, ranks in starting:
            call = each.call
            each.ranks = ranks
            each.turn = self._begin(replica, [call], call.left, call.step_seconds * call.visit.on_ranks[len(ranks)], now, ranks)
        shares = dict(divide_ranks(calls, NO_HISTORY, count=count, now=now)) if len(calls) > 1 else {calls[0]: count}
        turns = {each: each.turn for each in calls if each.turn is not None}
        is_settled = shares == {each: len(each.ranks) for each in turns}
        if not is_settled or _may_overtake(calls):
            for turn in turns.values():
                self._shorten(turn, now - ROUNDING)  # videos in step with each other end their steps together

    def _steps_done(self, call: Call, now: float) -> int:
        turn = self._ranked[call].turn
        return turn.steps_done(now) if turn else 0

    def _is_under_way(self, turn: Turn) -> bool:
        ranked = self._ranked.get(turn.calls[0])
        return ranked is not None and ranked.turn is turn

    def _stop(self, turn: Turn, steps: int, now: float) -> None:
        super()._stop(turn, steps, now)
        (call,) = turn.calls
        self._ranked[call].turn = None
        if not call.left:
            del self._ranked[call]


def _may_overtake(calls: list[Ranked]) -> bool:
    """Return whether a waiting call can become more urgent than one that computes. Only one with less work left can."""
    longest = max(each.expected for each in calls if each.is_computing)
    return any(each.expected < longest for each in calls if not each.is_computing)
