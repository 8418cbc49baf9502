"""Queue SQLite's writers fairly.

SQLite has no queue: a writer that finds the database locked sleeps and tries again. So a later writer can overtake it,
and under load some writers starve.

Within a process, writers queue in the order of their arrival (`WriterQueue`). Between processes, a file lock called
the turnstile decides which process writes next (`Turnstile`).
"""

import fcntl
import os
import threading
import time
from collections import deque
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager, suppress
from pathlib import Path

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
        self._file = f"{database.resolve()}-turn"

    @contextmanager
    def passing(self) -> Iterator[None]:
        with ExitStack() as held:
            with suppress(OSError):  # a disk too full for the file
                descriptor = os.open(self._file, os.O_CREAT | os.O_RDWR | os.O_NOFOLLOW, 0o600)
                held.callback(os.close, descriptor)
                _wait_for_lock(descriptor)
                held.callback(fcntl.flock, descriptor, fcntl.LOCK_UN)  # a forked child may have the descriptor too
            yield


def _wait_for_lock(descriptor: int) -> None:
    """Lock a file, or give up after TURNSTILE_SECONDS. The package `filelock` takes as long for this as a whole transaction."""
    deadline = time.monotonic() + TURNSTILE_SECONDS
    while time.monotonic() < deadline:
        with suppress(BlockingIOError):
            fcntl.flock(descriptor, fcntl.LOCK_EX | fcntl.LOCK_NB)
            return
        time.sleep(POLL_SECONDS)
