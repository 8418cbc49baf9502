"""Limit the bytes of uploads that a process holds in memory at a time.

A request that exceeds the budget is refused at once. Making the request wait would save no memory, because Serve's
proxy would buffer its body meanwhile.
"""

from collections import Counter
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from dataclasses import dataclass
from threading import Lock

from aiprod_components.errors import InvalidRequestError, RateLimitedError

MAX_BYTES = 2_200_000_000  # the budget: enough for four bodies of the maximum size
SMALL_BYTES = 1_000_000  # requests up to this size are always accepted
IDLE_TIMEOUT_SECONDS = 120.0  # timeout between two chunks of an upload, so that a dead connection does not hold its bytes forever

# A function that charges a number of bytes to the budget, before they are read into memory. Any thread may call it.
# It raises RateLimitedError if the bytes do not fit now, and InvalidRequestError if they could never fit.
ChargeBytes = Callable[[int], None]


@dataclass
class _Reservation:
    """The bytes that one request has charged to the budget."""

    tenant: str
    size: int = 0
    has_ended: bool = False


class UploadBudget:
    """Tracks the budget. A tenant gets at most half of `max_bytes`. Requests up to `small_bytes` are never refused."""

    def __init__(self, max_bytes: int = MAX_BYTES, *, small_bytes: int = SMALL_BYTES) -> None:
        self.max_bytes = max_bytes
        self.small_bytes = small_bytes
        self._held = Counter[str]()
        self._lock = Lock()

    @contextmanager
    def hold(self, tenant: str) -> Iterator[ChargeBytes]:
        """Yield the function with which one request charges bytes to the budget. Release those bytes when the block ends."""
        reservation = _Reservation(tenant)
        try:
            yield lambda size: self._count(reservation, size)
        finally:
            with self._lock:
                reservation.has_ended = True
                self._held[tenant] -= reservation.size
                if not self._held[tenant]:
                    del self._held[tenant]

    def _count(self, hold: _Reservation, size: int) -> None:
        with self._lock:
            if hold.has_ended:  # a thread has outlived its cancelled request
                return
            if size and hold.size + size > self.small_bytes:
                self._check(hold, size)
            hold.size += size
            self._held[hold.tenant] += size

    def _check(self, hold: _Reservation, size: int) -> None:
        per_tenant = self.max_bytes // 2
        if hold.size + size > per_tenant:
            message = f"a request's media must have at most {per_tenant} bytes, got {hold.size + size}"
            raise InvalidRequestError(f"{message}; use smaller files")
        if self._held[hold.tenant] + size > per_tenant:
            raise RateLimitedError(f"your uploads may take {per_tenant} bytes at a time; try again in 5 s")
        if self._held.total() + size > self.max_bytes:
            raise RateLimitedError("the server's memory for uploads is in use; try again in 5 s")
