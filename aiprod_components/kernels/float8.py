"""Matrix products in float8 with a scale for each row of both factors, and stochastic rounding to float8."""

from functools import cache
from typing import Any

import torch
from jaxtyping import Float
from torch import Tensor, nn

from aiprod_components.kernels.fused import fused

NARROW = torch.float8_e4m3fn
MULTIPLY: Any = torch.ops.aten._scaled_mm
LARGEST = torch.finfo(NARROW).max
LEAST_SIZE = 1e-12  # of a row, so that one of zeros has a scale too
MULTIPLE = 16  # that both sides of a weight must have for the cards' products
SPACING = torch.finfo(NARROW).eps  # between neighbours from 1 to 2
SMALLEST_NORMAL = torch.finfo(NARROW).smallest_normal  # below it the spacing stays the same


def round_stochastically(x: Tensor, *, seed: int) -> Tensor:
    """Round each number to one of its two neighbours in float8, so that its mean is the number. Those beyond the range become the largest.

    The draws are made on the CPU, so a seed gives the same bits on every device.
    """
    x = x.float().clamp(-LARGEST, LARGEST)
    spacing = torch.exp2(torch.frexp(x.abs().clamp(min=SMALLEST_NORMAL)).exponent - 1.0) * SPACING
    steps = x / spacing
    below = steps.floor()
    draws = torch.rand(x.shape, generator=torch.Generator().manual_seed(seed)).to(x.device)
    return ((below + (draws < steps - below)) * spacing).to(NARROW)


@fused("triton_tokens", lambda noise, tokens: (noise(tokens, 5120),))
def narrow(x: Float[Tensor, "M K"]) -> tuple[Tensor, Float[Tensor, "M 1"]]:
    """Return the rows in float8, and the scale that gives each row its size back."""
    scale = x.abs().amax(dim=1, keepdim=True).float().clamp(min=LEAST_SIZE) / LARGEST
    return (x.float() / scale).to(NARROW), scale


def scaled_product(
    x: Tensor, x_scale: Tensor, weight: Tensor, weight_scale: Tensor, *, dtype: torch.dtype, bias: Tensor | None = None
) -> Float[Tensor, "M N"]:
    """Multiply rows of `x` by rows of `weight`, both in float8."""
    if x.is_cuda if torch.compiler.is_compiling() else multiplies(x.device):  # the compiler would trace the probe in every layer
        return MULTIPLY(x, weight.T, scale_a=x_scale, scale_b=weight_scale.T, bias=bias, out_dtype=dtype)
    made = ((x.float() * x_scale) @ (weight.float() * weight_scale).T).to(dtype)
    return made if bias is None else made + bias


@cache
def multiplies(device: torch.device) -> bool:
    """Try whether the device multiplies float8 with a scale for each row. An H100 does, an A100 does not."""
    if device.type != "cuda":
        return device.type == "meta"  # which stands for a card; a CPU's products are slower than those of wide numbers
    x, scale = narrow(torch.randn(MULTIPLE, MULTIPLE, generator=torch.Generator().manual_seed(0)))
    try:
        made = MULTIPLY(
            x.to(device), x.to(device).T, scale_a=scale.to(device), scale_b=scale.T.contiguous().to(device), out_dtype=torch.bfloat16
        )
    except RuntimeError:
        return False
    wide = x.float() * scale
    return torch.allclose(made.float().cpu(), wide @ wide.T, rtol=0.02, atol=0.02)


class Float8Linear(nn.Linear):
    """A linear layer whose weight is kept, and multiplied, in float8."""

    def __init__(self, layer: nn.Linear) -> None:
        nn.Module.__init__(self)
        self.in_features, self.out_features, self._dtype = layer.in_features, layer.out_features, layer.weight.dtype
        weight, scale = narrow.plain(layer.weight)
        self.weight = nn.Parameter(weight, requires_grad=False)
        self.register_buffer("scale", scale)
        self.bias: Any = layer.bias

    def forward(self, input: Tensor) -> Tensor:
        scale: Any = self.scale
        made = scaled_product(*narrow(input.reshape(-1, self.in_features)), self.weight, scale, dtype=self._dtype, bias=self.bias)
        return made.reshape(*input.shape[:-1], self.out_features)
