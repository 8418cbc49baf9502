"""Await work that runs in another thread. If the awaiting task is cancelled, it still waits until the work has stopped."""

import asyncio
from collections.abc import Callable
from concurrent.futures import Future, InvalidStateError
from contextlib import suppress
from typing import Any


async def await_thread[T](work: Future[T], *, on_cancel: Callable[[], None]) -> T:
    """Return the result of `work`.

    If the awaiting task is cancelled, call `on_cancel`, which should tell the thread to stop. Then wait until the
    work has ended, and only then raise CancelledError.
    """
    waiting = asyncio.wrap_future(work)
    try:
        await asyncio.wait([waiting])  # not `shield`, which would log the error with which cancelled work ends
    except asyncio.CancelledError:
        on_cancel()
        work.cancel()  # takes effect only if the work has not begun
        while not waiting.done():
            with suppress(asyncio.CancelledError):  # keep waiting even if the task is cancelled again
                await asyncio.wait([waiting])
        if not waiting.cancelled():
            waiting.exception()  # asyncio would log an exception that nobody has retrieved
        raise
    return waiting.result()


def fail_if_pending(future: Future[Any], error: Exception) -> None:
    """Set `error` as the future's exception, unless another thread has already completed or cancelled the future."""
    with suppress(InvalidStateError):
        future.set_exception(error)
