"""Implement the fused operations of `tokens.py` and `float8.py` as Triton kernels.

Each Triton program computes one token, in FP32. Only a model's widths are compile-time constants, so a new video size
needs no recompilation.
"""
# Triton infers the types of a kernel's parameters, and by its convention compile-time constants are in capitals.
# pyright: reportMissingParameterType=false, reportUnknownParameterType=false, reportUntypedFunctionDecorator=false
# pyright: reportArgumentType=false, reportGeneralTypeIssues=false
# ruff: noqa: N803

from typing import Any

import torch
import triton  # pyright: ignore[reportMissingImports]  # optional
import triton.language as tl  # pyright: ignore[reportMissingImports]
from torch import Tensor

from aiprod_components.kernels.float8 import FP8_DTYPE, FP8_MAX, MIN_ROW_MAGNITUDE
from aiprod_components.kernels.tokens import Angles, Norm

VALUES_PER_WARP = 1024  # a wider token gets more warps, so that its values fit into registers


# Loads values as FP32. Positions where the mask `inside` is False read as 0.
@triton.jit
def load_float32(pointers, inside):
    return tl.load(pointers, mask=inside, other=0.0).to(tl.float32)


@triton.jit
def _group_of(token, groups, group_tokens):
    """Return the index of a token's group. The tokens of a group have one noise level, and share a gate, shift and scale.

    `groups` has each token's group index. If `groups` is None, every `group_tokens` consecutive tokens form a group.
    """
    return token // group_tokens if groups is None else tl.load(groups + token)


# The parameters of the next kernel:
#   total               output: x + gate * update
#   normalized          output: normalize(total) * weight * (1 + scale) + shift
#   gate, shift, scale  tables with one row for each group of tokens (see `_group_of`)
#   *_stride            the stride between the rows of a table, such as `gate_stride` for `gate`
#   *_tokens            the number of consecutive tokens that share a row of that table, if `groups` is None
#   KIND                the normalization: "layer", "rms" or "none"
#   WIDTH, BLOCK        the channels of a token, and that number rounded up to a power of 2
@triton.jit(do_not_specialize=["gate_tokens", "shift_tokens", "scale_tokens"])
def _add_and_normalize(
    x,
    update,
    total,
    normalized,
    weight,
    groups,
    gate,
    gate_stride,
    gate_tokens,
    shift,
    shift_stride,
    shift_tokens,
    scale,
    scale_stride,
    scale_tokens,
    epsilon,
    KIND: tl.constexpr,
    WIDTH: tl.constexpr,
    BLOCK: tl.constexpr,
):
    """Add a gated update to a token, then normalize and modulate the sum. Arguments that are None are skipped."""
    token = tl.program_id(0).to(tl.int64)
    channels = tl.arange(0, BLOCK)
    inside = channels < WIDTH
    at = token * WIDTH + channels
    values = load_float32(x + at, inside)
    if update is not None:
        added = load_float32(update + at, inside)
        if gate is not None:
            added *= load_float32(gate + _group_of(token, groups, gate_tokens) * gate_stride + channels, inside)
        values += added
        tl.store(total + at, values, mask=inside)
    if normalized is not None:
        if KIND == "layer":
            values = tl.where(inside, values - tl.sum(values) / WIDTH, 0.0)
        if KIND != "none":
            values *= tl.rsqrt(tl.sum(values * values) / WIDTH + epsilon)
        if weight is not None:
            values *= load_float32(weight + channels, inside)
        if scale is not None:
            values *= 1 + load_float32(scale + _group_of(token, groups, scale_tokens) * scale_stride + channels, inside)
        if shift is not None:
            values += load_float32(shift + _group_of(token, groups, shift_tokens) * shift_stride + channels, inside)
        tl.store(normalized + at, values, mask=inside)


@triton.jit(do_not_specialize=["positions"])
def _normalize_and_rotate(
    x,
    weight,
    cos,
    sin,
    out,
    positions,
    position_stride,
    head_stride,
    angle_stride,
    epsilon,
    INTERLEAVED: tl.constexpr,
    HEADS: tl.constexpr,
    HALF: tl.constexpr,
    HEADS_BLOCK: tl.constexpr,
    HALF_BLOCK: tl.constexpr,
):
    token = tl.program_id(0).to(tl.int64)
    heads = tl.arange(0, HEADS_BLOCK)[:, None]
    pairs = tl.arange(0, HALF_BLOCK)[None, :]
    inside = (heads < HEADS) & (pairs < HALF)
    x += token * HEADS * 2 * HALF
    out += token * HEADS * 2 * HALF
    if INTERLEAVED:  # whole heads are read and then split, since a GPU reads every second number slowly
        channels = tl.arange(0, 2 * HALF_BLOCK)[None, :]
        at = heads * 2 * HALF + channels
        in_head = (heads < HEADS) & (channels < 2 * HALF)
        values = load_float32(x + at, in_head)
        squares = tl.sum(values * values)
        a, b = tl.split(tl.reshape(values * load_float32(weight + at, in_head), (HEADS_BLOCK, HALF_BLOCK, 2)))
    else:
        at = heads * 2 * HALF + pairs
        in_head = inside
        a = load_float32(x + at, inside)
        b = load_float32(x + at + HALF, inside)
        squares = tl.sum(a * a + b * b)
        a *= load_float32(weight + at, inside)
        b *= load_float32(weight + at + HALF, inside)
    factor = tl.rsqrt(squares / (HEADS * 2 * HALF) + epsilon)
    angle = token % positions * position_stride + heads * head_stride + pairs * angle_stride
    c = load_float32(cos + angle, inside) * factor
    s = load_float32(sin + angle, inside) * factor
    if INTERLEAVED:
        turned = tl.join(a * c - b * s, a * s + b * c)
        tl.store(out + at, tl.reshape(turned, (HEADS_BLOCK, 2 * HALF_BLOCK)), mask=in_head)
    else:
        tl.store(out + at, a * c - b * s, mask=in_head)
        tl.store(out + at + HALF, a * s + b * c, mask=in_head)


