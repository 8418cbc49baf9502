"""Run large videos through LTX-2's VAE in overlapping tiles, and blend them.

Diffusers' own tiling is not used, for two reasons. Its temporal tiling (`use_framewise_decoding`) delays every frame
after the first tile by one frame, and loses the last frame. And its last tiles can be narrower than the padding that
the decoder of LTX-2.0 adds.
"""

import math
from collections.abc import Callable, Iterable, Iterator, Sequence
from dataclasses import dataclass, replace
from functools import partial
from itertools import pairwise
from typing import Any

import torch
from einops import rearrange
from jaxtyping import Float, Shaped
from torch import Tensor

from aiprod_components.devices.vae_memory import MemoryBudget
from aiprod_components.media.frames import PIXELS_PER_COPY, split_frames, write_normalized
from aiprod_components.models.tile_choice import FRAME_BYTES, WORKSPACE_FACTOR, Footprint, Size, choose_size, find_cuts

Span = tuple[int, int]  # a tile's start and end along one axis
RunTiles = Callable[[list[Tensor]], Iterable[Tensor]]  # runs all spatial tiles of one range of frames through a network


@dataclass(frozen=True)
class TileSize:
    """The size of a tile and the minimum overlap of two tiles, in latent frames and latent pixels."""

    frames: int
    side: int  # the height, and by default the width
    overlap_frames: int  # the overlap in time
    overlap_side: int  # the overlap in height and in width
    width: int | None = None  # None: the same as `side`


@dataclass(frozen=True)
class Scale:
    """How many positions of a tensor correspond to one latent: `frames` in time, and `side` in height and in width."""

    frames: int
    side: int


LATENT_SCALE = Scale(1, 1)  # for a tensor of latents
# For a tensor of pixels. A latent covers 8 frames of 32 x 32 pixels, except that the first latent frame covers one frame.
PIXEL_SCALE = Scale(8, 32)
CHANNELS = {LATENT_SCALE: 128, PIXEL_SCALE: 3}
# The tile for tiled videos, unless the size is fitted to a memory budget. It covers 65 frames of 768 x 768 pixels.
FIXED_TILE = TileSize(frames=9, side=24, overlap_frames=4, overlap_side=4)
UNTILED = TileSize(frames=10**6, side=10**6, overlap_frames=0, overlap_side=0)  # a tile that covers any video: no tiling
# Without a memory budget, `tiling: auto` tiles only videos with more latents than this. The factors are the latent
# frames, height and width of a video of 121 frames, 704 pixels high and 1280 wide.
MAX_UNTILED_LATENTS = 16 * 22 * 40
MAX_PADDED_ELEMENTS = 2**31  # max elements of a padded tensor: LTX-2.0 pads by reflection, which CUDA indexes with 32 bits
# How many activation values the encoder or the decoder holds at its peak, for each pixel of a tile's area: 100 for
# the first latent frame, plus 345 for each further latent frame.
FOOTPRINT = Footprint(100, 345)


def decode_tiled(
    decode: RunTiles, latents: Float[Tensor, "B C T H W"], *, tiling: str, budget: MemoryBudget | None = None, ranks: int = 1
) -> Iterator[Float[Tensor, "B 3 t h w"]]:
    """Decode latents, and yield the frames. A large video is yielded a few frames at a time.

    `tiling` is auto, always or never. `ranks` is the number of GPUs among which `decode` divides the tiles.
    """
    size = fit_tile(latents, LATENT_SCALE, tiling=tiling, budget=budget, ranks=ranks)
    return run_tiled(decode, latents, size=size, given=LATENT_SCALE, made=PIXEL_SCALE)


def decode_each(vae: Any, tiles: Sequence[Tensor]) -> Iterator[Tensor]:
    # Contiguous, as other ranks get them: kernels choose their order of summation by the order in memory.
    return (vae.decode(tile.contiguous(), None, return_dict=False)[0] for tile in tiles)


