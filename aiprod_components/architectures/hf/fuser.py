"""Wrap a loaded transformer in a `LoraFuser`, which applies the LoRAs of each request."""

import torch
from torch import nn

from aiprod_components.architectures.hf.family import FolderFamily
from aiprod_components.lora.fuser import LoraFuser


def make_fuser(transformer: nn.Module, family: FolderFamily, *, device: torch.device) -> LoraFuser:
    """Return a `LoraFuser` for the transformer, configured by the family's options."""
    options = family.options
    fuser = LoraFuser(
        transformer,
        device=device,
        dtype=options.dtype,
        # `saves_bandwidth` speeds up the LoRAs that run in forward hooks instead of being fused into the weights, but it
        # changes the rounding. The option `reference` therefore turns it off.
        saves_bandwidth=not options.reference,
        max_bytes=family.lora_gpu_bytes,  # the GPU memory that loaded LoRAs may take
    )
    if options.compile:
        # Install the LoRA hooks on all layers now: compiled code would not notice a hook that is added later.
        fuser.install_all_hooks()
    return fuser
