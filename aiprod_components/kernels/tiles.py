"""Reorder tokens into the tiles of Video Sparse Attention (VSA) for `block_attention`, and restore the order of its result.

A tile is a small box of neighbouring video tokens, and is one block of the block-sparse attention. Every tile has
`KEY_BLOCK` places for tokens, called "slots". A tile at the video's edge has fewer tokens, so some of its slots are empty.

VSA adds two results: the "exact" attention between tokens, and the "coarse" attention between the tiles' means.
Each kernel here passes over the tokens once.
"""

from typing import Any

import torch
from jaxtyping import Float, Int
from torch import Tensor

from aiprod_components.kernels.block_attention import HEAD_WIDTH, KEY_BLOCK, Heads
from aiprod_components.kernels.fused import DrawRandom, fused

Tiled = Float[Tensor, "B P H D"]  # tokens in tile order: batch x slots of all tiles x heads x head width
TileMeans = Float[Tensor, "B H M D"]  # batch x heads x tiles x head width

# Before a Triton kernel is used, it is checked on small random arguments, called a "trial" (see `fused.py`).
TRIAL_SIZES = (KEY_BLOCK, 4, 9)  # a trial here has three tiles, with these numbers of tokens


# The next two functions build the trials. `randn(*shape)` returns a random tensor. The tensors have 3 heads, and the
# indices advance in steps of 5, which shuffles the tokens.
# The size that the caller chooses is the batch size, because the check of large inputs (`large_kernels.py`) recomputes a few
# slices of that dimension alone. Tokens cannot be recomputed alone, since a tile mixes several of them.
def _gathering_trial(randn: DrawRandom, batch_size: int) -> tuple[Any, ...]:
    x = randn(batch_size, sum(TRIAL_SIZES), 3, HEAD_WIDTH)
    token_indices = 5 * torch.arange(KEY_BLOCK * len(TRIAL_SIZES), device=x.device) % x.shape[1]
    return x, token_indices, torch.tensor(TRIAL_SIZES, device=x.device)


def _add_coarse_trial(randn: DrawRandom, batch_size: int) -> tuple[Any, ...]:
    exact = randn(batch_size, KEY_BLOCK * len(TRIAL_SIZES), 3, HEAD_WIDTH)
    slots = 5 * torch.arange(sum(TRIAL_SIZES), device=exact.device) % exact.shape[1]
    coarse = randn(batch_size, 3, len(TRIAL_SIZES), HEAD_WIDTH)
    gate = randn(batch_size, len(slots), 3, HEAD_WIDTH)
    return exact, coarse, gate, slots


@fused("triton_tiles", _gathering_trial)
def gather_tiles(x: Heads, token_indices: Int[Tensor, " P"], sizes: Int[Tensor, " M"]) -> tuple[Tiled, TileMeans]:
    """Return the tokens in tile order, and each tile's mean in FP32.

    `token_indices` gives the token index for each slot. `sizes` gives each tile's number of tokens. These tokens fill the
    tile's first slots, and its other slots get zeros.
    """
    is_empty = torch.arange(KEY_BLOCK, device=x.device) >= sizes[:, None]
    tiles = x.index_select(1, token_indices).unflatten(1, (-1, KEY_BLOCK)).masked_fill_(is_empty[:, :, None, None], 0)
    return tiles.flatten(1, 2), tiles.sum(dim=2, dtype=torch.float32).transpose(1, 2) / sizes[:, None]


@fused("triton_tiles", _add_coarse_trial)
def add_coarse(exact: Tiled, coarse: TileMeans, gate: Heads, slots: Int[Tensor, " N"]) -> Heads:
    """Return `exact + gate * coarse` for each token, in the tokens' original order.

    `slots` gives each token's slot. A token takes `exact` from that slot, and `coarse` from the tile that contains the slot.
    """
    return exact.index_select(1, slots).addcmul_(coarse.transpose(1, 2).index_select(1, slots // KEY_BLOCK), gate)
