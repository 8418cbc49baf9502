"""Implement the fused operations of a transformer block in Triton. `blocks.py` defines them in plain PyTorch.

Each instance of a kernel (a Triton "program") computes one token, in FP32.
Only a model's widths are compile-time constants, so a new video size needs no recompilation.
"""
# Triton infers the types of a kernel's parameters, and by its convention compile-time constants are in capitals.
# pyright: reportMissingParameterType=false, reportUnknownParameterType=false, reportUntypedFunctionDecorator=false
# pyright: reportArgumentType=false, reportGeneralTypeIssues=false
# ruff: noqa: N803

from typing import Any

import torch
import triton  # pyright: ignore[reportMissingImports]  # optional
import triton.language as tl  # pyright: ignore[reportMissingImports]
from einops import rearrange
from torch import Tensor

from aiprod_components.kernels.tokens import Norm
from aiprod_components.kernels.triton_tokens import add_and_normalize, group_arguments, load_float32

LAYER_EPSILON = 1e-5  # the default of `F.layer_norm`
RMS_EPSILON = torch.finfo(torch.float32).eps


# `x` is the block's input. `h` is the hidden state before the block's last layer, and `update` is that layer's output.
# `weight` is the skip connection's weight minus 1, because the residual connections have already added `x` to `h` once.
# `gate` has one row for each group of `gate_tokens` consecutive tokens; its rows are `gate_stride` values apart.
# `WIDTH` is the number of channels of a token, and `BLOCK` is `WIDTH` rounded up to a power of 2.
@triton.jit(do_not_specialize=["gate_tokens"])
def _block_output(x, h, update, out, gate, gate_stride, gate_tokens, weight, WIDTH: tl.constexpr, BLOCK: tl.constexpr):
    """Compute the output of a transformer block: `h + gate * update + weight * x`."""
    token = tl.program_id(0).to(tl.int64)
    channels = tl.arange(0, BLOCK)
    inside = channels < WIDTH  # masks the excess channels of BLOCK
    at = token * WIDTH + channels  # the offsets of this token's values
    added = load_float32(update + at, inside) * load_float32(gate + token // gate_tokens * gate_stride + channels, inside)
    tl.store(out + at, load_float32(h + at, inside) + added + weight * load_float32(x + at, inside), mask=inside)


# `x` holds either one tensor, or queries and keys together; `PARTS` is then 1 or 2. Each part has `HEADS` heads.
# `weights` has one row of RMSNorm weights for each part.
# Tokens are `token_stride` values apart in `x`. `HALF` is half a head's width: RoPE pairs channel i with channel i + HALF.
# `HEADS_BLOCK` is `PARTS * HEADS` and `HALF_BLOCK` is `HALF`, each rounded up to a power of 2.
@triton.jit
def _normed_heads(
    x,
    weights,
    cos,
    sin,
    out,
    token_stride,
    epsilon,
    PARTS: tl.constexpr,
    HEADS: tl.constexpr,
    HALF: tl.constexpr,
    HEADS_BLOCK: tl.constexpr,
    HALF_BLOCK: tl.constexpr,
):
    """Apply RMSNorm to each attention head of a token, then RoPE if `cos` and `sin` are given."""
    token = tl.program_id(0).to(tl.int64)
    heads = tl.arange(0, HEADS_BLOCK)[:, None]
    pairs = tl.arange(0, HALF_BLOCK)[None, :]
    inside = (heads < PARTS * HEADS) & (pairs < HALF)
    at = heads * 2 * HALF + pairs
    a = load_float32(x + token * token_stride + at, inside)
    b = load_float32(x + token * token_stride + at + HALF, inside)
    factor = tl.rsqrt(tl.sum(a * a + b * b, axis=1) / (2 * HALF) + epsilon)[:, None]
    own = weights + heads // HEADS * 2 * HALF + pairs
    a *= factor * load_float32(own, inside)
    b *= factor * load_float32(own + HALF, inside)
    if cos is not None:
        c = load_float32(cos + token * HALF + pairs, pairs < HALF)
        s = load_float32(sin + token * HALF + pairs, pairs < HALF)
        turned = a * c - b * s
        b = a * s + b * c
        a = turned
    out += token * PARTS * HEADS * 2 * HALF
    tl.store(out + at, a, mask=inside)
    tl.store(out + at + HALF, b, mask=inside)


def modulated(x: Tensor, shift: Tensor, scale: Tensor, dtype: torch.dtype | None = None) -> Tensor:
    return added_and_modulated(x, None, None, shift, scale, dtype)[1]


def added_and_normed(
    x: Tensor, gate: Tensor, update: Tensor, weight: Tensor, bias: Tensor, dtype: torch.dtype | None = None
) -> tuple[Any, Tensor]:
    return add_and_normalize(x, update, gate, Norm("layer", LAYER_EPSILON, weight, bias[None, None]), dtype=dtype)


def added_and_modulated(
    x: Tensor, gate: Tensor | None, update: Tensor | None, shift: Tensor, scale: Tensor, dtype: torch.dtype | None = None
) -> tuple[Any, Tensor]:
    return add_and_normalize(x, update, gate, Norm("layer", LAYER_EPSILON, None, shift, scale), dtype=dtype)


def ended(x: Tensor, h: Tensor, gate: Tensor, update: Tensor, skip: float) -> Tensor:
    batch, tokens, width = x.shape
    out = x.new_empty(x.shape)
    tensors = x.contiguous(), h.contiguous(), update.contiguous(), out
    kernel: Any = _block_output
    kernel[(batch * tokens,)](*tensors, *group_arguments(gate, x), skip - 1.0, width, triton.next_power_of_2(width))
    return out


def normed_heads(x: Tensor, weight: Tensor) -> Tensor:
    return _launch_heads(rearrange(x, "b n h d -> (b n) 1 h d"), weight, None, None).view(x.shape)


def rotated(x: Tensor, weights: Tensor, rotation: tuple[Tensor, Tensor]) -> Tensor:
    """Keep the heads of a token together in memory, so that joining them after attention copies nothing."""
    batch = x.shape[1]
    cos, sin = (each.expand(batch, -1, -1, -1).contiguous() for each in rotation)
    out = _launch_heads(rearrange(x, "p b h n d -> (b n) p h d"), weights, cos, sin)
    return rearrange(out, "(b n) p h d -> p b h n d", b=batch)


def _launch_heads(x: Tensor, weights: Tensor, cos: Tensor | None, sin: Tensor | None) -> Tensor:
    tokens, parts, heads, width = x.shape
    x = x if x[0].is_contiguous() else x.contiguous()
    out = x.new_empty(x.shape)
    sizes = parts, heads, width // 2, triton.next_power_of_2(parts * heads), triton.next_power_of_2(width // 2)
    kernel: Any = _normed_heads
    kernel[(tokens,)](x, weights.contiguous(), cos, sin, out, x.stride(0), RMS_EPSILON, *sizes)
    return out
