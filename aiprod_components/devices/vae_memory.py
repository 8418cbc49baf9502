"""a device's total memory and the weights on it -> the room in which a VAE computes

Tiles change the frames, so their size never depends on the memory that is free at the moment.
"""

import math
import os
from contextlib import suppress
from dataclasses import dataclass

from aiprod_components.devices.cores import memory_limits

PROCESS_GB = 0.5  # that CUDA takes for each process
MARGIN = 1.05  # memory that an allocator holds for each byte in use
MIN_ROOM = 2e9  # bytes; with less beside all of its weights, a shared process has to move some for any large video
CHANNEL_BYTES = 12 * 2**20  # of NCCL's buffers for one channel to another rank


@dataclass(frozen=True)
class Room:
    """Bytes beside the weights. Tiles grow to fill `planned`. With `most`, other stages have nothing left to compute in."""

    planned: float
    most: float


def exchange_bytes(ranks: int, *, has_nvlink: bool = True) -> float:
    """Return the GPU memory that NCCL takes on each rank for its exchanges, outside of PyTorch's allocator."""
    channels = 32 if has_nvlink else 2
    return (ranks - 1) * channels * CHANNEL_BYTES


NO_ROOM = Room(0.0, 0.0)  # for the smallest tiles


def room_in_pool(memory: float, *, weights: float, share: float = 1.0, processes: int = 1) -> Room:
    """Return the room of a stage that has a share of a card. `weights` are those of all processes on it."""
    left = max((memory - processes * PROCESS_GB * 1e9) / MARGIN - weights, 0.0)
    return Room(min(share, 1) * left, left)


def room_in_shared_process(memory: float, *, weights: float, own: float) -> Room:
    """Return the room of a stage for which the others can leave the card. `weights` include its `own`."""
    beside = room_in_pool(memory, weights=weights)
    alone = room_in_pool(memory, weights=own)
    return alone if beside.most < MIN_ROOM else Room(beside.most, alone.most)


def total_bytes() -> float:
    """Return this machine's RAM, or the limit of this process's container or job; infinity where the system does not tell."""
    known = [math.inf, *map(float, memory_limits())]
    with suppress(AttributeError, ValueError, OSError):  # Windows
        known.append(float(os.sysconf("SC_PHYS_PAGES") * os.sysconf("SC_PAGE_SIZE")))
    return min(known)
