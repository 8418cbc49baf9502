"""Speed up the import of large libraries at the start of a process, by pausing garbage collection."""

import gc
from collections.abc import Iterator
from contextlib import contextmanager


@contextmanager
def without_gc() -> Iterator[None]:
    """Pause garbage collection during the block's imports. Then freeze all existing objects, so that no later collection scans them."""
    gc.disable()
    try:
        yield
    finally:
        gc.freeze()
        gc.enable()
