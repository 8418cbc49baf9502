"""Limit how many requests a proxy passes to the ingresses at once, share this capacity among tenants, and shed overload.

A request needs a slot to pass. Without a free slot, it waits in its tenant's queue, called the backlog.
A backlog that does not clear quickly starts as a burst, and may turn into a flood:

- In a burst, all requests may wait, up to MAX_WAITING. A backlog that stops growing within BURST_SECONDS remains a burst.
  Clients that wait for each response before they send their next request cause only bursts.
- A burst that keeps growing after BURST_SECONDS turns into a flood, and remains one until the backlog is empty.
  A flood's newest requests are refused, so that the remaining ones are answered soon.
"""

import asyncio
import time
from collections import Counter, deque
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from dataclasses import dataclass, field
from functools import partial

from aiprod_components.errors import OverloadedError

MAX_SLOTS = 16  # concurrent requests: enough to keep an ingress busy, and few enough that it responds soon
MAX_SLOTS_PER_TENANT = 8
MAX_WAITING = 3000  # waiting requests per tenant
MAX_WAITING_BYTES = 2 * 10**9  # memory of the waiting requests, per tenant
# A request holds its slot for at most this long. A slower request presumably waits for I/O, and uses no CPU of the ingress.
SLOT_SECONDS = 1.0
# Some requests are expected to block, for example until their video is done. Such a request holds its slot for at most
# twice the average response time, clamped to these bounds.
MIN_BLOCKING_SLOT_SECONDS = 0.03
MAX_BLOCKING_SLOT_SECONDS = 0.25
SMOOTHING = 0.1  # weight of the latest response in the moving average of response times
SHORT_WAIT_SECONDS = 0.5  # a backlog clears quickly, and is no burst yet, while its oldest request has waited less than this
BURST_SECONDS = 5.0  # for this long after its start, a burst cannot turn into a flood, however fast it grows
# After BURST_SECONDS, a burst becomes a flood when it has passed both of these limits.
FLOOD_GROWTH_FACTOR = 1.25  # its size, as a multiple of its peak size during the first BURST_SECONDS
FLOOD_WAIT_SECONDS = 6.0  # how long its oldest request has waited
# A flood's backlog is cut to the number of requests that it can clear in this time, at its recent rate.
FLOOD_BACKLOG_SECONDS = 2.0
OVERLOAD_MESSAGE = "you send more requests than this server can answer; try again in 5 s, and send fewer"


@dataclass(frozen=True, eq=False)
class _Waiter:
    """A request that waits for a slot."""

    arrived_at: float  # on the monotonic clock
    slot_granted: asyncio.Future[None]  # resolved when the request gets its slot; raises OverloadedError if it is refused


@dataclass
class _Backlog:
    """Holds a tenant's waiting requests, oldest first, and detects whether they are a flood."""

    burst_began_at: float  # the time of the last arrival at which every waiter had waited less than SHORT_WAIT_SECONDS
    waiters: deque[_Waiter] = field(default_factory=deque[_Waiter])
    peak_size: int = 0  # the peak number of waiters in the first BURST_SECONDS of the burst
    is_flood: bool = False
    admission_times: deque[float] = field(default_factory=deque[float])  # when the latest requests got their slots

    def note_arrival(self, now: float) -> None:
        """Update the burst's start, its peak and `is_flood`, after a request has joined `waiters`."""
        longest_wait = now - self.waiters[0].arrived_at
        if longest_wait < SHORT_WAIT_SECONDS:
            self.burst_began_at = now
            self.peak_size = len(self.waiters)
        elif now - self.burst_began_at <= BURST_SECONDS:
            self.peak_size = max(self.peak_size, len(self.waiters))
        elif len(self.waiters) > FLOOD_GROWTH_FACTOR * self.peak_size and longest_wait > FLOOD_WAIT_SECONDS:
            self.is_flood = True

    def limit(self, now: float) -> int:
        """Return how many requests may wait."""
        while self.admission_times and self.admission_times[0] < now - FLOOD_BACKLOG_SECONDS:
            self.admission_times.popleft()
        return max(len(self.admission_times), MAX_SLOTS) if self.is_flood else MAX_WAITING


class Slot:
    """Holds a slot for one request, until `end` is called or `seconds` have passed.

    The callback `leave` frees the slot in both cases. The callback `ended` runs only when `end` is called.
    """

    def __init__(self, leave: Callable[[], None], seconds: float, ended: Callable[[], None] = lambda: None) -> None:
        self._leave = leave
        self._ended = ended
        self._has_left = False
        self._has_ended = False
        self._timer = asyncio.get_running_loop().call_later(seconds, self._give_back)

    def end(self) -> None:
        if not self._has_ended:
            self._has_ended = True
            self._timer.cancel()
            self._ended()
            self._give_back()

    def _give_back(self) -> None:
        if not self._has_left:
            self._has_left = True
            self._leave()


