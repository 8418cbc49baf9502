"""Run calls to the artifact store in threads of their own, so that database queries never wait behind a slow bucket."""

import asyncio
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from contextvars import copy_context
from functools import partial
from typing import TypeVar

from aiprod_components.errors import StoreUnavailableError

THREADS = 32  # many, because they mostly wait for I/O
WAIT_SECONDS = 120.0  # default timeout: enough for the largest upload over a slow line

T = TypeVar("T")

_threads = ThreadPoolExecutor(THREADS, "artifact-store")


async def in_store_thread(call: Callable[..., T], /, *arguments: object, seconds: float | None = WAIT_SECONDS) -> T:
    """Call a function in one of these threads. Raises StoreUnavailableError after `seconds`, which include waiting for a free thread."""
    try:
        async with asyncio.timeout(seconds):
            return await asyncio.get_running_loop().run_in_executor(_threads, partial(copy_context().run, call, *arguments))
    except TimeoutError as error:
        raise StoreUnavailableError("the artifact store does not answer in time; try again in a few seconds") from error
