"""Await work that runs in a thread. A cancelled caller still waits until the thread has stopped that work."""

import asyncio
from collections.abc import Callable
from concurrent.futures import Future, InvalidStateError
from contextlib import suppress
from typing import Any, TypeVar

T = TypeVar("T")


async def await_thread(work: Future[T], *, on_cancel: Callable[[], None]) -> T:
    """Return the work's result. When cancelled, call `on_cancel`, which should stop the work, and wait until it has ended."""
    waiting = asyncio.wrap_future(work)
    try:
        return await asyncio.shield(waiting)
    except asyncio.CancelledError:
        on_cancel()
        work.cancel()  # takes effect only when it has not begun
        while not waiting.done():
            with suppress(asyncio.CancelledError):  # cancelled again
                await asyncio.wait([waiting])
        if not waiting.cancelled():
            waiting.exception()  # mark it as read, else asyncio logs it
        raise


def fail_if_pending(answer: Future[Any], error: Exception) -> None:
    """Answer with an error, unless another thread has answered or cancelled."""
    with suppress(InvalidStateError):
        answer.set_exception(error)
