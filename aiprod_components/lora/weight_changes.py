"""Define the ways in which a LoRA can change one layer: low rank, Kronecker product, and others.

The classes have these methods:

- `to_device` returns a copy of the change that is ready to run on the layer's device.
- `apply` takes the layer's input `x` and its `output`, and returns the tensor to add to that output.
- `delta`, which most classes have, returns the tensor to add to the layer's weight.

`apply` does not read the layer's weight. So the weight may be quantized or offloaded, and removing a change leaves no
trace. In shapes, `i` is the number of the layer's inputs, `o` the number of its outputs, and `r` the LoRA's rank.
"""

from collections.abc import Callable
from dataclasses import dataclass
from typing import Any

import torch
import torch.nn.functional as F
from einops import einsum, rearrange
from jaxtyping import Float
from torch import Tensor, nn

from aiprod_components.kernels.convolution import conv3d
from aiprod_components.kernels.quantized import QuantizedLinear

MoveTensor = Callable[[Tensor], Tensor]  # moves a tensor to the device and dtype in which a layer computes


@dataclass(frozen=True)
class LowRank:
    """The classic LoRA, up @ down (Hu et al. 2021).

    For a linear layer, `down` is r x i, and `up` is o x r. For a convolution, `down` also has the kernel's dimensions,
    and `up` has a 1 for each of them. In the annotations, `*rest` is i with these dimensions, and `*ones` is the 1s.
    """

    down: Float[Tensor, "r *rest"]
    up: Float[Tensor, "o r *ones"]
    strength: float  # alpha / rank

    @property
    def shape(self) -> tuple[int, ...]:
        """Shape of the weight that the factors change."""
        return (len(self.up), *self.down.shape[1:])

    def to_device(self, layer: nn.Module, move: MoveTensor) -> "LowRank":
        # The strength is multiplied into `up` once, so that `apply` need not multiply by it.
        return LowRank(move(self.down), move(self.up if self.strength == 1 else self.up.float() * self.strength), 1.0)

    def delta(self) -> Float[Tensor, "o *rest"]:
        up = self.up.float().flatten(start_dim=1)
        down = self.down.float()
        return ((self.strength * up) @ down.flatten(start_dim=1)).unflatten(1, down.shape[1:])

    def apply(self, layer: nn.Module, x: Tensor, output: Tensor | None = None) -> Tensor:
        projected_down = _forward_with_weight(layer, x, self.down)
        # Give `up` as many dimensions as `down` has. That number selects `F.linear`, `F.conv2d` or `conv3d`.
        up = self.up.reshape(*self.up.shape[:2], *[1] * (self.down.ndim - 2))
        change = PRODUCTS[up.ndim](projected_down, up)
        return change if self.strength == 1 else change * self.strength


@dataclass(frozen=True)
class Kronecker:
    """The Kronecker product of two matrices (LoKr, Yeh et al. 2023). The product has o = a * c rows and i = b * d columns."""

    first: Float[Tensor, "a b"]
    second: Float[Tensor, "c d"]

    def to_device(self, layer: nn.Module, move: MoveTensor) -> "Kronecker":
        return Kronecker(move(self.first), move(self.second))

    def delta(self) -> Float[Tensor, "o i"]:
        return torch.kron(self.first.float().contiguous(), self.second.float().contiguous())

    def apply(self, layer: nn.Module, x: Tensor, output: Tensor) -> Tensor:
        inner = F.linear(rearrange(x, "... (b d) -> ... b d", b=self.first.shape[1]), self.second)
        return rearrange(einsum(self.first, inner, "a b, ... b c -> ... a c"), "... a c -> ... (a c)")


@dataclass(frozen=True)
class Difference:
    """A whole tensor that is added to a weight."""

    weight: Tensor

    def to_device(self, layer: nn.Module, move: MoveTensor) -> "Difference":
        return Difference(move(self.weight))

    def delta(self) -> Tensor:
        return self.weight.float()

    def apply(self, layer: nn.Module, x: Tensor, output: Tensor) -> Tensor:
        return _forward_with_weight(layer, x, self.weight)


@dataclass(frozen=True)
class KroneckerRows:
    """Some rows of a Kronecker product, which need not be such a product themselves."""

    whole: Kronecker
    rows: slice | list[int]

    def to_device(self, layer: nn.Module, move: MoveTensor) -> "KroneckerRows":
        return KroneckerRows(self.whole.to_device(layer, move), self.rows)

    def delta(self) -> Float[Tensor, "o i"]:
        return self.whole.delta()[self.rows]

    def apply(self, layer: nn.Module, x: Tensor, output: Tensor) -> Tensor:
        return self.whole.apply(layer, x, output)[..., self.rows]


@dataclass(frozen=True)
class Bias:
    """A vector that is added to a bias."""

    bias: Float[Tensor, " o"]

    def to_device(self, layer: nn.Module, move: MoveTensor) -> "Bias":
        return Bias(move(self.bias))

    def apply(self, layer: nn.Module, x: Tensor, output: Tensor) -> Tensor:
        return self.bias.reshape(-1, *[1] * (0 if isinstance(layer, nn.Linear) else output.ndim - 2)).expand_as(output)


@dataclass(frozen=True)
class Decomposed:
    """Another change, after which each row of the weight, or each column, gets a length of its own (DoRA, Liu et al. 2024).

    `lengths` is outputs x 1 or 1 x inputs. After `to_device`, it holds the factors that lead to them.
    """

    inner: LowRank | Kronecker | KroneckerRows | Difference
    lengths: Float[Tensor, "o i"]

    def to_device(self, layer: nn.Module, move: MoveTensor) -> "Decomposed":
        weight = _dense_weight(layer)
        changed = weight + self.inner.delta().to(weight.device)
        gains = self.lengths.to(changed) / changed.norm(dim=int(self.lengths.shape[1] == 1), keepdim=True).clamp(min=1e-12)
        return Decomposed(self.inner.to_device(layer, move), gains.to(move(gains).device))  # in float32: they are near 1

    def apply(self, layer: nn.Module, x: Tensor, output: Tensor) -> Tensor:
        gains = self.lengths.flatten()
        if self.lengths.shape[1] > 1:
            scaled = (x * gains).to(x.dtype)
            return layer.forward(scaled) + self.inner.apply(layer, scaled, output) - output
        bias: Any = layer.bias
        product = output if bias is None else output - bias.to(output)
        return ((gains - 1) * product + gains * self.inner.apply(layer, x, output)).to(output.dtype)


Change = LowRank | Kronecker | KroneckerRows | Difference | Bias | Decomposed
PRODUCTS: dict[int, Callable[..., Tensor]] = {2: F.linear, 4: F.conv2d, 5: conv3d}  # by the dimensions of a weight


def _forward_with_weight(layer: Any, x: Tensor, weight: Tensor) -> Tensor:
    """Compute a linear layer or a convolution with another weight, and no bias."""
    return PRODUCTS[weight.ndim](x, weight, None, *(() if weight.ndim == 2 else (layer.stride, layer.padding, layer.dilation)))


def _dense_weight(layer: Any) -> Tensor:
    """Return the weight of a linear layer in float32, however it is stored."""
    if isinstance(layer, QuantizedLinear):
        return layer.dequantize(torch.float32)
    if hasattr(layer.weight, "quant_type"):
        from diffusers.quantizers.gguf.utils import dequantize_gguf_tensor

        return dequantize_gguf_tensor(layer.weight).float()
    weight = layer.weight.float()
    if hasattr(layer, "scale"):  # FP8's scale for each row; offloading leaves it on the GPU
        return weight * layer.scale.to(weight.device)
    return weight
