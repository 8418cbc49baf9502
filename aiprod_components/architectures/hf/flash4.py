"""Compute the attention of selected layers with FlashAttention 4, from the package `flash-attn-4`.

The usual ways to enable it do not fit: diffusers offers it only as code downloaded from the hub, and PyTorch can enable it
only for a whole process. So the selected layers still call `scaled_dot_product_attention`, and this module intercepts those calls.
"""

from collections.abc import Callable, Mapping, Sequence
from importlib import import_module
from typing import Any

import torch
import torch.nn.functional as F
from torch import Tensor, nn
from torch.overrides import TorchFunctionMode

MODULE = "flash_attn.cute"  # the module that the package installs


def use_flash4(layer: nn.Module) -> None:
    """Wrap a layer's `forward`, so that its attention runs in FlashAttention 4."""
    forward = layer.forward

    def with_flash4(*args: Any, **kwargs: Any) -> Any:
        with _Flash4():
            return forward(*args, **kwargs)

    layer.forward = with_flash4


# `torch.compile` must not trace this call: FlashAttention 4 compiles its kernels itself.
@torch.compiler.disable()  # pyright: ignore[reportUntypedFunctionDecorator]
def attend_flash4(q: Tensor, k: Tensor, v: Tensor, *, scale: float | None = None) -> Tensor:
    """Compute attention for tensors of the shape (batch, tokens, heads, width). Raises ImportError if the package is missing."""
    output = import_module(MODULE).flash_attn_func(q, k, v, softmax_scale=scale)
    return output[0] if isinstance(output, tuple) else output


class _Flash4(TorchFunctionMode):
    """A context that redirects `scaled_dot_product_attention` to `_attend`, and leaves other torch functions alone."""

    def __torch_function__(
        self, func: Callable[..., Any], types: Any, args: Sequence[Any] = (), kwargs: Mapping[str, Any] | None = None
    ) -> Any:
        target = _attend if func is F.scaled_dot_product_attention else func
        return target(*args, **(kwargs or {}))


def _attend(
    query: Tensor, key: Tensor, value: Tensor, attn_mask: Tensor | None = None, dropout_p: float = 0.0, is_causal: bool = False, **more: Any
) -> Tensor:
    """Replace one call of PyTorch's attention. Calls with a mask, dropout, causality or gradients are left to PyTorch."""
    if attn_mask is not None or dropout_p or is_causal or torch.is_grad_enabled():
        return F.scaled_dot_product_attention(query, key, value, attn_mask, dropout_p, is_causal, **more)
    # PyTorch has the heads before the tokens, and FlashAttention has the tokens first.
    q, k, v = (each.transpose(1, 2).contiguous() for each in (query, key, value))
    return attend_flash4(q, k, v, scale=more.get("scale")).transpose(1, 2)
