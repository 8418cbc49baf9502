"""Apply a family's precision and compilation to a backbone."""

from typing import cast

import torch
from torch import Tensor, nn

from aiprod_components.architectures.aiprod.family import AiprodFamily
from aiprod_components.architectures.aiprod.options import BackboneOptions
from aiprod_components.families.options import AUTO
from aiprod_components.models.backbone import AttentionBlock, ConvolutionBlock, HybridBackbone

VARIANTS = 64  # of a compiled block; beyond PyTorch's default of 8, blocks would silently run uncompiled


def read_backbone(family: AiprodFamily, name: str, *, device: torch.device) -> HybridBackbone:
    """Load a backbone into main memory with the options for a device. Its layers are narrowed while they are read."""
    backbone = family.load(name, narrowed=_products if _is_narrowed(family.options, device) else None)
    return prepare_backbone(cast(HybridBackbone, backbone), family.options, device=device)


def prepare_backbone(backbone: HybridBackbone, options: BackboneOptions, *, device: torch.device) -> HybridBackbone:
    """Apply the options in place and return the backbone."""
    blocks = _blocks(backbone)
    if _is_narrowed(options, device):
        # Not autocast, which keeps the weights in float32 and would round the positions. Norms and the sum of the blocks stay float32.
        for layer in _products(backbone):
            layer.bfloat16().register_forward_pre_hook(_narrow_input)
        for layer in blocks.modules():
            if isinstance(layer, AttentionBlock | ConvolutionBlock):
                layer.layer_dtype = torch.bfloat16
    if options.compile:
        torch.compiler.config.recompile_limit = max(torch.compiler.config.recompile_limit, VARIANTS)
        for block in blocks:
            block.compile()
    return backbone


def _blocks(backbone: HybridBackbone) -> nn.ModuleList:
    return nn.ModuleList([*backbone.attention_blocks, *backbone.convolution_blocks])


def _products(backbone: HybridBackbone) -> list[nn.Module]:
    return [layer for layer in _blocks(backbone).modules() if isinstance(layer, nn.Linear | nn.Conv3d)]


def _is_narrowed(options: BackboneOptions, device: torch.device) -> bool:
    return options.precision == "bfloat16" or (options.precision == AUTO and _multiplies_bfloat16(device))


def _multiplies_bfloat16(device: torch.device) -> bool:
    """Return whether a device has tensor cores for bfloat16. The meta device stands for such a card."""
    return device.type == "meta" or (device.type == "cuda" and torch.cuda.is_bf16_supported(including_emulation=False))


def _narrow_input(layer: nn.Module, given: tuple[Tensor, ...]) -> Tensor:
    return given[0].to(torch.bfloat16)
