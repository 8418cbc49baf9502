"""Apply gradient checkpointing to AIPROD v2's backbone (its denoising network), to save GPU memory during training."""

from collections.abc import Callable
from contextlib import nullcontext
from functools import partial
from typing import Any

import torch
from torch.utils.checkpoint import checkpoint

from aiprod_components.models.aiprod_v2.backbone import HybridBackbone


def recompute_blocks(backbone: HybridBackbone, *, offloaded: bool = False) -> None:
    """Let the backbone keep only the input of each block, and compute the rest again in the backward pass.

    With `offloaded`, those inputs are stored in RAM. In the full-size model, they take more memory than the weights do.
    """
    for block in (*backbone.attention_blocks, *backbone.convolution_blocks):
        block.forward = partial(_recomputed, block.forward, offloaded)
    image: Any = backbone.image
    if image is not None:
        image.stem = partial(_recomputed, image.stem, offloaded)
        image.head = partial(_recomputed, image.head, offloaded)


def _recomputed(forward: Callable[..., Any], offloaded: bool, *inputs: Any) -> Any:
    with torch.autograd.graph.save_on_cpu() if offloaded else nullcontext():
        return checkpoint(forward, *inputs, use_reentrant=False)
