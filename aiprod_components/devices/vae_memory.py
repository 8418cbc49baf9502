"""Compute the memory budget for a VAE's tiles from a device's total memory and the weights on it.

The tile size changes the output, so it must never depend on how much memory happens to be free.
"""

import math
import os
from contextlib import suppress
from dataclasses import dataclass

from aiprod_components.devices.cores import memory_limits

CUDA_CONTEXT_GB = 0.5  # GPU memory of each process's CUDA context
ALLOCATOR_OVERHEAD = 1.05  # bytes that the allocator reserves for each byte in use
# The smallest useful budget. If the weights of all stages in a process leave less GPU memory than this, the budget
# assumes that the other stages are offloaded to RAM. Any large video would need that anyway.
MIN_BUDGET_BYTES = 2e9
CHANNEL_BYTES = 12 * 2**20  # GPU memory of NCCL's buffers for one channel to another rank


@dataclass(frozen=True)
class MemoryBudget:
    """The bytes that a VAE may use in addition to the weights.

    `planned` is the VAE's own part of the memory, and the tile size is chosen to fill it. `limit` is all the memory
    that the weights leave free. While the VAE uses that much, other stages on the GPU have no memory to compute in.
    """

    planned: float
    limit: float


def nccl_buffer_bytes(ranks: int, *, has_nvlink: bool = True) -> float:
    """Return the GPU memory that NCCL takes on each rank to communicate with the others, outside of PyTorch's allocator."""
    channels = 32 if has_nvlink else 2
    return (ranks - 1) * channels * CHANNEL_BYTES


NO_BUDGET = MemoryBudget(0.0, 0.0)  # selects the smallest tiles


def budget_in_pool(memory: float, *, weights: float, fraction: float = 1.0, processes: int = 1) -> MemoryBudget:
    """Return the budget of a stage that runs in its own process, on a GPU with `memory` bytes.

    `fraction` is the part of the GPU that the stage is assigned. `processes` is the number of processes on the GPU,
    and `weights` is the size of all their weights in bytes.
    """
    left = max((memory - processes * CUDA_CONTEXT_GB * 1e9) / ALLOCATOR_OVERHEAD - weights, 0.0)
    return MemoryBudget(min(fraction, 1) * left, left)


def budget_in_shared_process(memory: float, *, weights: float, own: float) -> MemoryBudget:
    """Return the budget of a stage whose process can offload the other stages to RAM.

    `memory` is the GPU's total, `weights` the size of all stages' weights, and `own` the size of this stage's, all in bytes.
    """
    all_resident = budget_in_pool(memory, weights=weights)
    others_offloaded = budget_in_pool(memory, weights=own)
    if all_resident.limit < MIN_BUDGET_BYTES:
        return others_offloaded
    return MemoryBudget(planned=all_resident.limit, limit=others_offloaded.limit)


def total_bytes() -> float:
    """Return this machine's RAM, or the limit of this process's container or job; infinity where the system does not tell."""
    known = [math.inf, *map(float, memory_limits())]
    with suppress(AttributeError, ValueError, OSError):  # Windows
        known.append(float(os.sysconf("SC_PHYS_PAGES") * os.sysconf("SC_PAGE_SIZE")))
    return min(known)
