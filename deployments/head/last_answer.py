"""Cache the result of a query to Ray's head, so that callers can continue with the last value while the head is down.

Ray's calls block until a lost head is replaced, and `serve.status()` is not thread-safe. So each query has its own thread.
"""

import asyncio
import math
import time
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from typing import Generic, TypeVar

from deployments.telemetry.logs import logger

log = logger(__name__)

ANSWER_SECONDS = 1.0  # callers wait this long after a query was sent, then use the last value

T = TypeVar("T")


class CachedHeadQuery(Generic[T]):
    """Calls `ask` in a thread, one call at a time, and caches its last result in `value`.

    Until the first result arrives, `value` is the argument `unknown`. Use an instance in one event loop only.
    """

    def __init__(self, ask: Callable[[], T], *, unknown: T) -> None:
        self._ask, self.value = ask, unknown
        self._thread = ThreadPoolExecutor(1, "head")
        self._asking: asyncio.Future[None] | None = None  # the latest query
        self._asked_at = self._answered_at = -math.inf
        self._made_at, self._is_failing = time.monotonic(), False

    async def get(self, *, max_age: float = 0.0) -> T:
        """Return an answer that is at most `max_age` seconds old, or the last one if the head gives none in time."""
        if time.monotonic() - self._answered_at >= max_age:
            asking = self.refresh()
            await asyncio.wait([asking], timeout=max(self._asked_at + ANSWER_SECONDS - time.monotonic(), 0.0))
        return self.value

    def refresh(self) -> asyncio.Future[None]:
        """Start a query unless one is running, and return its future."""
        if self._asking is None or self._asking.done():
            self._asked_at = time.monotonic()
            self._asking = asyncio.get_running_loop().run_in_executor(self._thread, self._update)
        return self._asking

    @property
    def silent_seconds(self) -> float:
        """The age of `value` while the head does not answer, otherwise 0."""
        is_late = self._asking is not None and not self._asking.done() and time.monotonic() - self._asked_at >= ANSWER_SECONDS
        return time.monotonic() - max(self._answered_at, self._made_at) if is_late or self._is_failing else 0.0

    def _update(self) -> None:
        try:
            self.value, self._answered_at, self._is_failing = self._ask(), time.monotonic(), False
        except Exception:  # Ray has many errors for a lost head, and nobody waits for this thread
            if not self._is_failing:
                log.warning("the head does not answer; going on with its last answer", exc_info=True)
            self._is_failing = True