def encode_tiled(
    vae: Any,
    frames: Shaped[Tensor, "1 3 T H W"],
    *,
    tiling: str,
    budget: MemoryBudget | None = None,
    watch: Callable[[], None] = lambda: None,
) -> Float[Tensor, "1 C t h w"]:
    """Encode values from -1 to 1 on the VAE's device, or bytes in RAM.

    Of bytes, the device holds only the frames of the current tiles. `watch` is called before they are sent.
    """

    def load(part: Tensor) -> Tensor:
        if part.is_floating_point():
            return part
        watch()
        pixels = rearrange(part, "1 c t h w -> t h w c")
        wide = torch.empty(pixels.shape, dtype=vae.dtype, device=vae.device)
        write_normalized(split_frames(pixels, pixels=PIXELS_PER_COPY), into=wide)
        return rearrange(wide, "t h w c -> 1 c t h w")

    def encode(tile: Tensor) -> Tensor:
        return vae.encode(tile).latent_dist.mode()

    # Bytes get the tiles that their values would get, and so the same latents.
    as_values = torch.empty((), dtype=vae.dtype).expand(frames.shape)
    size = fit_tile(as_values, PIXEL_SCALE, tiling=tiling, budget=budget)
    latents = run_tiled(partial(map, encode), frames, size=size, given=PIXEL_SCALE, made=LATENT_SCALE, load=load)
    return torch.cat(list(latents), dim=2)


def fit_tile(x: Tensor, unit: Scale, *, tiling: str, budget: MemoryBudget | None, ranks: int = 1) -> TileSize:
    """Choose the tiles for a video: with `auto` the largest that fit the memory budget, and without a budget fixed ones."""
    frames, *sides = whole = count_latents(x, unit)
    if budget is None or tiling != "auto":
        return choose_tile(tiling, math.prod(whole))

    def need(tile: Size) -> float:
        return math.inf if _count_padded(tile) >= MAX_PADDED_ELEMENTS else _count_bytes(tile, x, unit)

    cuts = [find_cuts(frames, small=FIXED_TILE.frames, overlap=FIXED_TILE.overlap_frames)]
    cuts += [find_cuts(side, small=FIXED_TILE.side, overlap=FIXED_TILE.overlap_side) for side in sides]
    frames, height, width = choose_size(cuts, need, budget, may_stay_untiled=math.prod(whole) <= MAX_UNTILED_LATENTS, ranks=ranks)
    return replace(FIXED_TILE, frames=frames, side=height, width=width)


def working_bytes(latents: Size, unit: Scale, *, dtype: torch.dtype, tiling: str, budget: MemoryBudget | None, ranks: int = 1) -> float:
    """Estimate the memory for a video with so many latents, in the tiles that it gets. `unit` is that of the VAE's input."""
    frames, height, width = latents
    shape = (1, CHANNELS[unit], (frames - 1) * unit.frames + 1, height * unit.side, width * unit.side)
    x = torch.empty((), dtype=dtype).expand(shape)
    size = fit_tile(x, unit, tiling=tiling, budget=budget, ranks=ranks)
    tile = (min(size.frames, frames), min(size.side, height), min(size.width or size.side, width))
    return WORKSPACE_FACTOR * _count_bytes(tile, x, unit)


def _count_bytes(tile: Size, x: Tensor, unit: Scale) -> float:
    _, height, width = count_latents(x, unit)
    pixels = tile[0] * PIXEL_SCALE.frames * height * width * PIXEL_SCALE.side**2
    return float(x.element_size() * FOOTPRINT.peak_values(tile, space=PIXEL_SCALE.side) + FRAME_BYTES * pixels + x.nbytes)


