"""Decode the video latents of the model MiniMax-H3 in spatial tiles, and blend the tiles.

Diffusers decodes one tile at a time, so a fast GPU waits for the CPU to launch kernels. This module cuts and blends
the same tiles as diffusers, but decodes them in batches, which can be spread over all ranks.
"""

import copy
import math
from collections.abc import Callable, Sequence
from itertools import accumulate, product
from typing import Any, NamedTuple

import torch
from jaxtyping import Float
from torch import Tensor

# Enough tiles that even a B200 GPU does not wait for kernel launches. A 1344x768 video has this many tiles in a row.
TILES_PER_BATCH = 7

Clip = Float[Tensor, "1 C T H W"]
DecodeTiles = Callable[[Float[Tensor, "N C T h w"]], Sequence[Clip]]  # decodes a batch of latent tiles to pixels


class Axis(NamedTuple):
    """The tiles along the height or the width of a frame. All values are in pixels."""

    size: int  # the length of every tile
    overlaps: list[int]  # by how much each tile overlaps the next

    @property
    def starts(self) -> list[int]:
        return list(accumulate((self.size - overlap for overlap in self.overlaps), initial=0))


def lay_out_tiles(vae: Any, *, height: int, width: int) -> tuple[Axis, Axis]:
    """Return the rows and the columns of tiles for frames of this size."""
    unit = vae.spatial_compression_ratio
    return (
        _lay_out_axis(height, size=vae.tile_sample_min_height, min_overlap=vae.tile_sample_min_overlap_height, unit=unit),
        _lay_out_axis(width, size=vae.tile_sample_min_width, min_overlap=vae.tile_sample_min_overlap_width, unit=unit),
    )


def _lay_out_axis(length: int, *, size: int, min_overlap: int, unit: int) -> Axis:
    """Cover `length` pixels with the fewest tiles of `size`. `unit` is the pixels per latent.

    The tiles usually cover more than needed. That excess is spread over the overlaps in whole latents: each overlap
    grows by the same number of latents, and the first overlaps get one more each until nothing remains.
    """
    if length <= size:
        return Axis(length, [])
    seams = math.ceil((length - size) / (size - min_overlap))  # the number of overlaps: one less than the number of tiles
    covered = size + seams * (size - min_overlap)
    extra_latents, remainder = divmod((covered - length) // unit, seams)
    return Axis(size, [min_overlap + unit * (extra_latents + (seam < remainder)) for seam in range(seams)])


def decode_in_batches(vae: Any, tiles: Float[Tensor, "N C T h w"], *, at_once: int) -> list[Clip]:
    """Decode tiles in the fewest batches of about equal size."""
    untiled = copy.copy(vae)  # the same weights
    untiled.disable_tiling()
    batches = tiles.tensor_split(math.ceil(len(tiles) / at_once)) if len(tiles) else ()
    return [tile for batch in batches for tile in untiled.decode(batch, return_dict=False)[0].split(1)]


def decode_clip(vae: Any, latents: Clip, decode_tiles: DecodeTiles) -> Clip:
    unit = vae.spatial_compression_ratio
    rows, columns = lay_out_tiles(vae, height=unit * latents.shape[3], width=unit * latents.shape[4])
    windows = ([slice(start // unit, (start + axis.size) // unit) for start in axis.starts] for axis in (rows, columns))
    tiles = decode_tiles(torch.cat([latents[..., down, across] for down, across in product(*windows)]))
    return _join(tiles, rows, columns)


def _join(tiles: Sequence[Clip], rows: Axis, columns: Axis) -> Clip:
    """Fade each tile in from the one above it, and then from the one to its left. It covers the ends of both."""
    tops, lefts = rows.starts, columns.starts
    clip = tiles[0].new_empty(*tiles[0].shape[:3], tops[-1] + rows.size, lefts[-1] + columns.size)
    for number, tile in enumerate(tiles):
        row, column = divmod(number, len(lefts))
        region = clip[..., tops[row] : tops[row] + rows.size, lefts[column] : lefts[column] + columns.size].copy_(tile)
        if row:
            fade_in(region, tiles[number - len(lefts)], length=rows.overlaps[row - 1], dim=3)
        if column:
            fade_in(region, tiles[number - 1], length=columns.overlaps[column - 1], dim=4)
    return clip


def fade_in(later: Clip, earlier: Clip, *, length: int, dim: int) -> None:
    """Blend the end of one piece into the beginning of the next, in place."""
    weights = torch.arange(length, device=later.device, dtype=later.dtype).view(length, *[1] * (later.ndim - 1 - dim)) / length
    beginning = later.narrow(dim, 0, length)
    beginning.copy_(earlier.narrow(dim, -length, length) * (1 - weights) + beginning * weights)  # `lerp` rounds differently
