"""Speed up the import of large libraries at the start of a process, by pausing garbage collection."""

import gc
import sys
from collections.abc import Iterator
from contextlib import contextmanager


@contextmanager
def without_gc() -> Iterator[None]:
    """Pause garbage collection during the imports inside the `with` block.

    Imports create many objects that live as long as the process, so scanning them for garbage is wasted time.
    At the end, `gc.freeze` exempts all existing objects from later collections too, such as those when Python exits.
    A block that finds everything imported freezes nothing, so it can run often. Open no file or database inside it.
    """
    modules = len(sys.modules)
    gc.disable()
    try:
        yield
    finally:
        if len(sys.modules) > modules:
            gc.freeze()
        gc.enable()
