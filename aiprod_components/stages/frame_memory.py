"""Copy decoded frames from the GPU into reused RAM buffers.

The device idles during this copy. A copy into newly allocated memory takes several times as long, because the
system must first map and clear each page.
"""

import weakref

import numpy as np
import torch
from jaxtyping import UInt8
from numpy.typing import NDArray
from torch import Tensor

MAX_SPARE_BYTES = 800_000_000  # max total size of the free buffers; five seconds of 1080p
SMALL_BYTES = 1_000_000  # smaller buffers are not pooled, because the allocator reuses them anyway

# The pool of free buffers, by `id()`, the oldest first. It has no lock, since that could deadlock: the garbage
# collector may call `_give_back` at any time, even in a thread that already holds the lock.
_spare: dict[int, NDArray[np.uint8]] = {}


def to_host(pixels: UInt8[Tensor, "*shape"]) -> UInt8[Tensor, "*shape"]:
    """Return the frames in RAM."""
    if pixels.is_cpu or pixels.nbytes < SMALL_BYTES:
        return pixels.cpu()
    return borrow(pixels.nbytes).view(pixels.shape).copy_(pixels)


def borrow(nbytes: int) -> UInt8[Tensor, "N"]:
    """Return an uninitialized buffer. It goes back to the pool when no tensor or array views it any more."""
    buffer = _take(nbytes)
    # The tensor's storage keeps this view alive. So the view is collected when the storage's last user is gone.
    view = buffer.view()
    weakref.finalize(view, _give_back, buffer)
    return torch.from_numpy(view)


def _take(nbytes: int) -> NDArray[np.uint8]:
    for key, buffer in _spare.copy().items():
        # `pop` returns None if another thread has just removed this buffer.
        if buffer.nbytes == nbytes and _spare.pop(key, None) is not None:
            return buffer
    return np.empty(nbytes, dtype=np.uint8)


def _give_back(buffer: NDArray[np.uint8]) -> None:
    """Put a buffer into the pool. Drop the oldest buffers if the pool then exceeds MAX_SPARE_BYTES."""
    _spare[id(buffer)] = buffer
    total_bytes = 0
    for key, spare in reversed(_spare.copy().items()):
        total_bytes += spare.nbytes
        if total_bytes > MAX_SPARE_BYTES:
            _spare.pop(key, None)
