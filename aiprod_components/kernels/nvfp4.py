"""Dequantize NVFP4 weights on any device, and provide the linear layer that computes with them.

NVFP4 stores each value of a weight matrix as a 4-bit code. The value is the code's number times these scales:

- `block_scale`: one FP8 number for each block of 16 values in a row.
- `scale`: the format has one for the whole matrix. Here it is stored once for each row.
- `column_scale`: one for each column. Only weights that were quantized with AWQ have it.
"""

from functools import cache

import torch
import torch.nn.functional as F
from jaxtyping import Float, UInt8
from torch import Tensor, nn

from aiprod_components.kernels.quantized import QuantizedLinear

BLOCK = 16  # values that share one FP8 scale
MAGNITUDES = (0.0, 0.5, 1.0, 1.5, 2.0, 3.0, 4.0, 6.0)  # indexed by a code's lower three bits; the fourth is the sign


def dequantize_nvfp4(
    codes: UInt8[Tensor, "M K/2"],
    scale: Float[Tensor, "M 1"],
    block_scale: UInt8[Tensor, "M K/16"],
    column_scale: Float[Tensor, " K"] | None = None,
    *,
    dtype: torch.dtype,
) -> Float[Tensor, "M K"]:
    """Dequantize a weight of `M` rows and `K` columns to `dtype`.

    `codes` packs two 4-bit values per byte. `block_scale` holds FP8 values as raw bytes.
    """
    # The lookup table turns each byte into its two numbers. It is cached, except while `torch.compile` traces.
    get_table = _pairs if torch.compiler.is_compiling() else _cached_pairs
    blocks = F.embedding(codes.int(), get_table(dtype, codes.device)).view(len(codes), -1, BLOCK)
    blocks.mul_((block_scale.view(torch.float8_e4m3fn).float() * scale)[:, :, None])
    weight = blocks.flatten(start_dim=1)
    return weight if column_scale is None else weight.mul_(column_scale)


def _pairs(dtype: torch.dtype, device: torch.device) -> Float[Tensor, "256 2"]:
    """Build the lookup table of the two values that each byte encodes. The first is in the high bits."""
    numbers = (*MAGNITUDES, *(-each for each in MAGNITUDES))
    return torch.tensor([(first, second) for first in numbers for second in numbers], dtype=dtype, device=device)


_cached_pairs = cache(_pairs)


class Nvfp4Linear(QuantizedLinear):
    """A linear layer whose weight is stored in NVFP4."""

    block_scale: Tensor
    column_scale: Tensor | None

    def __init__(self, layer: nn.Linear, *, scales_columns: bool) -> None:
        rows, columns = layer.weight.shape
        codes = torch.empty(rows, columns // 2, dtype=torch.uint8, device="meta")
        super().__init__(layer, codes=codes)
        # `block_scale` is a parameter, so that offloading moves it off the GPU. It is stored as raw bytes, so that no
        # library mistakes FP8 for the network's dtype.
        self.register_parameter("block_scale", nn.Parameter(codes.new_empty(rows, columns // BLOCK), requires_grad=False))
        self.register_buffer("column_scale", codes.new_empty(columns, dtype=torch.float32) if scales_columns else None)

    def dequantize(self, dtype: torch.dtype) -> Float[Tensor, "M K"]:
        device = self.weight.device
        column_scale = None if self.column_scale is None else self.column_scale.to(device)
        return dequantize_nvfp4(self.weight, self.scale.to(device), self.block_scale, column_scale, dtype=dtype)
