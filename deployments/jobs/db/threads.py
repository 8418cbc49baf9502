"""Run blocking database calls in threads, and limit how long an event loop waits for them."""

import asyncio
import time
from collections.abc import AsyncIterator, Callable
from concurrent.futures import ThreadPoolExecutor
from contextlib import asynccontextmanager
from contextvars import copy_context
from functools import partial
from typing import TypeVar

from aiprod_components.errors import DatabaseUnavailableError
from deployments.jobs.db.database import COMMIT_DEADLINE, UNREACHABLE, Database

THREADS = 12  # fewer than the pool's connections, since heartbeats and the artifact store's threads need connections too
WRITING_THREADS = 2  # for SQLite: one writes, and the next waits
WAIT_SECONDS = 10.0  # default timeout of a call
COMMIT_SECONDS = 1.0  # a call may not start its commit this close to the timeout, so that the commit can finish in time

T = TypeVar("T")

_threads = ThreadPoolExecutor(THREADS, "database")
_writing_threads = ThreadPoolExecutor(WRITING_THREADS, "database-writer")


async def in_database_thread(call: Callable[..., T], /, *arguments: object, seconds: float | None = None) -> T:
    """Run `call` in a database thread. After `seconds`, raise DatabaseUnavailableError; the call can then no longer commit."""
    return await _run(_threads, partial(call, *arguments), seconds or WAIT_SECONDS)


async def in_writing_thread(database: Database, call: Callable[..., T], /, *arguments: object) -> T:
    """Like `in_database_thread`, for writes that many clients request at once.

    SQLite runs one write at a time, so these writes get separate threads there. Otherwise they would block all reads.
    """
    return await _run(_threads if database.writer_queue is None else _writing_threads, partial(call, *arguments), WAIT_SECONDS)


async def _run(threads: ThreadPoolExecutor, call: Callable[[], T], seconds: float) -> T:
    context = copy_context()
    context.run(COMMIT_DEADLINE.set, time.monotonic() + seconds - COMMIT_SECONDS)
    async with database_limit(seconds):
        return await asyncio.get_running_loop().run_in_executor(threads, context.run, call)


@asynccontextmanager
async def database_limit(seconds: float | None = None) -> AsyncIterator[None]:
    """End a block that waits for the database with DatabaseUnavailableError after `seconds`."""
    try:
        async with asyncio.timeout(seconds or WAIT_SECONDS):
            yield
    except TimeoutError as error:
        raise DatabaseUnavailableError(UNREACHABLE) from error
