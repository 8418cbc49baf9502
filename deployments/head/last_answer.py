"""Cache the result of a query to Ray's head, so that callers can continue with the last value while the head is down.

Ray's calls block until a lost head is replaced, so they run in a background thread. `serve.status()` is not thread-safe,
so each `CachedHeadQuery` has a single thread of its own.
"""

import asyncio
import math
import time
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor

from deployments.telemetry.logs import logger

log = logger(__name__)

MAX_WAIT_SECONDS = 1.0  # callers wait for an answer until this long after the query was sent; then they use the last value


class CachedHeadQuery[T]:
    """Calls `ask`, a function that queries the head, and caches its last result in `value`. Only one call runs at a time.

    `unknown` is the placeholder that `value` holds until the first result arrives. Use an instance in one event loop only.
    """

    def __init__(self, ask: Callable[[], T], *, unknown: T) -> None:
        self._ask = ask
        self.value = unknown
        self._thread = ThreadPoolExecutor(1, "head")  # one thread, whose name begins with "head"
        self._query: asyncio.Future[None] | None = None  # the latest query
        self._query_sent_at = self._answered_at = -math.inf
        self._created_at = time.monotonic()
        self._is_failing = False

    async def get(self, *, max_age: float = 0.0) -> T:
        """Return an answer that is at most `max_age` seconds old, or the last one if the head gives none in time."""
        if time.monotonic() - self._answered_at >= max_age:
            query = self.refresh()
            seconds_left = self._query_sent_at + MAX_WAIT_SECONDS - time.monotonic()
            await asyncio.wait([query], timeout=max(seconds_left, 0.0))
        return self.value

    def refresh(self) -> asyncio.Future[None]:
        """Start a query unless one is running, and return its future."""
        if self._query is None or self._query.done():
            self._query_sent_at = time.monotonic()
            self._query = asyncio.get_running_loop().run_in_executor(self._thread, self._update)
        return self._query

    @property
    def silent_seconds(self) -> float:
        """The age of `value` while the head does not answer, otherwise 0."""
        is_running = self._query is not None and not self._query.done()
        is_late = is_running and time.monotonic() - self._query_sent_at >= MAX_WAIT_SECONDS
        if not (is_late or self._is_failing):
            return 0.0
        return time.monotonic() - max(self._answered_at, self._created_at)

    def _update(self) -> None:
        try:
            self.value = self._ask()
            self._answered_at = time.monotonic()
            self._is_failing = False
        except Exception:  # Ray has many errors for a lost head, and nobody waits for this thread
            if not self._is_failing:
                log.warning("the head does not answer; going on with its last answer", exc_info=True)
            self._is_failing = True
