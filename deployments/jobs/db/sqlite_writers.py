"""Queue SQLite's writers fairly.

SQLite has no queue: a writer that finds the database locked sleeps and tries again. So a later writer can overtake it,
and under load some writers starve.

Within a process, writers queue in the order of their arrival (`WriterQueue`). Between processes, a file lock called
the turnstile decides which process writes next (`Turnstile`).
"""

import threading
from collections import deque
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager, suppress
from pathlib import Path

from filelock import FileLock

POLL_SECONDS = 0.002  # interval at which a writer tries to lock the turnstile
# After this long a writer bypasses the turnstile, since a frozen process may hold it.
TURNSTILE_SECONDS = 0.5


class WriterQueue:
    """A lock that threads get in the order in which they ask for it."""

    def __init__(self) -> None:
        self._lock = threading.Lock()  # guards `_writers`
        self._writers = deque[threading.Event]()  # one event for each writer; the first event is set, and its writer may write

    @contextmanager
    def turn(self, seconds: float) -> Iterator[bool]:
        """Wait until all earlier writers have finished, but at most `seconds`. Yield False if the wait timed out."""
        own = threading.Event()
        with self._lock:
            self._writers.append(own)
            self._writers[0].set()
        try:
            yield own.wait(seconds)
        finally:
            with self._lock:
                self._writers.remove(own)
                if self._writers:
                    self._writers[0].set()


class Turnstile:
    """A file lock that a writer holds only while it waits for SQLite's write lock.

    While process A writes, process B holds the turnstile and waits. A needs the turnstile for its next write,
    so B writes first.
    """

    def __init__(self, database: Path) -> None:
        self._lock = FileLock(f"{database.resolve()}-turn", timeout=TURNSTILE_SECONDS, mode=0o600)

    @contextmanager
    def passing(self) -> Iterator[None]:
        with ExitStack() as held:
            with suppress(OSError):  # a timeout, or a disk too full for the file
                held.enter_context(self._lock.acquire(poll_interval=POLL_SECONDS))
            yield
