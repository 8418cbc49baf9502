"""Weights in int8 with a scale for each row, and the layer that computes with them.

With ConvRot, each group of a row's numbers is multiplied by a Hadamard matrix before it is rounded,
which spreads outliers over the group. That matrix is its own inverse.
"""

from functools import cache

import torch
import torch.nn.functional as F
from jaxtyping import Float, Int8
from torch import Tensor, nn


def widen_int8(codes: Int8[Tensor, "M K"], scale: Float[Tensor, "M 1"], *, group: int | None, dtype: torch.dtype) -> Float[Tensor, "M K"]:
    """Return the weight that integers and their scales stand for. `group` is None without ConvRot."""
    weight = codes.to(dtype)
    if group is not None:
        # Before the scale: integers and the matrix are exact in bfloat16, so only their sums are rounded.
        build = _hadamard if torch.compiler.is_compiling() else _cached_hadamard
        weight = (weight.reshape(-1, group) @ build(group, dtype, codes.device)).view(codes.shape)
    return weight.mul_(scale)


def _hadamard(size: int, dtype: torch.dtype, device: torch.device) -> Float[Tensor, "G G"]:
    """Build ConvRot's orthogonal matrix. `size` is a power of 4."""
    smallest = 0.5 - torch.eye(4, dtype=dtype, device=device).flip(0)
    matrix = smallest
    while len(matrix) < size:
        matrix = torch.kron(matrix, smallest)
    return matrix


_cached_hadamard = cache(_hadamard)  # as a buffer, it would be copied to the card for each layer


class Int8Linear(nn.Linear):
    """A linear layer whose weight is kept in int8, and widened for each call."""

    scale: Tensor

    def __init__(self, layer: nn.Linear, *, group: int | None) -> None:
        """Take another layer's sizes and bias. Weight and scales are left on the meta device."""
        nn.Module.__init__(self)
        self.in_features = layer.in_features
        self.out_features = layer.out_features
        self._group = group
        self._dtype = layer.weight.dtype
        codes = torch.empty(layer.weight.shape, dtype=torch.int8, device="meta")
        self.register_parameter("weight", nn.Parameter(codes, requires_grad=False))
        self.register_parameter("bias", layer.bias)
        self.register_buffer("scale", codes.new_empty(len(codes), 1, dtype=torch.float32))
        self.train(layer.training)

    def widen(self, dtype: torch.dtype) -> Float[Tensor, "M K"]:
        scale = self.scale.to(self.weight.device)  # offloading leaves it on the card
        return widen_int8(self.weight, scale, group=self._group, dtype=dtype)

    def forward(self, input: Tensor) -> Tensor:
        return F.linear(input, self.widen(self._dtype), self.bias)
