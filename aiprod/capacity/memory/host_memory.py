"""Estimate the RAM that offloaded weights, buffered frames and the processes themselves take."""

from collections.abc import Iterable

from aiprod_components.devices.vae_memory import total_bytes
from deployments.config.settings import HOST_BYTES

# Offloaded blocks are pinned while they are copied: two at a time, each tensor rounded up to a power of two.
# With Wan 2.2 5B's 30 blocks that is at most this fraction of the weights. Text encoders are copied without pinning.
PINNED = 0.15
FOR_WEIGHTS = 0.9  # fraction of RAM that weights may take; the processes themselves need the rest
PROCESS_BYTES = 2e9  # RAM of one Python process with torch and CUDA; Ray takes as much on each node
# Usable fraction of a node's RAM. Ray kills workers from 95 % on; its object store and the tensor being converted take the rest.
USABLE = 0.9


def offloaded_bytes(stage: str, weights: float) -> float:
    """Return the RAM of a stage with `offload: group`, whose stored weights have this many bytes."""
    return weights if stage == "text_encoder" else weights * (1 + PINNED)


def waiting_bytes(stages: Iterable[str]) -> int:
    """Return the RAM that these stages may buffer under the `host_bytes` limit: prepared uploads, and frames to encode."""
    return HOST_BYTES * len({"vae_encoder", "vae_decoder"}.intersection(stages))


def node_bytes(processes: Iterable[float]) -> float:
    """Return the RAM of a node whose processes hold this many bytes each."""
    return (PROCESS_BYTES + sum(PROCESS_BYTES + each for each in processes)) / USABLE


def ram_for_weights() -> float:
    """Return the bytes of this machine's RAM that weights may take."""
    return FOR_WEIGHTS * total_bytes()
