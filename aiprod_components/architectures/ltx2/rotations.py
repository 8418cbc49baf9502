"""Let LTX-2's rotary embeddings work on a device without float64."""

from typing import Any

import torch


def fit_rotations(network: Any, device: torch.device) -> Any:
    """Have the transformer or the connectors compute their frequencies in float32 on Apple's GPU, and return the network."""
    if device.type == "mps":
        for layer in network.modules():
            if hasattr(layer, "double_precision"):  # `rope_double_precision` of the config
                layer.double_precision = False
    return network
