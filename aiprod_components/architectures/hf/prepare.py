"""Apply the options to any transformer of diffusers: placement, attention and compilation."""

from typing import Any

import torch

from aiprod_components.architectures.hf.options import ComputeOptions
from aiprod_components.architectures.hf.placement import place_transformer


def prepare_transformer(transformer: Any, options: ComputeOptions, *, device: torch.device) -> Any:
    """Apply the options, except `cache`, in place and return the transformer. Raises ConfigError."""
    return place_transformer(transformer, options, device=device)
