"""Provide the thread pool that watermarks, hashes, checks and converts large frames while another thread feeds the encoder."""

from collections.abc import Callable
from concurrent.futures import Executor, Future, ThreadPoolExecutor
from functools import cache

from aiprod_components.devices.cores import usable_cores
from aiprod_components.devices.plain_threads import make_thread_use_one_core
from aiprod_components.media.output.encoders import MAX_THREADS, SMALL_PIXELS


class InlineExecutor(Executor):
    """An executor that runs each task at once, in the calling thread."""

    def submit[**P, T](self, fn: Callable[P, T], /, *args: P.args, **kwargs: P.kwargs) -> Future[T]:
        done = Future[T]()
        done.set_result(fn(*args, **kwargs))
        return done


def threads_for(*, height: int, width: int) -> Executor:
    """Return the executor for frames of this size.

    Small frames are processed in the calling thread, since passing them to another thread takes longer than the work.
    """
    return _shared_threads() if height * width > SMALL_PIXELS and usable_cores() > 1 else InlineExecutor()


@cache
def _shared_threads() -> Executor:
    """Return the pool that all videos of this process share. A task must never wait for another task: that could deadlock."""
    return ThreadPoolExecutor(min(usable_cores(), MAX_THREADS), "frames", initializer=make_thread_use_one_core)