@triton.jit(do_not_specialize=["positions"])
def _normalize_heads_and_rotate(
    x,
    weight,
    cos,
    sin,
    out,
    positions,
    epsilon,
    HEADS: tl.constexpr,
    HEAD: tl.constexpr,
    HALF: tl.constexpr,
    HEADS_BLOCK: tl.constexpr,
    HALF_BLOCK: tl.constexpr,
    REST_BLOCK: tl.constexpr,
):
    token = tl.program_id(0).to(tl.int64)
    heads = tl.arange(0, HEADS_BLOCK)[:, None]
    pairs = tl.arange(0, HALF_BLOCK)[None, :]
    others = 2 * HALF + tl.arange(0, REST_BLOCK)[None, :]
    turns = (heads < HEADS) & (pairs < HALF)
    stays = (heads < HEADS) & (others < HEAD)
    head = (token * HEADS + heads) * HEAD
    a = load_float32(x + head + pairs, turns)
    b = load_float32(x + head + HALF + pairs, turns)
    rest = load_float32(x + head + others, stays)
    squares = tl.sum(a * a + b * b, axis=1) + tl.sum(rest * rest, axis=1)
    factor = tl.rsqrt(squares / HEAD + epsilon)[:, None]
    a *= factor * load_float32(weight + pairs, pairs < HALF)
    b *= factor * load_float32(weight + HALF + pairs, pairs < HALF)
    angle = token % positions * HALF + pairs
    c = load_float32(cos + angle, pairs < HALF)
    s = load_float32(sin + angle, pairs < HALF)
    tl.store(out + head + pairs, a * c - b * s, mask=turns)
    tl.store(out + head + HALF + pairs, a * s + b * c, mask=turns)
    tl.store(out + head + others, rest * factor * load_float32(weight + others, others < HEAD), mask=stays)


@triton.jit
def _swiglu(x, out, WIDTH: tl.constexpr, BLOCK: tl.constexpr):
    token = tl.program_id(0).to(tl.int64)
    for first in range(0, WIDTH, BLOCK):
        channels = first + tl.arange(0, BLOCK)
        inside = channels < WIDTH
        values = load_float32(x + 2 * token * WIDTH + channels, inside)
        gates = load_float32(x + (2 * token + 1) * WIDTH + channels, inside)
        tl.store(out + token * WIDTH + channels, values * gates * tl.sigmoid(gates), mask=inside)


@triton.jit
def _gate_heads(x, logits, out, HEADS: tl.constexpr, HEAD: tl.constexpr, HEADS_BLOCK: tl.constexpr, HEAD_BLOCK: tl.constexpr):
    token = tl.program_id(0).to(tl.int64)
    heads = tl.arange(0, HEADS_BLOCK)[:, None]
    channels = tl.arange(0, HEAD_BLOCK)[None, :]
    inside = (heads < HEADS) & (channels < HEAD)
    at = (token * HEADS + heads) * HEAD + channels
    gates = 2 * tl.sigmoid(load_float32(logits + token * HEADS + heads, heads < HEADS))
    tl.store(out + at, load_float32(x + at, inside) * gates, mask=inside)


@triton.jit
def _narrow(x, out, scales, minimum, largest, WIDTH: tl.constexpr, BLOCK: tl.constexpr):
    token = tl.program_id(0).to(tl.int64)
    channels = tl.arange(0, BLOCK)
    inside = channels < WIDTH
    values = load_float32(x + token * WIDTH + channels, inside)
    scale = tl.maximum(tl.max(tl.abs(values)), minimum) / largest
    tl.store(out + token * WIDTH + channels, values / scale, mask=inside)
    tl.store(scales + token, scale)


def normalize(x: Tensor, norm: Norm, groups: Tensor | None = None) -> Tensor:
    return add_and_normalize(x, None, None, norm, groups)[1]


def add_gated(x: Tensor, update: Tensor, gate: Tensor | None, groups: Tensor | None = None) -> Tensor:
    return add_and_normalize(x, update, gate, None, groups)[0]


