"""Run Triton's kernels in its interpreter, for which a process must be set before it imports Triton."""

import os

os.environ["TRITON_INTERPRET"] = "1"

import torch

from aiprod_components.kernels import blocks, fused
from aiprod_components.models.backbone import Context, HybridBackbone, Tokens
from aiprod_components.models.configs import BackboneConfig

CPU = torch.device("cpu")
fused.WITH_TRITON = (CPU.type,)


def faults() -> dict[str, str | None]:
    """Return for each kernel what its own trial finds wrong with it."""
    return {name: kernel.fault(CPU, torch.float32) for name, kernel in fused.KERNELS.items() if hasattr(blocks, name)}


def backbone_errors() -> list[float]:
    """Compare a fused backbone with the plain one, for each size of group. Its widths are no powers of two, and it has two guides."""
    torch.manual_seed(0)
    config = BackboneConfig(latent_channels=4, width=36, heads=3, attention_blocks=1, convolution_blocks=1)
    backbone = HybridBackbone(config).requires_grad_(False)
    for weight in backbone.parameters():
        weight.normal_(std=0.2)
    context = Context(torch.randn(2, 2, config.text_width), torch.ones(2, 2, dtype=torch.bool), torch.full((2, 3), 16.0))
    errors: list[float] = []
    for group in (1, 2, 6):
        levels = torch.rand(2, 6 // group).repeat_interleave(group, dim=1)
        given = torch.randn(2, 6, 4), levels, torch.rand(2, 6, 3), (2, 1, 2)
        plain = backbone(Tokens(*given), context)  # gradients are on
        with torch.no_grad():
            made = backbone(Tokens(*given, group=group), context)
        errors.append(float((made - plain).norm() / plain.norm()))
    return errors
