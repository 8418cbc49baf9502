"""weights and frames that wait beside a GPU -> the main memory that they take, and that this machine has"""

from collections.abc import Iterable

from aiprod_components.devices.vae_memory import total_bytes
from deployments.config.settings import HOST_BYTES

# Offloaded blocks are pinned on their way: two at a time, each tensor rounded up to a power of two. Of Wan 2.2 5B's 30 that is at most
# this share of the weights. Text encoders travel without pinning.
PINNED = 0.15
FOR_WEIGHTS = 0.9  # of main memory; the processes themselves take the rest
PROCESS_BYTES = 2e9  # for Python with torch and CUDA; and as much for Ray on a node
# Of a node. Ray kills workers from 95 % on; its object store and the tensor that is being converted take the rest.
USABLE = 0.9


def offloaded_bytes(stage: str, weights: float) -> float:
    """Return the main memory of a stage with `offload: group`, whose weights are stored in so many bytes."""
    return weights if stage == "text_encoder" else weights * (1 + PINNED)


def waiting_bytes(stages: Iterable[str]) -> int:
    """Return what `host_bytes` lets these stages hold: prepared uploads, and frames to encode."""
    return HOST_BYTES * len({"vae_encoder", "vae_decoder"}.intersection(stages))


def node_bytes(processes: Iterable[float]) -> float:
    """Return the main memory of a node whose processes hold so many bytes each."""
    return (PROCESS_BYTES + sum(PROCESS_BYTES + each for each in processes)) / USABLE


def room_for_weights() -> float:
    return FOR_WEIGHTS * total_bytes()
