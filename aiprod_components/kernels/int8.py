"""Dequantize INT8 weights that have one scale per row, and provide the linear layer that computes with them.

In the ConvRot format, each group of a row's values was multiplied by a Hadamard matrix before rounding, which spreads outliers over the
group. That matrix is its own inverse, so multiplying again undoes it.
"""

from functools import cache

import torch
from jaxtyping import Float, Int8
from torch import Tensor, nn

from aiprod_components.kernels.quantized import QuantizedLinear


def dequantize_int8(
    codes: Int8[Tensor, "M K"], scale: Float[Tensor, "M 1"], *, group: int | None, dtype: torch.dtype
) -> Float[Tensor, "M K"]:
    """Dequantize the INT8 values `codes` to `dtype`. `group` is ConvRot's group size, or None without ConvRot."""
    weight = codes.to(dtype)
    if group is not None:
        # Rotate before scaling: the integers and the matrix are exact in BF16, so only their sums are rounded.
        build_matrix = _hadamard if torch.compiler.is_compiling() else _cached_hadamard
        weight = (weight.reshape(-1, group) @ build_matrix(group, dtype, codes.device)).view(codes.shape)
    return weight.mul_(scale)


def _hadamard(size: int, dtype: torch.dtype, device: torch.device) -> Float[Tensor, "G G"]:
    """Build the normalized Hadamard matrix that ConvRot uses. `size` is a power of 4."""
    # The normalized 4 x 4 Hadamard matrix: -0.5 on the antidiagonal, and 0.5 elsewhere. Larger ones are its Kronecker
    # powers.
    smallest = 0.5 - torch.eye(4, dtype=dtype, device=device).flip(0)
    matrix = smallest
    while len(matrix) < size:
        matrix = torch.kron(matrix, smallest)
    return matrix


_cached_hadamard = cache(_hadamard)  # shared by all layers; a module buffer would be copied to the GPU for each layer


class Int8Linear(QuantizedLinear):
    """A linear layer whose weight is stored in INT8."""

    def __init__(self, layer: nn.Linear, *, group: int | None) -> None:
        super().__init__(layer, codes=torch.empty(layer.weight.shape, dtype=torch.int8, device="meta"))
        self._group = group

    def dequantize(self, dtype: torch.dtype) -> Float[Tensor, "M K"]:
        return dequantize_int8(self.weight, self.scale.to(self.weight.device), group=self._group, dtype=dtype)
