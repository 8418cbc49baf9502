"""Apply the active LoRAs to one layer through forward hooks, without changing its weight."""

from collections.abc import Iterator
from itertools import groupby
from typing import Any

import torch
import torch.nn.functional as F
from torch import Tensor, nn

from aiprod_components.lora.weight_changes import Bias, Change, LowRank

Scales = tuple[float, ...]  # one scale for each batch row, or a single one for all


class LayerHooks:
    """Adds the effect of the LoRAs in `active` to a layer's output, as PEFT does.

    A `Change` is what one LoRA does to this layer, such as a low-rank update or an added bias.

    With `saves_bandwidth`, low-rank changes of a linear layer use less memory bandwidth, but round differently. If the input has
    many tokens, the changes are merged into a temporary copy of the weight. Otherwise each change's
    up-projection accumulates directly into the layer's output.
    """

    def __init__(self, layer: nn.Module, *, saves_bandwidth: bool) -> None:
        self.active: list[tuple[Change, Scales]] = []
        self._saves_bandwidth = saves_bandwidth and isinstance(layer, nn.Linear)
        self._is_merged = False
        if self._saves_bandwidth:
            layer.register_forward_pre_hook(self._merge)
        layer.register_forward_hook(self._add, prepend=True)

    def _merge(self, layer: Any, inputs: tuple[Tensor, ...]) -> None:
        """Hide the weight behind a copy with the changes merged in, if that is cheaper than adding them to the output.

        The parameter is not replaced, since offloading tracks it by identity.
        """
        if not self.active or torch.compiler.is_compiling():  # compiled code would not see the shadowing attribute
            return
        weight: Tensor = layer.weight
        is_dense = type(layer) is nn.Linear and weight.itemsize > 1 and weight.is_contiguous()  # not quantized
        are_mergeable = all(isinstance(change, LowRank | Bias) and len(scales) == 1 for change, scales in self.active)
        tokens = inputs[0].numel() // layer.in_features
        # With too few tokens, the weight is larger than both the input and the output, so copying it does not pay.
        if not (is_dense and are_mergeable) or tokens < min(weight.shape):
            return
        merged = {"weight": weight, "bias": layer.bias}
        for change, (scale,) in self.active:
            if isinstance(change, LowRank):
                merged["weight"] = torch.addmm(merged["weight"], change.up, change.down, alpha=scale)
            elif isinstance(change, Bias):
                merged["bias"] = scale * change.bias + (0 if merged["bias"] is None else merged["bias"])
        vars(layer).update(merged)  # Python finds instance attributes before the module's parameters
        self._is_merged = True

    def unmerge(self, layer: nn.Module) -> None:
        """Remove the merged copy of the weight.

        The caller must also call this after an error. A hook with `always_call` could do that, but would make
        torch.compile compile each block separately.
        """
        if self._is_merged:
            del vars(layer)["weight"], vars(layer)["bias"]
            self._is_merged = False

    def _add(self, layer: nn.Module, given: tuple[Tensor, ...], made: Tensor) -> None:
        if self._is_merged:
            self.unmerge(layer)
            return
        for change, scales in self.active:
            for x, result, scale in _by_scale(given[0], made, scales):
                if self._saves_bandwidth and isinstance(change, LowRank) and result.is_contiguous():
                    narrow = F.linear(x, change.down) * scale
                    result.view(-1, result.shape[-1]).addmm_(narrow.reshape(-1, narrow.shape[-1]), change.up.T)
                else:
                    result.add_(change.apply(layer, x, result) * scale)


def _by_scale(x: Tensor, made: Tensor, scales: Scales) -> Iterator[tuple[Tensor, Tensor, float]]:
    """Yield a layer's input and result for each run of rows with one scale other than 0."""
    if len(scales) == 1:
        yield x, made, scales[0]
        return
    length = len(made) // len(scales)  # layers of noise levels have rows and tokens in one dimension
    start = 0
    for scale, rows in groupby(scales):
        end = start + length * len(list(rows))
        if scale:
            yield x[start:end], made[start:end], scale
        start = end
