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
from deployments.jobs.db.database import COMMIT_BY, UNREACHABLE, Database

THREADS = 12  # fewer than the connections of the pool: heartbeats and the artifact store's threads need some too
WRITING_THREADS = 2  # for SQLite: one writes, and the next waits
WAIT_SECONDS = 10.0
COMMIT_SECONDS = 1.0  # the part of that limit which is reserved for the commit's response

T = TypeVar("T")

_threads = ThreadPoolExecutor(THREADS, "database")
_writing_threads = ThreadPoolExecutor(WRITING_THREADS, "database-writer")


async def in_database_thread(call: Callable[..., T], /, *arguments: object, seconds: float | None = None) -> T:
    """Like `asyncio.to_thread`. Raises DatabaseUnavailableError after `seconds`; the call then commits nothing more."""
    return await _run(_threads, partial(call, *arguments), seconds or WAIT_SECONDS)


async def in_writing_thread(database: Database, call: Callable[..., T], /, *arguments: object) -> T:
    """Like `in_database_thread`, for writes that many clients ask for at once. On SQLite they would fill the threads of the readers."""
    return await _run(_threads if database.writer_queue is None else _writing_threads, partial(call, *arguments), WAIT_SECONDS)


async def _run(threads: ThreadPoolExecutor, call: Callable[[], T], seconds: float) -> T:
    context = copy_context()
    context.run(COMMIT_BY.set, time.monotonic() + seconds - COMMIT_SECONDS)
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
