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

# Free buffers by id, the oldest first. No lock: the garbage collector may return a block at any time, in any thread.
_spare: dict[int, NDArray[np.uint8]] = {}


def to_host(pixels: UInt8[Tensor, "*shape"]) -> UInt8[Tensor, "*shape"]:
    """Return the frames in RAM."""
    if pixels.is_cpu or pixels.nbytes < SMALL_BYTES:
        return pixels.cpu()
    return borrow(pixels.nbytes).view(pixels.shape).copy_(pixels)


def borrow(nbytes: int) -> UInt8[Tensor, "N"]:
    """Return an uninitialized buffer. It goes back to the pool when no tensor or array views it any more."""
    block = _take(nbytes)
    lent = block.view()  # this view lives as long as the tensor's storage
    weakref.finalize(lent, _give_back, block)
    return torch.from_numpy(lent)


def _take(nbytes: int) -> NDArray[np.uint8]:
    for key, block in _spare.copy().items():
        if block.nbytes == nbytes and _spare.pop(key, None) is not None:
            return block
    return np.empty(nbytes, dtype=np.uint8)


def _give_back(block: NDArray[np.uint8]) -> None:
    _spare[id(block)] = block
    total = 0
    for key, each in reversed(_spare.copy().items()):
        total += each.nbytes
        if total > MAX_SPARE_BYTES:
            _spare.pop(key, None)
