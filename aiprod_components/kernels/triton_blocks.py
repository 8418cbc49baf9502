"""Triton's kernels for `blocks`. One program computes one token, in float32.

Only a model's widths are compiled in, so a new size of video compiles nothing.
"""
# Triton gives the parameters their types, and its constants capitals.
# pyright: reportMissingParameterType=false, reportUnknownParameterType=false, reportUntypedFunctionDecorator=false
# pyright: reportArgumentType=false, reportGeneralTypeIssues=false
# ruff: noqa: N803

from typing import Any

import torch
import triton  # pyright: ignore[reportMissingImports]  # optional
import triton.language as tl  # pyright: ignore[reportMissingImports]
from einops import rearrange
from torch import Tensor

LAYER_EPSILON = 1e-5
RMS_EPSILON = torch.finfo(torch.float32).eps


@triton.jit
def _load(pointers, inside):
    return tl.load(pointers, mask=inside, other=0.0).to(tl.float32)


@triton.jit(do_not_specialize=["gate_tokens", "shift_tokens", "scale_tokens"])
def _added_and_normed(
    x,
    update,
    total,
    normal,
    gate,
    gate_step,
    gate_tokens,
    shift,
    shift_step,
    shift_tokens,
    scale,
    scale_step,
    scale_tokens,
    scale_offset,
    epsilon,
    WIDTH: tl.constexpr,
    BLOCK: tl.constexpr,
):
    token = tl.program_id(0).to(tl.int64)
    channels = tl.arange(0, BLOCK)
    inside = channels < WIDTH
    at = token * WIDTH + channels
    values = _load(x + at, inside)
    if update is not None:
        added = _load(update + at, inside)
        if gate is not None:
            added *= _load(gate + token // gate_tokens * gate_step + channels, inside)
        values += added
        tl.store(total + at, values, mask=inside)
    values = tl.where(inside, values - tl.sum(values) / WIDTH, 0.0)
    values *= tl.rsqrt(tl.sum(values * values) / WIDTH + epsilon)
    values *= scale_offset + _load(scale + token // scale_tokens * scale_step + channels, inside)
    values += _load(shift + token // shift_tokens * shift_step + channels, inside)
    tl.store(normal + at, values, mask=inside)


@triton.jit(do_not_specialize=["gate_tokens"])
def _ended(x, h, update, out, gate, gate_step, gate_tokens, weight, WIDTH: tl.constexpr, BLOCK: tl.constexpr):
    token = tl.program_id(0).to(tl.int64)
    channels = tl.arange(0, BLOCK)
    inside = channels < WIDTH
    at = token * WIDTH + channels
    added = _load(update + at, inside) * _load(gate + token // gate_tokens * gate_step + channels, inside)
    tl.store(out + at, _load(h + at, inside) + added + weight * _load(x + at, inside), mask=inside)


@triton.jit
def _normed_heads(
    x,
    weights,
    cos,
    sin,
    out,
    token_step,
    epsilon,
    PARTS: tl.constexpr,
    HEADS: tl.constexpr,
    HALF: tl.constexpr,
    HEADS_BLOCK: tl.constexpr,
    HALF_BLOCK: tl.constexpr,
):
    token = tl.program_id(0).to(tl.int64)
    heads = tl.arange(0, HEADS_BLOCK)[:, None]
    pairs = tl.arange(0, HALF_BLOCK)[None, :]
    inside = (heads < PARTS * HEADS) & (pairs < HALF)
    at = heads * 2 * HALF + pairs
    a = _load(x + token * token_step + at, inside)
    b = _load(x + token * token_step + at + HALF, inside)
    factor = tl.rsqrt(tl.sum(a * a + b * b, axis=1) / (2 * HALF) + epsilon)[:, None]
    own = weights + heads // HEADS * 2 * HALF + pairs
    a *= factor * _load(own, inside)
    b *= factor * _load(own + HALF, inside)
    if cos is not None:
        c = _load(cos + token * HALF + pairs, pairs < HALF)
        s = _load(sin + token * HALF + pairs, pairs < HALF)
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
    return added_and_modulated(x, gate, update, bias[None, None], weight[None, None], dtype, scale_offset=0.0)


def added_and_modulated(
    x: Tensor,
    gate: Tensor | None,
    update: Tensor | None,
    shift: Tensor,
    scale: Tensor,
    dtype: torch.dtype | None = None,
    *,
    scale_offset: float = 1.0,
) -> tuple[Any, Tensor]:
    total = None if update is None else x.new_empty(x.shape)
    normal = x.new_empty(x.shape, dtype=dtype)
    update = None if update is None else update.contiguous()
    groups = (*_groups(gate, x), *_groups(shift, x), *_groups(scale, x))
    _launch(_added_and_normed, x, update, total, normal, *groups, scale_offset, LAYER_EPSILON)
    return total, normal


def ended(x: Tensor, h: Tensor, gate: Tensor, update: Tensor, skip: float) -> Tensor:
    out = x.new_empty(x.shape)
    _launch(_ended, x, h.contiguous(), update.contiguous(), out, *_groups(gate, x), skip - 1.0)
    return out


def normed_heads(x: Tensor, weight: Tensor) -> Tensor:
    return _launch_heads(rearrange(x, "b n h d -> (b n) 1 h d"), weight, None, None).view(x.shape)


def rotated(x: Tensor, weights: Tensor, rotation: tuple[Tensor, Tensor]) -> Tensor:
    """Keep the heads of a token together in memory, so that joining them after attention copies nothing."""
    batch = x.shape[1]
    cos, sin = (each.expand(batch, -1, -1, -1).contiguous() for each in rotation)
    out = _launch_heads(rearrange(x, "p b h n d -> (b n) p h d"), weights, cos, sin)
    return rearrange(out, "(b n) p h d -> p b h n d", b=batch)


def _groups(by_group: Tensor | None, x: Tensor) -> tuple[Tensor | None, int, int]:
    """Return the groups of the whole batch as rows, the step from one to the next, and the number of tokens in each."""
    if by_group is None:
        return None, 0, 1
    rows = by_group.expand(len(x), -1, -1).flatten(0, 1)
    rows = rows if rows.stride(1) == 1 else rows.contiguous()
    return rows, rows.stride(0), x.shape[1] // by_group.shape[1]


def _launch(kernel: Any, x: Tensor, *arguments: Any) -> None:
    batch, tokens, width = x.shape
    kernel[(batch * tokens,)](x.contiguous(), *arguments, width, triton.next_power_of_2(width))


def _launch_heads(x: Tensor, weights: Tensor, cos: Tensor | None, sin: Tensor | None) -> Tensor:
    tokens, parts, heads, width = x.shape
    x = x if x[0].is_contiguous() else x.contiguous()
    out = x.new_empty(x.shape)
    sizes = parts, heads, width // 2, triton.next_power_of_2(parts * heads), triton.next_power_of_2(width // 2)
    kernel: Any = _normed_heads
    kernel[(tokens,)](x, weights.contiguous(), cos, sin, out, x.stride(0), RMS_EPSILON, *sizes)
    return out
