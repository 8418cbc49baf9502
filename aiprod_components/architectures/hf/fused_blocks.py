"""Provide the building blocks from which the fused transformer blocks of Wan, LTX-2 and H3 are made.

A fused block replaces one of diffusers' blocks, and keeps its layers under the same names. It still calls each linear layer as a module, so
LoRAs, FP8, INT8, GGUF and offloading work unchanged.
"""

from typing import Any

from jaxtyping import Float
from torch import Tensor, nn

from aiprod_components.kernels.tokens import Angles, Norm, add_and_normalize, add_gated, normalize, normalize_and_rotate


class FusedBlock(nn.Module):
    """The base of fused blocks: takes over the layers and parameters of the block that it replaces."""

    def __init__(self, block: nn.Module) -> None:
        super().__init__()
        for name, parameter in block.named_parameters(recurse=False):
            self.register_parameter(name, parameter)
        for name, layer in block.named_children():
            self.add_module(name, layer)
        self.train(block.training)


class Residual:
    """The residual stream within a block. Adding an update is deferred to the next norm, so that one kernel does both.

    Tokens that are modulated alike, with the same shift, scale and gate, form a group. `groups` has each token's
    group index. If `groups` is None, the groups are equally long runs of consecutive tokens.
    """

    def __init__(self, tokens: Tensor, groups: Tensor | None = None) -> None:
        self._tokens = tokens
        self._groups = groups
        self._deferred: tuple[Tensor, Tensor | None] | None = None  # the update and gate that are not added yet

    def add(self, update: Tensor, gate: Tensor | None = None) -> None:
        """Add `gate * update` to the stream. The sum is computed by the next call of `normalized` or `total`."""
        self.total()  # first add the previous update, if it is still deferred
        self._deferred = update, gate

    def normalized(self, norm: Norm) -> Tensor:
        """Return the normalized stream, after adding any deferred update in the same kernel."""
        if self._deferred is None:
            return normalize(self._tokens, norm, self._groups)
        self._tokens, normalized = add_and_normalize(self._tokens, *self._deferred, norm, self._groups)
        self._deferred = None
        return normalized

    def total(self) -> Tensor:
        """Return the stream with all updates added."""
        if self._deferred is not None:
            self._tokens = add_gated(self._tokens, *self._deferred, self._groups)
            self._deferred = None
        return self._tokens


def normalized_heads(x: Float[Tensor, "B N W"], norm: Any, angles: Angles | None, *, heads: int) -> Float[Tensor, "B N H D"]:
    """Apply an attention's RMS norm to its queries or keys, rotate them if there are angles, and divide them into heads."""
    if angles is None:
        x = normalize(x, Norm("rms", norm.eps, norm.weight))
    else:
        x = normalize_and_rotate(x, norm.weight, norm.eps, angles)
    return x.unflatten(2, (heads, -1))
