"""Run blocking calls to the artifact store in a thread pool of their own.

If they shared threads with database queries, a slow cloud bucket would hold up the queries.
"""

import asyncio
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from contextvars import copy_context
from functools import partial

from aiprod_components.errors import StoreUnavailableError

THREADS = 32  # many, because they mostly wait for I/O
WAIT_SECONDS = 120.0  # default timeout: enough for the largest upload over a slow line


_threads = ThreadPoolExecutor(THREADS, "artifact-store")


async def in_store_thread[T](call: Callable[..., T], /, *arguments: object, seconds: float | None = WAIT_SECONDS) -> T:
    """Run `call(*arguments)` in the artifact store's thread pool, and return the result.

    Raises StoreUnavailableError after a timeout of `seconds` (None: no timeout). Waiting for a free thread counts too.
    """
    try:
        async with asyncio.timeout(seconds):
            loop = asyncio.get_running_loop()
            call_in_context = partial(copy_context().run, call, *arguments)  # the thread sees the caller's context variables
            return await loop.run_in_executor(_threads, call_in_context)
    except TimeoutError as error:
        raise StoreUnavailableError("the artifact store does not answer in time; try again in a few seconds") from error