def add_and_normalize(
    x: Tensor,
    update: Tensor | None,
    gate: Tensor | None,
    norm: Norm | None,
    groups: Tensor | None = None,
    *,
    dtype: torch.dtype | None = None,
) -> tuple[Any, Any]:
    batch, tokens, width = x.shape
    total = None if update is None else x.new_empty(x.shape)
    normalized = None if norm is None else x.new_empty(x.shape, dtype=dtype)
    norm = norm or Norm("none")
    of_batch = None if groups is None else groups.expand(batch, -1).contiguous()
    block = triton.next_power_of_2(width)
    _launch(
        _add_and_normalize,
        (x.contiguous(), _dense(update), total, normalized, _dense(norm.weight), of_batch),
        (*group_arguments(gate, x), *group_arguments(norm.shift, x), *group_arguments(norm.scale, x)),
        (norm.epsilon, norm.kind, width, block),
        tokens=batch * tokens,
        numbers=block,
    )
    return total, normalized


def normalize_and_rotate(x: Tensor, weight: Tensor, epsilon: float, angles: Angles) -> Tensor:
    batch, tokens, width = x.shape
    half = angles.cos.shape[-1]
    heads = width // (2 * half)
    cos, sin = (each.flatten(0, 1).expand(-1, heads, -1) for each in (angles.cos, angles.sin))
    assert cos.stride() == sin.stride(), "both are made in the same way"
    out = x.new_empty(x.shape)
    heads_block = triton.next_power_of_2(heads)
    half_block = triton.next_power_of_2(half)
    _launch(
        _normalize_and_rotate,
        (x.contiguous(), weight.contiguous(), cos, sin, out),
        (len(cos), *cos.stride(), epsilon),
        (angles.is_interleaved, heads, half, heads_block, half_block),
        tokens=batch * tokens,
        numbers=4 * heads_block * half_block,
    )
    return out


def normalize_heads_and_rotate(x: Tensor, weight: Tensor, epsilon: float, cos: Tensor, sin: Tensor) -> Tensor:
    batch, tokens, heads, head = x.shape
    half = cos.shape[-1]
    out = x.new_empty(x.shape)
    heads_block = triton.next_power_of_2(heads)
    half_block = triton.next_power_of_2(half)
    rest_block = triton.next_power_of_2(max(head - 2 * half, 1))
    _launch(
        _normalize_heads_and_rotate,
        (x.contiguous(), weight.contiguous(), cos.contiguous(), sin.contiguous(), out),
        (tokens, epsilon, heads, head, half, heads_block, half_block, rest_block),
        tokens=batch * tokens,
        numbers=heads_block * (2 * half_block + rest_block),
    )
    return out


def swiglu(x: Tensor) -> Tensor:
    batch, tokens, both = x.shape
    out = x.new_empty((batch, tokens, both // 2))
    _launch(_swiglu, (x.contiguous(), out), (both // 2, VALUES_PER_WARP), tokens=batch * tokens, numbers=VALUES_PER_WARP)
    return out


def gate_heads(x: Tensor, logits: Tensor) -> Tensor:
    batch, tokens, heads, head = x.shape
    out = x.new_empty(x.shape)
    heads_block = triton.next_power_of_2(heads)
    head_block = triton.next_power_of_2(head)
    _launch(
        _gate_heads,
        (x.contiguous(), logits.contiguous(), out),
        (heads, head, heads_block, head_block),
        tokens=batch * tokens,
        numbers=heads_block * head_block,
    )
    return out


def narrow(x: Tensor) -> tuple[Tensor, Tensor]:
    tokens, width = x.shape
    out = x.new_empty(x.shape, dtype=FP8_DTYPE)
    scales = x.new_empty((tokens, 1), dtype=torch.float32)
    block = triton.next_power_of_2(width)
    _launch(_narrow, (x.contiguous(), out, scales), (MIN_ROW_MAGNITUDE, FP8_MAX, width, block), tokens=tokens, numbers=block)
    return out, scales


def _dense(x: Tensor | None) -> Tensor | None:
    return None if x is None else x.contiguous()


def group_arguments(by_group: Tensor | None, x: Tensor) -> tuple[Tensor | None, int, int]:
    """Return the groups of the whole batch as rows, the stride from one to the next, and the number of tokens in each."""
    if by_group is None:
        return None, 0, 1
    rows = by_group.expand(len(x), -1, -1).flatten(0, 1)
    rows = rows if rows.stride(1) == 1 else rows.contiguous()
    return rows, rows.stride(0), x.shape[1] // by_group.shape[1]


def _launch(kernel: Any, *arguments: tuple[Any, ...], tokens: int, numbers: int) -> None:
    """Start a program for each token, with enough warps to hold so many numbers."""
    warps = min(max(triton.next_power_of_2(numbers) // VALUES_PER_WARP, 4), 16)
    kernel[(tokens,)](*(each for some in arguments for each in some), num_warps=warps)