class Admission:
    """Hands out the slots of one event loop. The next goes to the tenant with the fewest active requests."""

    def __init__(self, clock: Callable[[], float] = time.monotonic) -> None:
        self._clock = clock
        self._response_seconds = 0.0
        self._inside: dict[str, int] = {}
        self._backlogs: dict[str, _Backlog] = {}  # the tenant that was admitted most recently comes last
        self._waiting_bytes = Counter[str]()

    def has_free_slot(self, tenant: str) -> bool:
        """Return whether a request of the tenant would get a slot at once."""
        return tenant not in self._backlogs and self._may_enter(tenant)

    async def enter(self, tenant: str, *, may_wait: bool = False, nbytes: int = 0) -> Slot:
        """Wait for a slot, which the caller ends when the response begins. Raises OverloadedError.

        `may_wait` says that the request may block for long without using the CPU. `nbytes` is the memory that it holds
        while it waits.
        """
        if self.has_free_slot(tenant):
            self._count(tenant, 1)
        else:
            with self._holding(tenant, nbytes):
                await self._wait(tenant)
        seconds = min(max(2 * self._response_seconds, MIN_BLOCKING_SLOT_SECONDS), MAX_BLOCKING_SLOT_SECONDS) if may_wait else SLOT_SECONDS
        return Slot(partial(self._leave, tenant), seconds, partial(self._note_response, self._clock()))

    def _note_response(self, admitted_at: float) -> None:
        if (seconds := self._clock() - admitted_at) < SLOT_SECONDS:
            self._response_seconds += SMOOTHING * (seconds - self._response_seconds)

    @contextmanager
    def _holding(self, tenant: str, nbytes: int) -> Iterator[None]:
        if self._waiting_bytes[tenant] + nbytes > MAX_WAITING_BYTES:
            raise OverloadedError(OVERLOAD_MESSAGE)
        self._waiting_bytes[tenant] += nbytes
        try:
            yield
        finally:
            self._waiting_bytes[tenant] -= nbytes
            if not self._waiting_bytes[tenant]:
                del self._waiting_bytes[tenant]

    async def _wait(self, tenant: str) -> None:
        now = self._clock()
        waiter = _Waiter(now, asyncio.get_running_loop().create_future())
        backlog = self._backlogs.setdefault(tenant, _Backlog(now))
        backlog.waiters.append(waiter)
        backlog.note_arrival(now)
        limit = backlog.limit(now)
        while len(backlog.waiters) > limit:
            if not (newest := backlog.waiters.pop().slot_granted).cancelled():
                newest.set_exception(OverloadedError(OVERLOAD_MESSAGE))
        try:
            await waiter.slot_granted
        except asyncio.CancelledError:
            self._withdraw(tenant, waiter)
            raise

    def _withdraw(self, tenant: str, waiter: _Waiter) -> None:
        """Remove a request whose client has disconnected. It may just have got its slot."""
        if not waiter.slot_granted.cancelled():
            if waiter.slot_granted.exception() is None:
                self._leave(tenant)
        elif (backlog := self._backlogs.get(tenant)) is not None and waiter in backlog.waiters:
            backlog.waiters.remove(waiter)
            if not backlog.waiters:
                del self._backlogs[tenant]

    def _leave(self, tenant: str) -> None:
        self._count(tenant, -1)
        while ready := [each for each in self._backlogs if self._may_enter(each)]:
            self._admit(min(ready, key=lambda each: self._inside.get(each, 0)))

    def _admit(self, tenant: str) -> None:
        backlog = self._backlogs.pop(tenant)
        waiter = backlog.waiters.popleft()
        if not waiter.slot_granted.cancelled():
            waiter.slot_granted.set_result(None)
            backlog.admission_times.append(self._clock())
            self._count(tenant, 1)
        if backlog.waiters:
            self._backlogs[tenant] = backlog

    def _may_enter(self, tenant: str) -> bool:
        return self._inside.get(tenant, 0) < MAX_SLOTS_PER_TENANT and sum(self._inside.values()) < MAX_SLOTS

    def _count(self, tenant: str, change: int) -> None:
        if inside := self._inside.pop(tenant, 0) + change:
            self._inside[tenant] = inside
