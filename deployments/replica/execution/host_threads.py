"""Run a replica's CPU work, such as encoding an mp4, in a thread pool, and detect work that hangs.

These "host threads" run at the same time as the compute thread, which runs the model.
"""

import contextvars
import threading
from collections.abc import Callable
from concurrent.futures import Future, InvalidStateError, ThreadPoolExecutor
from contextlib import suppress
from typing import Any

from aiprod_components.devices.plain_threads import make_thread_use_one_core
from aiprod_components.errors import NotReadyError, UnavailableError
from deployments.config.settings import StageConfig
from deployments.messages.threads import fail_if_pending
from deployments.replica.execution.cpu_threads import lower_priority
from deployments.replica.execution.watchdog import Watchdog

# The watchdog of the work that the current thread runs. It is None outside of host threads.
_watchdog = contextvars.ContextVar[Watchdog | None]("watchdog", default=None)


class HostThreads:
    """Runs work in a pool of up to `count` threads, first come, first served. Each piece of work has a watchdog."""

    def __init__(self, name: str, count: int, *, niceness: int = 0) -> None:
        self._pool = plain_threads(name, count, niceness=niceness)
        self._lock = threading.Lock()
        self._watched: dict[Future[Any], Watchdog] = {}  # all unfinished work, by its future
        self.hung: Future[Any] | None = None  # set by `find_hang`: the future of the work that hangs
        self._refusal: str | None = None  # set by `refuse_all_work`: the error message for all further work

    def submit[T](self, work: Callable[[], T], *, waits_for_store: bool = False) -> Future[T]:
        """Run `work` in the pool, with the caller's log fields, and return its future.

        Work counts as hung if it neither uses the CPU nor calls `signal_host_watchdog`.
        Pass `waits_for_store=True` for work that may be idle while it waits for storage. Such work counts as hung
        only when it has run for longer than the setting `max_step_seconds`.
        """
        future = Future[T]()
        watchdog = Watchdog()
        with self._lock:
            if self._refusal is not None:
                fail_if_pending(future, NotReadyError(self._refusal))
                return future
            self._watched[future] = watchdog
        future.add_done_callback(self._forget)

        def run() -> None:
            # While the work was queued, it may have been refused or cancelled.
            if future.done() or not future.set_running_or_notify_cancel():
                return
            _watchdog.set(watchdog)
            watchdog.beat(is_loading=waits_for_store)  # starts the watch; `is_loading` allows the thread to be idle
            try:
                result = work()
            except Exception as error:  # noqa: BLE001 - it is raised where the future is awaited
                fail_if_pending(future, error)
                return
            with suppress(InvalidStateError):  # it was given up as hung
                future.set_result(result)

        self._pool.submit(contextvars.copy_context().run, run)
        return future

    def find_hang(self, config: StageConfig) -> str | None:
        """Return why some work counts as hung, or None. Call it regularly."""
        with self._lock:
            watched = dict(self._watched)
        for future, watchdog in watched.items():
            watchdog.config = config
            if reason := watchdog.find_hang():
                self.hung = future
                return reason
        return None

    def refuse_all_work(self, message: str) -> None:
        """Answer all work with errors from now on. Only the job of hung work loses an attempt."""
        with self._lock:
            self._refusal = message
            futures = list(self._watched)
        for future in futures:
            fail_if_pending(future, UnavailableError(message) if future is self.hung else NotReadyError(message))

    def _forget(self, future: Future[Any]) -> None:
        with self._lock:
            del self._watched[future]


def is_host_thread() -> bool:
    return _watchdog.get() is not None


def signal_host_watchdog() -> None:
    """Tell the watchdog of this host thread that its work goes on."""
    if (watchdog := _watchdog.get()) is not None:
        watchdog.beat()


def plain_threads(name: str, count: int, *, niceness: int = 0) -> ThreadPoolExecutor:
    """Return threads in which PyTorch starts no OpenMP pool, which would compete with that of the thread that computes."""

    def set_up() -> None:
        make_thread_use_one_core()
        lower_priority(niceness)

    return ThreadPoolExecutor(count, name, initializer=set_up)
