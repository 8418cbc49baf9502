"""Keep the simulation's pending events in time order, on clocks that slow down when work competes for cores or GPUs.

When a machine has too few cores, all work on it slows down by the same factor. So each machine has a virtual clock,
which runs slower by that factor. The time that this clock shows is its "reading". Events are scheduled at a reading,
so their order stays valid however often the speed changes.

`now` is always the simulation's global time, which never slows down.
Work that does not compete for cores uses a clock of constant speed.
"""

from collections.abc import Callable, Sequence
from heapq import heappush
from itertools import count
from math import inf
from typing import Any

from aiprod.capacity.simulation.model import Machine

# An event's callback. It takes the event's "subject" (any value that was scheduled with the event) and `now`.
Callback = Callable[[Any, float], None]


class Clock:
    """The virtual clock and event queue of one machine. With `machine=None` it runs at constant speed."""

    def __init__(self, machine: Machine | None) -> None:
        self.events: list[tuple[float, int, Callback, Any]] = []  # a heap of (reading, sequence number, callback, subject)
        self._machine = machine
        self._sequence_numbers = count()  # break ties between events at the same reading
        self._cores_in_demand = 0.0
        self._speed = 1.0  # of this clock, relative to the global time
        self._reading_at_change = 0.0
        self._speed_changed_at = 0.0

    def read(self, now: float) -> float:
        """Return the clock's reading at the global time `now`."""
        return self._reading_at_change + (now - self._speed_changed_at) * self._speed

    def next_event_time(self) -> float:
        """Return the global time of the next event, if the speed stays as it is."""
        return self._speed_changed_at + (self.events[0][0] - self._reading_at_change) / self._speed if self.events else inf

    def schedule(self, reading: float, callback: Callback, subject: Any) -> None:
        """Schedule `callback(subject, now)` for when the clock shows `reading`."""
        heappush(self.events, (reading, next(self._sequence_numbers), callback, subject))

    def delay(self, seconds: float, now: float, callback: Callback, subject: Any) -> None:
        """Schedule an event after `seconds` of work that occupies one core."""
        if self._machine is None:
            self.schedule(now + seconds, callback, subject)
            return

        def end(subject: Any, now: float) -> None:
            self.add_demand(-1, now)  # release the core
            callback(subject, now)

        self.add_demand(1, now)  # occupy one core
        self.schedule(self.read(now) + seconds, end, subject)

    def add_demand(self, threads: float, now: float) -> None:
        """Add `threads` to the cores in demand, or release cores with a negative number. This changes the clock's speed."""
        if self._machine is not None:
            self._reading_at_change = self.read(now)
            self._speed_changed_at = now
            self._cores_in_demand += threads
            self._speed = self._machine.relative_speed(self._cores_in_demand)


GPU = list["GPUClock"]  # a simulated GPU: the clocks of all work that runs on it now


class GPUClock:
    """The virtual clock of one piece of work on one or more GPUs.

    All work on a GPU gets equal time slices. So this clock runs at `speed`, divided by the number of clocks on its busiest GPU.
    It has one event at a time, which it schedules on `base`, a clock of constant speed.
    """

    def __init__(self, base: Clock, gpus: Sequence[GPU], *, speed: float) -> None:
        self._base = base
        self._gpus = gpus
        self._full_speed = speed  # while it has its GPUs to itself
        self._speed = speed
        self._reading_at_change = 0.0
        self._speed_changed_at = 0.0
        self._event: tuple[float, Callback, Any] | None = None
        self._version = 0  # counts reschedulings, so that outdated events on `base` are ignored

    def read(self, now: float) -> float:
        return self._reading_at_change + (now - self._speed_changed_at) * self._speed

    def schedule(self, reading: float, callback: Callback, subject: Any) -> None:
        self._event = reading, callback, subject
        self._version += 1
        self._base.schedule(self._speed_changed_at + (reading - self._reading_at_change) / self._speed, self._happen, self._version)

    def add_demand(self, threads: float, now: float) -> None:
        """Take a slice of each GPU, or with a negative number give it back."""
        for gpu in self._gpus:
            if threads > 0:
                gpu.append(self)
            else:
                gpu.remove(self)
        for gpu in self._gpus:
            for clock in gpu:
                clock._set_pace(now)

    def _set_pace(self, now: float) -> None:
        pace = self._full_speed / max(map(len, self._gpus))
        if pace != self._speed:
            self._reading_at_change = self.read(now)
            self._speed_changed_at = now
            self._speed = pace
            if self._event is not None:
                self.schedule(*self._event)

    def _happen(self, version: int, now: float) -> None:
        if version == self._version and self._event is not None:
            _, callback, subject = self._event
            callback(subject, now)
