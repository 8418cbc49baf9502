"""Let LTX-2's rotary embeddings work on a device without float64."""

from typing import Any

import torch


def adapt_rope_to_device(network: Any, device: torch.device) -> Any:
    """On Apple's GPU, make a network compute its RoPE frequencies in FP32. Return the network."""
    if device.type == "mps":
        for layer in network.modules():
            if hasattr(layer, "double_precision"):  # `rope_double_precision` of the config
                layer.double_precision = False
    return network
