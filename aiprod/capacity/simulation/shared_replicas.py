"""Simulate shared processes, which rank whole jobs and may have to move weights before a turn."""

from collections.abc import Sequence
from dataclasses import dataclass, replace
from functools import cached_property

from aiprod.capacity.simulation.replicas import NO_HISTORY, Call, Replica, Replicas
from deployments.scheduling.policy import charge, choose
from deployments.scheduling.state import Device, History, WholeJob


@dataclass
class Loaded:
    """The moving networks that are on a replica's card, when they came and how long that took; and its round."""

    networks: tuple[str, ...] = ()
    at: float = 0.0
    seconds: float = 0.0
    history: History = NO_HISTORY

    def has(self, call: Call) -> bool:
        return call.visit.moving in ((), self.networks)


class SharedReplicas(Replicas):
    """The replicas of a line that serves several stages."""

    @cached_property
    def _loaded(self) -> list[Loaded]:
        return [Loaded() for _ in range(self._line.replicas)]

    def _unloaded(self, replica: Replica, call: Call) -> frozenset[str]:
        return frozenset(() if self._loaded[replica.number].has(call) else [call.place])

    def _rank(self, replica: Replica, now: float) -> list[Call]:
        loaded = self._loaded[replica.number]
        device = Device(
            is_shared=True,
            unloaded=frozenset(call.place for call in replica.calls if not loaded.has(call)),
            moved_at=loaded.at,
            move_seconds=loaded.seconds,
            jobs={call.job: WholeJob(call.begun, call.expected + call.rest) for call in replica.calls},
        )
        ranked, loaded.history = choose(replica.calls, loaded.history, device, now=now)
        return ranked

    def _stays_first(self, first: Call, calls: Sequence[Call]) -> bool:
        return all(call is first or call.expected >= first.expected + first.rest for call in calls)

    def _prepare(self, replica: Replica, calls: Sequence[Call], now: float) -> float:
        loaded = self._loaded[replica.number]
        first = calls[0]
        # Without a last job the policy never waits for a call that is on its way.
        loaded.history = replace(charge(loaded.history, first, seconds=0.0, now=now), last=None)
        if loaded.has(first):
            return 0.0
        loaded.networks = first.visit.moving
        loaded.seconds = first.visit.load
        loaded.at = now + loaded.seconds
        return loaded.seconds
