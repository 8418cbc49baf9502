"""Quantize weights to FP8 with one scale per row, and provide the layers that compute with them.

A layer computes in one of two ways. Either it dequantizes its weight for each call, or it also quantizes its input to
FP8 (the function `narrow`) and multiplies in FP8.
"""

from functools import cache
from typing import Any

import torch
import torch.nn.functional as F
from jaxtyping import Bool, Float
from torch import Tensor, nn

from aiprod_components.kernels.fused import fused

FP8_DTYPE = torch.float8_e4m3fn
SCALED_MATMUL: Any = torch.ops.aten._scaled_mm  # PyTorch's FP8 matmul
FP8_MAX = torch.finfo(FP8_DTYPE).max  # the largest FP8 value, 448
MIN_ROW_MAGNITUDE = 1e-12  # lower bound on a row's largest magnitude, so that a row of zeros has a scale too
FP8_DIM_MULTIPLE = 16  # FP8 matmuls on a GPU need both dimensions of a weight to be multiples of this
FP8_EPSILON = torch.finfo(FP8_DTYPE).eps  # the distance between neighbouring FP8 values in the range from 1 to 2
FP8_SMALLEST_NORMAL = torch.finfo(FP8_DTYPE).smallest_normal  # below this value, FP8 values are evenly spaced
# A weight from an FP8 file is dequantized to BF16 on loading. Quantizing it with another scale would round it a second time.
# So `find_scales` guesses each row's scale: it maps the row's maximum to each of these values in turn, and tests whether
# the row then consists of FP8 values. These are the largest FP8 values for each of the eight mantissas. Smaller values
# need no test, since halving a value changes only its exponent.
ROW_MAX_CANDIDATES = (448.0, 416.0, 384.0, 352.0, 320.0, 288.0, 256.0, 240.0)
TESTED_VALUES = 32  # that test looks only at this many values, from the start of each row
# In that test, a scaled value counts as an FP8 value if it is within this relative distance of one. The match cannot be
# exact, because the value and its row's maximum were both rounded to BF16.
FP8_TOLERANCE = 0.01
VALUES_AT_ONCE = 2**20  # values quantized at a time, so that no whole weight is held in FP32


def quantize_weight(weight: Tensor) -> tuple[Tensor, Tensor]:
    """Quantize a weight to FP8. Return it with one scale per output channel, shaped to broadcast over it."""
    rows = weight.detach().flatten(start_dim=1)
    quantized = rows.new_empty(rows.shape, dtype=FP8_DTYPE)
    scale = rows.new_empty((len(rows), 1), dtype=torch.float32)
    if not weight.is_meta:
        for part in split_rows(rows, numbers=VALUES_AT_ONCE):
            scale[part], _ = find_scales(rows[part])
            quantized[part] = rows[part] / scale[part]
    return quantized.view(weight.shape), scale.view(-1, *[1] * (weight.ndim - 1))


def dequantize_weight(weight: Tensor, scale: Tensor, dtype: torch.dtype) -> Tensor:
    """Dequantize an FP8 weight to `dtype`."""
    return weight.to(dtype, copy=True).mul_(scale)


def find_scales(rows: Float[Tensor, "M K"]) -> tuple[Float[Tensor, "M 1"], Bool[Tensor, " M"]]:
    """Return a scale for each row, and whether the row's values are FP8 values under that scale.

    A row that comes from an FP8 file gets a scale that restores the file's values, whether or not that file had scales.
    Any other scale would round the row a second time. Every other row gets the scale that maps its maximum to FP8_MAX.
    """
    largest = rows.abs().amax(dim=1, keepdim=True).float().clamp(min=MIN_ROW_MAGNITUDE)
    candidates = largest / torch.tensor(ROW_MAX_CANDIDATES, dtype=torch.float32, device=rows.device)
    scaled = rows[:, None, :TESTED_VALUES] / candidates[:, :, None]
    distance = (scaled.to(FP8_DTYPE).float() - scaled).abs()
    fits = (distance <= FP8_TOLERANCE * scaled.abs()).all(dim=2)
    first = fits.int().argmax(dim=1, keepdim=True)  # 0 where none fits
    return candidates.gather(1, first), fits.any(dim=1)