def _count_padded(tile: Size) -> int:
    """Count the numbers of the decoder's largest tensor, with its padding. It has 128 channels for each 4 x 4 pixels."""
    frames = (tile[0] - 1) * PIXEL_SCALE.frames + 1
    sides = [side * PIXEL_SCALE.side // 4 for side in tile[1:]]
    return 128 * math.prod(length + 2 for length in (frames, *sides))


def choose_tile(tiling: str, latents: int) -> TileSize:
    """Choose fixed tiles for a video with this many latents. `tiling` is auto, always or never."""
    return FIXED_TILE if tiling == "always" or (tiling == "auto" and latents > MAX_UNTILED_LATENTS) else UNTILED


def count_latents(x: Tensor, unit: Scale) -> tuple[int, int, int]:
    """Return latent frames, height and width."""
    return (x.shape[2] - 1) // unit.frames + 1, x.shape[3] // unit.side, x.shape[4] // unit.side


def run_tiled(
    network: RunTiles,
    x: Shaped[Tensor, "B C T H W"],
    *,
    size: TileSize,
    given: Scale,
    made: Scale,
    load: Callable[[Tensor], Tensor] = lambda part: part,
) -> Iterator[Float[Tensor, "B D t h w"]]:
    """Run a video through the network and yield a few frames at a time. `given` and `made` are the units of its input and output.

    `load` makes the network's input of some frames of `x`.
    """
    frames, height, width = count_latents(x, given)
    rows = spans(height, size=size.side, shared=size.overlap_side)
    columns = spans(width, size=size.width or size.side, shared=size.overlap_side)

    def plane(part: Tensor) -> Tensor:
        tiles = iter(network([tile for row in _cut(part, rows, given, dim=3) for tile in _cut(row, columns, given, dim=4)]))
        return _join([_join([next(tiles) for _ in columns], columns, made, dim=4) for _ in rows], rows, made, dim=3)

    moments = spans(frames, size=size.frames, shared=size.overlap_frames)
    carried: Tensor | None = None
    for (start, end), (following, _) in pairwise([*moments, (frames, frames)]):
        part = plane(load(x[:, :, start * given.frames : (end - 1) * given.frames + 1]))
        if carried is not None:
            # A tile's first latent is always decoded to a single frame. The tile before has that frame too.
            part = _blend(carried, part[:, :, 1:], dim=2)
        whole = part.shape[2] - max(end - 1 - following, 0) * made.frames
        yield part[:, :, :whole]
        carried = part[:, :, whole:]


def spans(length: int, *, size: int, shared: int) -> list[Span]:
    """Divide a length into as few spans of one size as possible that overlap by at least `shared`."""
    if length <= size:
        return [(0, length)]
    steps = math.ceil((length - size) / (size - shared))
    starts = [(length - size) * step // steps for step in range(steps + 1)]
    return [(start, start + size) for start in starts]


def _cut(x: Tensor, parts: Sequence[Span], unit: Scale, *, dim: int) -> list[Tensor]:
    return [x.narrow(dim, start * unit.side, (end - start) * unit.side) for start, end in parts]


def _join(tiles: Sequence[Tensor], parts: Sequence[Span], unit: Scale, *, dim: int) -> Tensor:
    """Join tiles along height or width."""
    joined = tiles[0]
    for tile, (_, end), (start, _) in zip(tiles[1:], parts, parts[1:], strict=False):
        shared = (end - start) * unit.side
        whole = joined.shape[dim] - shared
        joined = torch.cat([joined.narrow(dim, 0, whole), _blend(joined.narrow(dim, whole, shared), tile, dim=dim)], dim=dim)
    return joined


def _blend(before: Tensor, after: Tensor, *, dim: int) -> Tensor:
    """Return `after` with its beginning blended with `before`, which covers the same part."""
    shared = before.shape[dim]
    weights = torch.arange(1, shared + 1, device=after.device, dtype=torch.float32) / (shared + 1)
    along = {2: "n -> n 1 1", 3: "n -> n 1", 4: "n -> n"}[dim]
    mixed = torch.lerp(before.float(), after.narrow(dim, 0, shared).float(), rearrange(weights, along)).to(after.dtype)
    return torch.cat([mixed, after.narrow(dim, shared, after.shape[dim] - shared)], dim=dim)
