"""Prefetch training data in threads, so that the GPU does not wait for it.

Threads suffice, since video is decoded in child processes anyway, and torch releases the GIL.
torch's `DataLoader` is not used, for two reasons:

- Its worker processes would pass all frames through /dev/shm, which has only 64 MB in a container.
- Its workers are forked. If the optimizer's state is offloaded to RAM, they would keep the old state alive while
  training updates it, so the state would be in RAM twice.
"""

from collections import deque
from collections.abc import Callable, Iterable, Iterator
from concurrent.futures import Future, ThreadPoolExecutor
from contextlib import contextmanager


@contextmanager
def prefetching[T, R](read: Callable[[T], R], items: Iterable[T], *, threads: int) -> Iterator[Iterator[tuple[T, Future[R]]]]:
    """Run `read` on the items in background threads, and provide an iterator of (item, future) pairs in the items' order.

    At most `threads` items are read ahead of the one that the caller is using.
    """
    pool = ThreadPoolExecutor(threads, thread_name_prefix="prefetch")

    def in_order() -> Iterator[tuple[T, Future[R]]]:
        pending = deque[tuple[T, Future[R]]]()
        for item in items:
            pending.append((item, pool.submit(read, item)))
            if len(pending) > threads:
                yield pending.popleft()
        while pending:
            yield pending.popleft()

    try:
        yield in_order()
    finally:
        pool.shutdown(cancel_futures=True)


class Prefetcher[R]:
    """Provides training batches by their number, and can build them ahead of time.

    `draw` builds the batch with a given number. It may run in any thread, so it must not use the device or the
    trained weights.
    """

    def __init__(self, draw: Callable[[int], R]) -> None:
        self._draw = draw
        self._prefetched: Iterator[tuple[int, Future[R]]] = iter(())  # the prefetched batches by number; empty outside `ahead`

    @contextmanager
    def ahead(self, numbers: Iterable[int], *, threads: int) -> Iterator[None]:
        """Build these batches in the background. Inside the `with` block, call `take` with the numbers in the same order."""
        try:
            with prefetching(self._draw, numbers, threads=threads) as self._prefetched:
                yield
        finally:
            self._prefetched = iter(())

    def take(self, number: int) -> R:
        """Return a batch, or raise what drawing it has raised."""
        drawn = next((future for each, future in self._prefetched if each == number), None)
        return self._draw(number) if drawn is None else drawn.result()
