"""Compute Video Sparse Attention (VSA, https://arxiv.org/abs/2505.13389), which groups video tokens into 4 x 4 x 4 tiles.

The queries, keys and values are averaged over each tile. The result is the sum of two attentions:

- Exact: a tile's queries attend only to some key tiles, those whose mean key scores highest against the mean query.
- Coarse: the mean queries attend to the mean keys of all tiles. A learned gate weights this result for each token.

The attention heads are independent of each other, so each rank can compute some of the heads.
"""

import math
from functools import lru_cache
from typing import Any, NamedTuple

import torch
import torch.nn.functional as F
from jaxtyping import Float, Int
from torch import Tensor

from aiprod_components.kernels.block_attention import KEY_BLOCK, Heads, attend_blocks
from aiprod_components.kernels.graphs import outside_graphs
from aiprod_components.kernels.tiles import add_coarse, gather_tiles

Means = Float[Tensor, "B H _ D"]  # the mean of each tile: batch x heads x tiles x head width

TILE_SIDE = 4  # a tile's side in tokens, in time, height and width; a tile is one attention block


class Tiles(NamedTuple):
    """The indices that reorder N tokens into M tiles, and back.

    Each tile has 64 positions, called "slots", and P counts all slots. A tile at the video's edge leaves some empty.
    """

    slots: Int[Tensor, " N"]  # for each token, the index of its slot
    members: Int[Tensor, " P"]  # for each slot, the index of its token; 0 if the slot is empty
    sizes: Int[Tensor, " M"]  # for each tile, its number of tokens


class TiledAttention:
    """VSA for one transformer. `sparsity` is the fraction of key tiles that a query tile skips.

    Tokens that precede the video's in the sequence, such as text and audio, stay dense: they attend to all tokens,
    and all tokens attend to them.
    """

    def __init__(self, sparsity: float) -> None:
        self._sparsity = sparsity
        self._tiles: Tiles | None = None
        self._prefix_lengths: tuple[int, ...] = ()

    def begin(self, grid: tuple[int, ...], device: torch.device, *, prefix_lengths: tuple[int, ...] = ()) -> None:
        """Compute the tiles for the next forward pass. `grid` is the video's size in tokens: (frames, height, width).

        `prefix_lengths` counts the tokens that precede the video's, by kind. For 20 text tokens and then 50 audio tokens, it is (20, 50).
        """
        self._tiles = Tiles(*(each.to(device) for each in _lay_tiles(grid, prefix_lengths)))
        self._prefix_lengths = prefix_lengths

    def project(self, attn: Any, tokens: Float[Tensor, "B N W"]) -> tuple[Heads, ...]:
        """Compute each token's gate, which weights the coarse attention. The caller passes it to `attend`, after q, k and v.

        `attn` is diffusers' attention layer, which holds the gate's weights. W is the width of a token.
        """
        return (attn.to_gate_compress(tokens).unflatten(2, (attn.heads, -1)),)

    @torch.compiler.disable  # compiled code would use the PyTorch fallbacks instead of the Triton kernels
    @outside_graphs  # each pass has its own tiles
    def attend(self, attn: Any, q: Heads, k: Heads, v: Heads, gate: Heads) -> Heads:
        assert self._tiles is not None, "each pass is begun"
        slots, members, sizes = self._tiles
        dense = self._attend_densely(q, k, v)
        (q, k, v), means = zip(*(gather_tiles(x, members, sizes) for x in (q, k, v)), strict=True)
        exact = attend_blocks(q, k, v, self._choose(*means[:2]), sizes, KEY_BLOCK)
        if dense is not None:
            exact.index_copy_(1, slots[: dense.shape[1]], dense)
        q, k, v = (each.to(gate.dtype) for each in means)  # which frees the tiles: 3 GB in Wan 14B at 720p
        return add_coarse(exact, F.scaled_dot_product_attention(q, k, v), gate, slots)

    def _attend_densely(self, q: Heads, k: Heads, v: Heads) -> Heads | None:
        """Return the result of the tokens before the video's, if there are any."""
        if not (count := sum(self._prefix_lengths)):
            return None
        q, k, v = (each.transpose(1, 2) for each in (q[:, :count], k, v))
        return F.scaled_dot_product_attention(q, k, v).transpose(1, 2)

    def _choose(self, queries: Means, keys: Means) -> Int[Tensor, "B H _ _"]:
        dense = sum(math.ceil(length / KEY_BLOCK) for length in self._prefix_lengths)
        chosen = choose_blocks(queries, keys[:, :, dense:], count=math.ceil((1 - self._sparsity) * (keys.shape[2] - dense)))
        if not dense:
            return chosen
        always = torch.arange(dense, device=chosen.device).expand(*chosen.shape[:3], -1)
        return torch.cat([always, chosen + dense], dim=3)


def choose_blocks(queries: Means, keys: Means, *, count: int) -> Int[Tensor, "B H _ _"]:
    return (queries @ keys.mT).topk(max(count, 1), sorted=False).indices


@lru_cache(maxsize=8)
def _lay_tiles(grid: tuple[int, ...], prefix_lengths: tuple[int, ...]) -> Tiles:
    """Each run of other tokens begins a new tile. The tokens of a tile that is not full take the first places of its block."""
    runs: list[Tensor] = []
    first = 0
    for length in prefix_lengths:
        runs.append(torch.arange(first, first + length, device="cpu"))
        first += math.ceil(length / KEY_BLOCK) * KEY_BLOCK
    slots = torch.cat([*runs, first + _slots_of_video(grid)])
    sizes = (slots // KEY_BLOCK).bincount()
    members = slots.new_zeros(KEY_BLOCK * len(sizes)).index_copy_(0, slots, torch.arange(len(slots), device="cpu"))
    return Tiles(slots, members, sizes)


def _slots_of_video(grid: tuple[int, ...]) -> Int[Tensor, " N"]:
    """Tiles at the far edges are smaller."""
    tile = within = torch.zeros((), dtype=torch.long, device="cpu")
    for length in grid:
        at = torch.arange(length, device="cpu")
        extent = (length - at // TILE_SIDE * TILE_SIDE).clamp(max=TILE_SIDE)
        tile = tile[..., None] * math.ceil(length / TILE_SIDE) + at // TILE_SIDE
        within = within[..., None] * extent + at % TILE_SIDE
    return (tile * KEY_BLOCK + within).flatten()
