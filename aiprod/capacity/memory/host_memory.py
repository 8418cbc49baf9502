"""Estimate the RAM that offloaded weights, buffered frames and the processes themselves take."""

from collections.abc import Iterable

from aiprod_components.devices.vae_memory import total_bytes
from deployments.config.settings import HOST_BYTES

# The extra RAM that offloading pins, as a fraction of the weights. Blocks are pinned while they are copied: two at
# a time, with each tensor rounded up to a power of two. This is the upper bound for the 30 blocks of Wan 2.2 5B.
# Text encoders are copied without pinning.
PINNED_FRACTION = 0.15
WEIGHTS_FRACTION = 0.9  # fraction of RAM that weights may take; the processes themselves need the rest
PROCESS_BYTES = 2e9  # RAM of one Python process with torch and CUDA; Ray's own processes take as much again on each node
# The fraction of a node's RAM that replicas can use. Ray kills workers once 95% is in use. The rest up to that
# limit is for Ray's object store, and for the tensor that is being converted while weights load.
USABLE_FRACTION = 0.9


def offloaded_bytes(stage: str, weights: float) -> float:
    """Return the bytes of RAM that a stage with `offload: group` takes, if its stored weights have `weights` bytes."""
    return weights if stage == "text_encoder" else weights * (1 + PINNED_FRACTION)


def buffer_bytes(stages: Iterable[str]) -> int:
    """Return the bytes of RAM that these stages may buffer.

    The VAE encoder buffers prepared uploads, and the VAE decoder buffers frames to encode. Each may use the default `host_bytes`.
    """
    return HOST_BYTES * len({"vae_encoder", "vae_decoder"}.intersection(stages))


def node_bytes(processes: Iterable[float]) -> float:
    """Return the bytes of RAM that a node needs, given the bytes of weights and buffers in each of its processes."""
    return (PROCESS_BYTES + sum(PROCESS_BYTES + each for each in processes)) / USABLE_FRACTION


def ram_for_weights() -> float:
    """Return the bytes of this machine's RAM that weights may take."""
    return WEIGHTS_FRACTION * total_bytes()
