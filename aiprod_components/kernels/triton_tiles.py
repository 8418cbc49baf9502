"""Implement `tiles.py` in Triton: reorder tokens into the tiles of Video Sparse Attention, and restore their order afterwards.

A tile is a small box of neighbouring video tokens. In "tile order", each tile takes `KEY_BLOCK` consecutive slots, of
which some may be empty. One Triton program handles a slice of the channels of one tile or one token, and computes in FP32.
"""
# Triton infers the types of a kernel's parameters, and by its convention compile-time constants are in capitals.
# pyright: reportMissingParameterType=false, reportUnknownParameterType=false, reportUntypedFunctionDecorator=false
# ruff: noqa: N803

from typing import Any

import torch
import triton  # pyright: ignore[reportMissingImports]  # optional
import triton.language as tl  # pyright: ignore[reportMissingImports]
from torch import Tensor

from aiprod_components.kernels.block_attention import KEY_BLOCK

TILE_CHANNELS = 128  # channels that one program of `_gather_tiles` computes
TOKEN_CHANNELS = 1024  # channels that one program of `_add_coarse` computes


# `x` has the tokens, of `width` channels each. `row_stride` and `token_stride` are its strides between batch rows and
# between tokens. There are `count` tiles. `token_indices` has the token index for each slot, and `sizes` the number of used
# slots in each tile. The outputs are `tiles` (the tokens in tile order) and `means` (the mean of each tile).
@triton.jit(do_not_specialize=["count"])
def _gather_tiles(
    x, row_stride, token_stride, token_indices, sizes, tiles, means, count, width, KEY_BLOCK: tl.constexpr, CHANNELS: tl.constexpr
):
    """Copy a tile's tokens into its slots, and store their mean."""
    program = tl.program_id(0).to(tl.int64)  # indexes (batch row, tile)
    tile = program % count
    channels = tl.program_id(1) * CHANNELS + tl.arange(0, CHANNELS)
    inside = channels < width
    slot = tl.arange(0, KEY_BLOCK)
    size = tl.load(sizes + tile)
    tokens = tl.load(token_indices + tile * KEY_BLOCK + slot)
    offsets = program // count * row_stride + tokens[:, None] * token_stride + channels[None, :]
    values = tl.load(x + offsets, mask=(slot < size)[:, None] & inside[None, :], other=0.0)
    tl.store(tiles + (program * KEY_BLOCK + slot[:, None]) * width + channels[None, :], values, mask=inside[None, :])
    tl.store(means + program * width + channels, tl.sum(values.to(tl.float32), axis=0) / size.to(tl.float32), mask=inside)


# `exact` is the result of attention between tokens, in tile order. `coarse` is the result of attention between the
# tiles' means. `gate` weights the coarse result for each token and channel; `row_stride` and `token_stride` are its strides.
# `tokens` is the number of tokens in a batch row, and `slots` has each token's position in tile order.
@triton.jit(do_not_specialize=["tokens", "count"])
def _add_coarse(
    exact, coarse, gate, row_stride, token_stride, slots, out, tokens, count, width, KEY_BLOCK: tl.constexpr, CHANNELS: tl.constexpr
):
    """Store `exact[token] + coarse[the token's tile] * gate[token]` in `out`, in the tokens' original order."""
    program = tl.program_id(0).to(tl.int64)  # indexes (batch row, token)
    row = program // tokens
    token = program % tokens
    channels = tl.program_id(1) * CHANNELS + tl.arange(0, CHANNELS)
    inside = channels < width
    slot = row * count * KEY_BLOCK + tl.load(slots + token)
    token_result = tl.load(exact + slot * width + channels, mask=inside).to(tl.float32)
    tile_result = tl.load(coarse + slot // KEY_BLOCK * width + channels, mask=inside).to(tl.float32)
    gates = tl.load(gate + row * row_stride + token * token_stride + channels, mask=inside).to(tl.float32)
    tl.store(out + program * width + channels, token_result + tile_result * gates, mask=inside)


def gather_tiles(x: Tensor, token_indices: Tensor, sizes: Tensor) -> tuple[Tensor, Tensor]:
    rows, _, heads, head = x.shape
    width = heads * head
    tiles = x.new_empty((rows, len(token_indices), heads, head))
    means = x.new_empty((rows, len(sizes), heads, head), dtype=torch.float32)
    launch: Any = _gather_tiles[(rows * len(sizes), triton.cdiv(width, TILE_CHANNELS))]
    launch(*_with_steps(x), token_indices.contiguous(), sizes.contiguous(), tiles, means, len(sizes), width, KEY_BLOCK, TILE_CHANNELS)
    return tiles, means.transpose(1, 2)


def add_coarse(exact: Tensor, coarse: Tensor, gate: Tensor, slots: Tensor) -> Tensor:
    rows, tokens, heads, head = gate.shape
    width = heads * head
    out = exact.new_empty(gate.shape)
    launch: Any = _add_coarse[(rows * tokens, triton.cdiv(width, TOKEN_CHANNELS))]
    launch(
        *(exact.contiguous(), coarse.transpose(1, 2).contiguous(), *_with_steps(gate), slots.contiguous(), out),
        *(tokens, coarse.shape[2], width, KEY_BLOCK, TOKEN_CHANNELS),
    )
    return out


def _with_steps(x: Tensor) -> tuple[Tensor, int, int]:
    """Return `x` with its heads flattened, its batch stride and its token stride.

    Tokens that ranks have exchanged are not contiguous. Passing the strides saves copying them.
    """
    x = x.flatten(2)
    x = x if x.stride(2) == 1 else x.contiguous()
    return x, x.stride(0), x.stride(1)
