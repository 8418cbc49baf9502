"""What the fused blocks of Wan, LTX-2 and H3 are made of.

A fused block takes the place of one of diffusers', with its layers under their names. It calls each linear layer as a module, so LoRAs,
float8, int8, GGUF and offloading work as they do without it.
"""

from typing import Any

from jaxtyping import Float
from torch import Tensor, nn

from aiprod_components.kernels.tokens import Angles, Norm, add_and_normalize, add_gated, normalize, normalize_and_rotate


class FusedBlock(nn.Module):
    """Holds the layers and the parameters of another block."""

    def __init__(self, block: nn.Module) -> None:
        super().__init__()
        for name, parameter in block.named_parameters(recurse=False):
            self.register_parameter(name, parameter)
        for name, layer in block.named_children():
            self.add_module(name, layer)
        self.train(block.training)


class Residual:
    """The tokens on their way through a block. An update waits for the next norm, whose kernel adds it.

    `groups` numbers each token's group, where these are no equally long runs.
    """

    def __init__(self, tokens: Tensor, groups: Tensor | None = None) -> None:
        self._tokens = tokens
        self._groups = groups
        self._waiting: tuple[Tensor, Tensor | None] | None = None

    def add(self, update: Tensor, gate: Tensor | None = None) -> None:
        self.total()
        self._waiting = update, gate

    def normalized(self, norm: Norm) -> Tensor:
        if self._waiting is None:
            return normalize(self._tokens, norm, self._groups)
        self._tokens, normal = add_and_normalize(self._tokens, *self._waiting, norm, self._groups)
        self._waiting = None
        return normal

    def total(self) -> Tensor:
        if self._waiting is not None:
            self._tokens = add_gated(self._tokens, *self._waiting, self._groups)
            self._waiting = None
        return self._tokens


def normalized_heads(x: Float[Tensor, "B N W"], norm: Any, angles: Angles | None, *, heads: int) -> Float[Tensor, "B N H D"]:
    """Apply an attention's RMS norm to its queries or keys, rotate them if there are angles, and divide them into heads."""
    if angles is None:
        x = normalize(x, Norm("rms", norm.eps, norm.weight))
    else:
        x = normalize_and_rotate(x, norm.weight, norm.eps, angles)
    return x.unflatten(2, (heads, -1))
