"""Limit how many asyncio tasks run at once, and admit the waiting ones in the order of the scheduling policy."""

import asyncio
import time
from collections.abc import AsyncIterator, Hashable
from contextlib import asynccontextmanager
from dataclasses import dataclass, field

from deployments.scheduling.job_priority import JobPriority
from deployments.scheduling.policy import charge, choose
from deployments.scheduling.state import Device, History


@dataclass(frozen=True, eq=False)
class _Waiter:
    """A task that waits at the gate. It implements `state.WaitingCall`, so that the policy can rank it like a call."""

    priority: JobPriority
    since: float  # time of arrival, by the monotonic clock
    expected_seconds: float  # the task's cost; the policy treats it as seconds of work
    size: int  # the number of slots that the task occupies
    admitted: asyncio.Event = field(default_factory=asyncio.Event)
    job: Hashable = field(default_factory=object)  # unique, so each task counts as a job of its own
    stage_id: str = ""  # the policy's name for a stage; unused at a gate


class Gate:
    """A semaphore for one event loop. The constructor's `size` is the total number of slots; a task occupies one or more.

    Waiting tasks are admitted fairly: each tenant gets a share of the total task cost in proportion to its scheduling
    weight. A task that needs more slots than the gate has is admitted when the gate is empty.
    """

    def __init__(self, size: int) -> None:
        self._size = size
        self._inside = 0  # the number of slots that the admitted tasks occupy
        self._waiters = list[_Waiter]()
        self._history = History()  # the policy's record of how much each tenant has been served

    @asynccontextmanager
    async def turn(self, priority: JobPriority, *, cost: float = 1.0) -> AsyncIterator[None]:
        """Hold a slot for the duration of the `async with` block. `cost` is positive, in any unit that all callers use."""
        await self.enter(priority, cost=cost)
        try:
            yield
        finally:
            self.leave()

    async def enter(self, priority: JobPriority, *, cost: float = 1.0, size: int = 1) -> None:
        """Wait for free slots, and hold them until `leave`. Here, `size` is the number of slots that this task occupies."""
        waiter = _Waiter(priority, time.monotonic(), cost, size)
        self._waiters.append(waiter)
        self._admit()
        try:
            await waiter.admitted.wait()
        except asyncio.CancelledError:
            if waiter.admitted.is_set():
                self.leave(size)
            else:
                self._waiters.remove(waiter)
                asyncio.get_running_loop().call_soon(self._admit)  # smaller ones may have waited behind it
            raise

    def leave(self, size: int = 1) -> None:
        self._inside -= size
        # Not at once: a task that asks for its next slot right away takes part in the choice.
        asyncio.get_running_loop().call_soon(self._admit)

    def resize(self, size: int) -> None:
        """Change the gate's size. Tasks that are already inside stay."""
        self._size = size
        self._admit()

    def _admit(self) -> None:
        while self._waiters and self._inside < self._size:
            now = time.monotonic()
            (first, *_), history = choose(self._waiters, self._history, Device(), now=now)
            if self._inside and self._inside + first.size > self._size:
                return
            self._history = charge(history, first, seconds=first.expected_seconds, now=now)
            self._waiters.remove(first)
            self._inside += first.size
            first.admitted.set()
