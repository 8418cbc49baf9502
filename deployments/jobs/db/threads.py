"""Run blocking database calls in threads, and limit how long an event loop waits for them."""

import asyncio
import time
from collections.abc import AsyncIterator, Callable
from concurrent.futures import ThreadPoolExecutor
from contextlib import asynccontextmanager
from contextvars import copy_context
from functools import partial

from aiprod_components.errors import DatabaseUnavailableError
from deployments.jobs.db.database import COMMIT_DEADLINE, UNREACHABLE, Database
from deployments.jobs.db.interruption import INTERRUPTION, Interruption

# The connection pool has more connections than this, since heartbeats and the artifact store's threads need some too.
THREADS = 12
WRITING_THREADS = 2  # for SQLite, which runs one write at a time: one thread writes, while the other waits with the next write
WAIT_SECONDS = 10.0  # default timeout of a call
COMMIT_SECONDS = 1.0  # a call may not start its commit this close to the timeout, so that the commit can finish in time


_threads = ThreadPoolExecutor(THREADS, "database")
_writing_threads = ThreadPoolExecutor(WRITING_THREADS, "database-writer")


async def in_database_thread[T](call: Callable[..., T], /, *arguments: object, seconds: float | None = None) -> T:
    """Run `call` in a database thread.

    Raises DatabaseUnavailableError after a timeout of `seconds`. The call may still be running then, but cannot commit.
    """
    return await _run(_threads, partial(call, *arguments), seconds or WAIT_SECONDS)


async def in_writing_thread[T](database: Database, call: Callable[..., T], /, *arguments: object) -> T:
    """Like `in_database_thread`, for writes that many clients request at once.

    With SQLite, these writes get their own threads. SQLite runs one write at a time, so waiting writes could otherwise
    occupy all threads, and leave none for reads.
    """
    threads = _threads if database.writer_queue is None else _writing_threads  # only SQLite has a `writer_queue`
    return await _run(threads, partial(call, *arguments), WAIT_SECONDS)


async def read_interruptibly[T](threads: ThreadPoolExecutor, call: Callable[[], T], *, seconds: float) -> T:
    """Run a long read in one of the caller's own `threads`. A cancellation or a timeout stops its queries."""
    interruption = Interruption()
    try:
        return await _run(threads, call, seconds, interruption)
    except asyncio.CancelledError, DatabaseUnavailableError:
        asyncio.get_running_loop().run_in_executor(None, interruption.request)
        raise


async def _run[T](threads: ThreadPoolExecutor, call: Callable[[], T], seconds: float, interruption: Interruption | None = None) -> T:
    context = copy_context()
    context.run(INTERRUPTION.set, interruption)
    context.run(COMMIT_DEADLINE.set, time.monotonic() + seconds - COMMIT_SECONDS)
    async with database_limit(seconds):
        return await asyncio.get_running_loop().run_in_executor(threads, context.run, call)


@asynccontextmanager
async def database_limit(seconds: float | None = None) -> AsyncIterator[None]:
    """Cancel the `async with` block after `seconds`, and raise DatabaseUnavailableError. For blocks that wait for the database."""
    try:
        async with asyncio.timeout(seconds or WAIT_SECONDS):
            yield
    except TimeoutError as error:
        raise DatabaseUnavailableError(UNREACHABLE) from error
