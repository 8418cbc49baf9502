"""Apply a model's precision, attention, `torch.compile` and CUDA graph options to its backbone."""

from typing import cast

import torch
from torch import Tensor, nn

from aiprod_components.architectures.aiprod.family import AiprodFamily
from aiprod_components.architectures.aiprod.options import BackboneOptions
from aiprod_components.devices.detection import check_float8, lacks_bfloat16
from aiprod_components.families.options import AUTO, FLOAT8
from aiprod_components.kernels.attention import named_backend
from aiprod_components.kernels.float8 import DequantizingConv3d, DequantizingLinear
from aiprod_components.kernels.graphs import graph_blocks
from aiprod_components.models.aiprod_v2.backbone import AttentionBlock, ConvolutionBlock, HybridBackbone, SelfAttention

# How often `torch.compile` may recompile a block. PyTorch's default of 8 is too low: once the limit is reached, blocks
# silently run uncompiled.
RECOMPILE_LIMIT = 64


def read_backbone(family: AiprodFamily, name: str, *, device: torch.device) -> HybridBackbone:
    """Load the family's network `name`, such as "denoiser", into RAM, and prepare it to run on `device`.

    If the blocks compute in BF16, their linear layers and convolutions are cast while the file is read.
    """
    is_bfloat16 = dtype_of_blocks(family.options, device) == torch.bfloat16
    backbone = family.load(name, bfloat16_layers=_matmul_layers if is_bfloat16 else None)
    return prepare_backbone(cast(HybridBackbone, backbone), family.options, device=device)


def prepare_backbone(backbone: HybridBackbone, options: BackboneOptions, *, device: torch.device) -> HybridBackbone:
    """Apply the options in place and return the backbone. Raises ConfigError."""
    blocks = _blocks(backbone)
    dtype = dtype_of_blocks(options, device)
    for layer in _matmul_layers(backbone):
        layer.to(dtype)
    if options.precision == FLOAT8:
        check_float8(options.precision, device)
        _store_in_float8(blocks)
    if dtype == torch.bfloat16:
        # Hooks cast the inputs of linear layers and convolutions to BF16, so that norms and the residual stream can
        # stay in FP32. Autocast is not used: it would keep the weights in FP32, and round the token positions.
        for layer in _matmul_layers(backbone):
            layer.register_forward_pre_hook(_cast_input)
        for layer in blocks.modules():
            if isinstance(layer, AttentionBlock | ConvolutionBlock):
                layer.layer_dtype = torch.bfloat16  # tells the block to hand BF16 to its layers
    if options.attention != AUTO:
        head_width = backbone.config.width // backbone.config.heads
        backend = named_backend(options.attention, device, dtype=dtype, head_width=head_width)
        for layer in blocks.modules():
            if isinstance(layer, SelfAttention):
                layer.backend = backend
    if options.compile:
        torch.compiler.config.recompile_limit = max(torch.compiler.config.recompile_limit, RECOMPILE_LIMIT)
        for block in blocks:
            block.compile()
    if options.cuda_graphs:
        graph_blocks(backbone, blocks, device=device)
    return backbone


def _blocks(backbone: HybridBackbone) -> nn.ModuleList:
    return nn.ModuleList([*backbone.attention_blocks, *backbone.convolution_blocks])


def _matmul_layers(backbone: HybridBackbone) -> list[nn.Module]:
    """Return the layers of the blocks that compute matrix products: linear layers and convolutions."""
    return [layer for layer in _blocks(backbone).modules() if isinstance(layer, nn.Linear | nn.Conv3d)]


def _store_in_float8(blocks: nn.Module) -> None:
    for path, layer in list(blocks.named_modules()):
        if isinstance(layer, nn.Linear):
            blocks.set_submodule(path, DequantizingLinear(layer))
        elif isinstance(layer, nn.Conv3d):
            blocks.set_submodule(path, DequantizingConv3d(layer))


def dtype_of_blocks(options: BackboneOptions, device: torch.device) -> torch.dtype:
    """Return the dtype in which the layers of the blocks compute."""
    if options.precision in (AUTO, FLOAT8):
        return torch.bfloat16 if _multiplies_bfloat16(device) else torch.float32
    return getattr(torch, options.precision)


def _multiplies_bfloat16(device: torch.device) -> bool:
    """Return whether a device has tensor cores for bfloat16. The meta device stands for such a GPU."""
    return device.type == "meta" or (device.type == "cuda" and not lacks_bfloat16(device))


def _cast_input(layer: nn.Module, given: tuple[Tensor, ...]) -> Tensor:
    return given[0].to(torch.bfloat16)
