"""Apply a family's precision and compilation to a backbone."""

import torch
from torch import Tensor, nn

from aiprod_components.architectures.aiprod.options import BackboneOptions
from aiprod_components.families.options import AUTO
from aiprod_components.models.backbone import AttentionBlock, ConvolutionBlock, HybridBackbone

VARIANTS = 64  # of a compiled block; beyond PyTorch's default of 8, blocks would silently run uncompiled


def prepare_backbone(backbone: HybridBackbone, options: BackboneOptions, *, device: torch.device) -> HybridBackbone:
    """Apply the options in place and return the backbone."""
    blocks = nn.ModuleList([*backbone.attention_blocks, *backbone.convolution_blocks])
    if options.precision == "bfloat16" or (options.precision == AUTO and _multiplies_bfloat16(device)):
        # Not autocast, which keeps the weights in float32 and would round the positions. Norms and the sum of the blocks stay float32.
        for layer in blocks.modules():
            if isinstance(layer, nn.Linear | nn.Conv3d):
                layer.bfloat16().register_forward_pre_hook(_narrow_input)
            elif isinstance(layer, AttentionBlock | ConvolutionBlock):
                layer.layer_dtype = torch.bfloat16
    if options.compile:
        torch.compiler.config.recompile_limit = max(torch.compiler.config.recompile_limit, VARIANTS)
        for block in blocks:
            block.compile()
    return backbone


def _multiplies_bfloat16(device: torch.device) -> bool:
    """Return whether a device has tensor cores for bfloat16. The meta device stands for such a card."""
    return device.type == "meta" or (device.type == "cuda" and torch.cuda.is_bf16_supported(including_emulation=False))


def _narrow_input(layer: nn.Module, given: tuple[Tensor, ...]) -> Tensor:
    return given[0].to(torch.bfloat16)
