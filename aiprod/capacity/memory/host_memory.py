"""Estimate the RAM that offloaded weights, buffered frames and the processes themselves take."""

from collections.abc import Iterable

from aiprod_components.devices.vae_memory import total_bytes
from deployments.config.settings import HOST_BYTES

# The extra RAM that offloading takes as pinned memory, as a fraction of the weights. A transformer block is pinned
# while it is copied to the GPU. Two blocks are pinned at a time, and each tensor's size is rounded up to a power of
# two. The value is the upper bound for Wan 2.2 5B, which has 30 blocks. Text encoders are copied without pinning.
PINNED_FRACTION = 0.15
# When planning for this machine: the fraction of its RAM that weights may take. The processes need the rest.
WEIGHTS_FRACTION = 0.9
PROCESS_BYTES = 2e9  # RAM of one Python process with torch and CUDA; Ray's own processes take as much again on each node
# When sizing a cluster's node: the fraction of its RAM that processes may take, including their weights. Ray kills
# workers once 95% is in use. The RAM between 90% and 95% is for Ray's object store, and for the tensor that is being
# converted while weights load.
USABLE_FRACTION = 0.9


def offloaded_bytes(stage: str, stored_bytes: float) -> float:
    """Return the bytes of RAM that a stage takes with the option `offload: group`, which keeps its weights in RAM."""
    return stored_bytes if stage == "text_encoder" else stored_bytes * (1 + PINNED_FRACTION)


def buffer_bytes(stages: Iterable[str]) -> int:
    """Return the bytes of RAM that these stages may buffer.

    The VAE encoder buffers prepared uploads, and the VAE decoder buffers frames that wait for the video encoder.
    Each of the two may use HOST_BYTES, the default of the setting `host_bytes`.
    """
    return HOST_BYTES * len({"vae_encoder", "vae_decoder"}.intersection(stages))


def node_bytes(process_bytes: Iterable[float]) -> float:
    """Return the bytes of RAM that a node needs, given the bytes of weights and buffers in each of its processes."""
    all_replicas = sum(PROCESS_BYTES + each for each in process_bytes)
    return (PROCESS_BYTES + all_replicas) / USABLE_FRACTION  # this PROCESS_BYTES is for Ray's own processes


def ram_for_weights() -> float:
    """Return the bytes of this machine's RAM that weights may take."""
    return WEIGHTS_FRACTION * total_bytes()
