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


# The next two functions build the trials. `noise(*shape)` returns a random tensor. The tensors have 3 heads, and the
# indices advance in steps of 5, which shuffles the tokens.
# Despite its name, `tokens` is the batch size here. The check of large inputs (`large_kernels.py`) recomputes only a few slices
# of the dimension with this size. Only a batch row can be recomputed alone, since a tile mixes several tokens.
def _gathering_trial(noise: DrawRandom, tokens: int) -> tuple[Any, ...]:
    x = noise(tokens, sum(TRIAL_SIZES), 3, HEAD_WIDTH)
    members = 5 * torch.arange(KEY_BLOCK * len(TRIAL_SIZES), device=x.device) % x.shape[1]
    return x, members, torch.tensor(TRIAL_SIZES, device=x.device)


def _add_coarse_trial(noise: DrawRandom, tokens: int) -> tuple[Any, ...]:
    exact = noise(tokens, KEY_BLOCK * len(TRIAL_SIZES), 3, HEAD_WIDTH)
    slots = 5 * torch.arange(sum(TRIAL_SIZES), device=exact.device) % exact.shape[1]
    coarse = noise(tokens, 3, len(TRIAL_SIZES), HEAD_WIDTH)
    gate = noise(tokens, len(slots), 3, HEAD_WIDTH)
    return exact, coarse, gate, slots


@fused("triton_tiles", _gathering_trial)
def gather_tiles(x: Heads, members: Int[Tensor, " P"], sizes: Int[Tensor, " M"]) -> tuple[Tiled, TileMeans]:
    """Return the tokens in tile order, and each tile's mean in FP32.

    `members` gives the token index for each slot. `sizes` gives each tile's number of tokens. These tokens fill the
    tile's first slots, and its other slots get zeros.
    """
    is_empty = torch.arange(KEY_BLOCK, device=x.device) >= sizes[:, None]
    tiles = x.index_select(1, members).unflatten(1, (-1, KEY_BLOCK)).masked_fill_(is_empty[:, :, None, None], 0)
    return tiles.flatten(1, 2), tiles.sum(dim=2, dtype=torch.float32).transpose(1, 2) / sizes[:, None]


@fused("triton_tiles", _add_coarse_trial)
def add_coarse(exact: Tiled, coarse: TileMeans, gate: Heads, slots: Int[Tensor, " N"]) -> Heads:
    """Return `exact + gate * coarse` for each token, in the tokens' original order.

    `slots` gives each token's slot. A token takes `exact` from that slot, and `coarse` from the tile that contains the slot.
    """
    return exact.index_select(1, slots).addcmul_(coarse.transpose(1, 2).index_select(1, slots // KEY_BLOCK), gate)
