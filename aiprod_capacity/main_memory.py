"""weights that wait beside a GPU -> the main memory that they take, and that this machine has"""

import math
import os
from contextlib import suppress
from pathlib import Path

# Offloaded blocks are pinned on their way: two at a time, each tensor rounded up to a power of two. Of Wan 2.2 5B's 30 that is at most
# this share of the weights. Text encoders travel without pinning.
PINNED = 0.15
FOR_WEIGHTS = 0.9  # of main memory; the processes themselves take the rest
CONTAINER_LIMITS = (Path("/sys/fs/cgroup/memory.max"), Path("/sys/fs/cgroup/memory/memory.limit_in_bytes"))


def offloaded_bytes(stage: str, weights: float) -> float:
    """Return the main memory of a stage with `offload: group`, whose weights are stored in so many bytes."""
    return weights if stage == "text_encoder" else weights * (1 + PINNED)


def total_bytes() -> float:
    """Return the main memory of this machine, or the limit of its container; infinity where the system does not tell."""
    known = [math.inf]
    with suppress(AttributeError, ValueError, OSError):  # Windows
        known.append(os.sysconf("SC_PHYS_PAGES") * os.sysconf("SC_PAGE_SIZE"))
    for file in CONTAINER_LIMITS:
        with suppress(ValueError, OSError):  # "max", or no container
            known.append(int(file.read_text()))
    return min(known)


def room_for_weights() -> float:
    return FOR_WEIGHTS * total_bytes()