def split_rows(rows: Float[Tensor, "M K"], *, numbers: int) -> list[slice]:
    """Divide a matrix into slices of consecutive rows, each with about `numbers` values."""
    count = max(numbers // rows.shape[1], 1)
    return [slice(first, first + count) for first in range(0, len(rows), count)]


def round_stochastically(x: Tensor, *, seed: int) -> Tensor:
    """Round each number to one of its two neighbours in float8, so that its mean is the number. Those beyond the range become the largest.

    The draws are made on the CPU, so a seed gives the same bits on every device.
    """
    x = x.float().clamp(-FP8_MAX, FP8_MAX)
    spacing = torch.exp2(torch.frexp(x.abs().clamp(min=FP8_SMALLEST_NORMAL)).exponent - 1.0) * FP8_EPSILON
    steps = x / spacing
    below = steps.floor()
    draws = torch.rand(x.shape, generator=torch.Generator().manual_seed(seed)).to(x.device)
    return ((below + (draws < steps - below)) * spacing).to(FP8_DTYPE)


@fused("triton_tokens", lambda randn, tokens: (randn(tokens, 5120),))
def narrow(x: Float[Tensor, "M K"]) -> tuple[Tensor, Float[Tensor, "M 1"]]:
    """Quantize each row to FP8. Return the rows, and the scales that dequantize them."""
    scale = x.abs().amax(dim=1, keepdim=True).float().clamp(min=MIN_ROW_MAGNITUDE) / FP8_MAX
    return (x.float() / scale).to(FP8_DTYPE), scale


def scaled_product(
    x: Tensor, x_scale: Tensor, weight: Tensor, weight_scale: Tensor, *, dtype: torch.dtype, bias: Tensor | None = None
) -> Float[Tensor, "M N"]:
    """Multiply rows of `x` by rows of `weight`, both in float8."""
    if x.is_cuda if torch.compiler.is_compiling() else supports_fp8_matmul(x.device):  # the compiler would trace the probe in every layer
        return SCALED_MATMUL(x, weight.T, scale_a=x_scale, scale_b=weight_scale.T, bias=bias, out_dtype=dtype)
    made = ((x.float() * x_scale) @ (weight.float() * weight_scale).T).to(dtype)
    return made if bias is None else made + bias


@cache
def supports_fp8_matmul(device: torch.device) -> bool:
    """Try whether the device multiplies float8 with a scale for each row. An H100 does, an A100 does not."""
    if device.type != "cuda":
        return device.type == "meta"  # meta stands for a GPU; on a CPU, FP8 matmuls are slower than wider ones
    x, scale = narrow(torch.randn(FP8_DIM_MULTIPLE, FP8_DIM_MULTIPLE, generator=torch.Generator().manual_seed(0)))
    try:
        made = SCALED_MATMUL(
            x.to(device), x.to(device).T, scale_a=scale.to(device), scale_b=scale.T.contiguous().to(device), out_dtype=torch.bfloat16
        )
    except RuntimeError:
        return False
    wide = x.float() * scale
    return torch.allclose(made.float().cpu(), wide @ wide.T, rtol=0.02, atol=0.02)


class Float8Linear(nn.Linear):
    """A linear layer whose weight is stored, and multiplied, in FP8."""

    scale: Tensor

    def __init__(self, layer: nn.Linear) -> None:
        nn.Module.__init__(self)
        self.in_features = layer.in_features
        self.out_features = layer.out_features
        self._dtype = layer.weight.dtype
        _take_weights(self, layer)

    def forward(self, input: Tensor) -> Tensor:
        tokens = narrow(input.reshape(-1, self.in_features))
        made = scaled_product(*tokens, self.weight, self.scale, dtype=self._dtype, bias=self.bias)
        return made.reshape(*input.shape[:-1], self.out_features)


class DequantizingLinear(Float8Linear):
    """A linear layer whose weight is stored in FP8, and dequantized for each call."""

    def forward(self, input: Tensor) -> Tensor:
        return F.linear(input, dequantize_weight(self.weight, self.scale, self._dtype), self.bias)


class DequantizingConv3d(nn.Conv3d):
    """A zero-padded convolution whose weight is stored in FP8, and dequantized for each call."""

    scale: Tensor

    def __init__(self, layer: Any) -> None:
        sizes = layer.in_channels, layer.out_channels, layer.kernel_size
        super().__init__(*sizes, layer.stride, layer.padding, layer.dilation, layer.groups, device="meta")
        self._dtype = layer.weight.dtype
        _take_weights(self, layer)

    def forward(self, input: Tensor) -> Tensor:
        weight = dequantize_weight(self.weight, self.scale, self._dtype)
        return F.conv3d(input, weight, self.bias, self.stride, self.padding, self.dilation, self.groups)


def _take_weights(own: nn.Module, layer: Any) -> None:
    """Give a layer the weight of another one in float8, and its bias as it is."""
    weight, scale = quantize_weight(layer.weight)
    # The bias comes first: diffusers takes a module's first parameter in floating point for its dtype, and casts inputs to that.
    own.register_parameter("bias", layer.bias)
    own.register_parameter("weight", nn.Parameter(weight, requires_grad=False))
    own.register_buffer("scale", scale)
    own.train(layer.training)
