"""Apply the options to LTX-2's transformer: those of all models, and its block cache."""

from typing import Any

import torch

from aiprod_components.architectures.hf import prepare
from aiprod_components.architectures.ltx2.cache import cache_blocks
from aiprod_components.architectures.ltx2.options import LTX2Options


def prepare_transformer(transformer: Any, options: LTX2Options, *, device: torch.device, moved: bool = True) -> Any:
    """Apply the options in place and return the transformer. LoRAs must be fused before. Raises ConfigError.

    Unless `moved`, it stays in main memory, and the caller moves it to the device.
    """
    prepare.prepare_transformer(transformer, options, device=device, moved=moved)
    if options.cache:
        cache_blocks(transformer, threshold=options.cache)
    return transformer
