"""The pending events of a simulation.

All work on a machine slows down by the same factor. So each machine has a clock that slows down with it, and its events are sorted by that
clock, however often the speed changes. Work that shares no cores has a clock of constant speed.
"""

from collections.abc import Callable
from heapq import heappush
from itertools import count
from math import inf
from typing import Any

from aiprod_capacity.model import Machine

Happen = Callable[[Any, float], None]  # takes the subject of an event, and the time


class Clock:
    """The clock and the events of one machine, or of everything that shares no cores (None)."""

    def __init__(self, machine: Machine | None) -> None:
        self.events: list[tuple[float, int, Happen, Any]] = []
        self._machine, self._numbers = machine, count()  # which break ties
        self._wanted, self._pace = 0.0, 1.0
        self._reading, self._since = 0.0, 0.0

    def read(self, now: float) -> float:
        return self._reading + (now - self._since) * self._pace

    def due(self) -> float:
        """Return the time of the next event."""
        return self._since + (self.events[0][0] - self._reading) / self._pace if self.events else inf

    def at(self, reading: float, happen: Happen, subject: Any) -> None:
        heappush(self.events, (reading, next(self._numbers), happen, subject))

    def delay(self, seconds: float, now: float, happen: Happen, subject: Any) -> None:
        """Let something happen after seconds of work that takes one core."""
        if self._machine is None:
            self.at(now + seconds, happen, subject)
            return

        def end(subject: Any, now: float) -> None:
            self.want(-1, now)
            happen(subject, now)

        self.want(1, now)
        self.at(self.read(now) + seconds, end, subject)

    def want(self, threads: float, now: float) -> None:
        """Take so many more cores, or give some back."""
        if self._machine is not None:
            self._reading, self._since = self.read(now), now
            self._wanted += threads
            self._pace = self._machine.pace(self._wanted)
