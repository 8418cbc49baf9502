"""Speed up the import of large libraries at the start of a process, by pausing garbage collection."""

import gc
from collections.abc import Iterator
from contextlib import contextmanager


@contextmanager
def without_gc() -> Iterator[None]:
    """Pause garbage collection during the imports inside the `with` block.

    Imports create many objects that live as long as the process, so scanning them for garbage is wasted time.
    At the end, `gc.freeze` exempts all existing objects from later collections too.
    """
    gc.disable()
    try:
        yield
    finally:
        gc.freeze()
        gc.enable()
