"""Set the precision of float32 matrix products (TF32 or full) for the duration of a `with` block.

PyTorch has only one such setting for the whole process. Other models and the caller's code depend on it too,
so the setting is restored afterwards.
"""

import threading
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager, suppress
from typing import Any, Literal

import torch

Precision = Literal["high", "highest"]
TF32: Precision = "high"
FULL: Precision = "highest"

_lock = threading.Lock()
# The precision of each open `with` block, the oldest first. This is a dict and not a stack, since the blocks of
# different threads may end in any order.
_open_blocks: dict[object, Precision] = {}
_restore = ExitStack()  # closing it restores the settings that the process had before the first block


@contextmanager
def matmul_precision(precision: Precision) -> Iterator[None]:
    """Set the precision within a `with` block. When no such block is open any more, restore the original setting."""
    block = object()  # a unique key for this block
    with _lock:
        if not _open_blocks:
            _remember_settings()
        _open_blocks[block] = precision
        torch.set_float32_matmul_precision(precision)
    try:
        yield
    finally:
        with _lock:
            del _open_blocks[block]
            if _open_blocks:
                newest_precision = next(reversed(_open_blocks.values()))
                torch.set_float32_matmul_precision(newest_precision)
            else:
                _restore.close()


def allows_tf32() -> bool:
    """Return whether the newest open block, of any thread, has asked for TF32."""
    with _lock:
        return next(reversed(_open_blocks.values()), FULL) == TF32


def _remember_settings() -> None:
    backends: Any = torch.backends
    for matmul in (backends.cuda.matmul, backends.mkldnn.matmul):
        _restore.callback(setattr, matmul, "fp32_precision", matmul.fp32_precision)
    before = FULL
    with suppress(RuntimeError):  # torch refuses to answer once a caller has set `fp32_precision`
        before = torch.get_float32_matmul_precision()
    _restore.callback(torch.set_float32_matmul_precision, before)
