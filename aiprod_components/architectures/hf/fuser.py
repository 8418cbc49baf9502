"""Wrap a loaded transformer in a `LoraFuser`, which applies the LoRAs of each request."""

import torch
from torch import nn

from aiprod_components.architectures.hf.family import FolderFamily
from aiprod_components.lora.fuser import LoraFuser


def make_fuser(transformer: nn.Module, family: FolderFamily, *, device: torch.device) -> LoraFuser:
    options = family.options
    fuser = LoraFuser(
        transformer,
        device=device,
        dtype=options.dtype,
        lean=not options.reference,
        max_bytes=family.lora_gpu_bytes,
    )
    if options.compile:
        fuser.watch_all()
    return fuser
