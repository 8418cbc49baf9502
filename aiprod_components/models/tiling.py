"""Run the VAE on large or long clips in tiles and chunks, so that memory does not grow with a clip's length.

A chunk is a span of time, and a tile is a rectangle of the frame. Chunking is exact: the VAE looks only back in time,
and each tile caches the frames that its next chunk needs (`History`). Tiling is not exact: a tile sees nothing beyond
its border. So neighbouring tiles overlap, and are blended with linear ramps.
"""

import math
from collections.abc import Callable, Iterator, Sequence
from dataclasses import dataclass
from functools import partial
from itertools import pairwise, product

import torch
from einops import rearrange
from jaxtyping import Float, Shaped
from torch import Tensor

from aiprod_components.devices.vae_memory import MemoryBudget
from aiprod_components.errors import ConfigError
from aiprod_components.models.aiprod_v2.video_vae import History, VideoVAE
from aiprod_components.models.tile_choice import WORKSPACE_FACTOR, Size

# The target size of one chunk of one tile, in latent positions (frames x height x width). This is about a million pixels.
# The miniature model's default video (33 x 128 x 128 pixels) is smaller, so it is decoded in one piece.
POSITIONS_AT_ONCE = 1024
SMALL_TILE = 32  # the side of a tile when memory is short, in latent positions; 512 pixels
OVERLAP = 4  # how far neighbouring tiles overlap, in latent positions
# A tile's memory is TILE_BYTES x its area in pixels x the channels of the VAE's first level, as counted on the meta device.
# Every tile caches that much between two chunks. The tile that is being computed needs the same amount once more.
TILE_BYTES = 25


@dataclass(frozen=True)
class Tiling:
    """Sizes of the pieces that a VAE works on. Raises ConfigError when they are impossible."""

    tile: int  # largest side of a tile, in latent positions
    overlap: int  # smallest overlap of neighbours, in latent positions
    chunk: int  # latent frames at a time

    def __post_init__(self) -> None:
        if self.chunk < 1:
            raise ConfigError(f"chunk must be at least 1 latent frame, got {self.chunk}")
        if not 0 <= 2 * self.overlap <= self.tile or self.tile < 1:
            raise ConfigError(f"overlap must be 0 to half of tile, got {self.overlap} of {self.tile}; make the tile larger")


def fit_tiling(height: int, width: int, *, largest: int = SMALL_TILE) -> Tiling:
    """Return the tiling for latents of this height and width.

    A tile's side is at most `largest`. A chunk has as many latent frames as fit into POSITIONS_AT_ONCE, and at least one.
    """
    tile = min(max(height, width, 2 * OVERLAP), largest)  # a tile must be at least twice as large as the overlap
    tile_area = min(height, tile) * min(width, tile)
    chunk_frames = max(POSITIONS_AT_ONCE // tile_area, 1)
    return Tiling(tile, OVERLAP, chunk_frames)


def choose_tiling(budget: MemoryBudget, vae: VideoVAE, height: int, width: int) -> Tiling:
    """Choose the largest tiles that fit the memory budget, or else small ones."""
    sides = range(max(height, width), SMALL_TILE, -1)
    fitting = (side for side in sides if _count_bytes(vae, height, width, side=side) <= budget.planned)
    return fit_tiling(height, width, largest=next(fitting, SMALL_TILE))


def working_bytes(budget: MemoryBudget, vae: VideoVAE, size: Size) -> float:
    """Estimate the memory for a video of this latent `size`, in the tiles that it gets."""
    frames, height, width = size
    tiling = choose_tiling(budget, vae, height, width)
    return min(tiling.chunk, frames) * _count_bytes(vae, height, width, side=tiling.tile)


def _count_bytes(vae: VideoVAE, height: int, width: int, *, side: int) -> float:
    """Return the bytes for one latent frame at a time, in tiles of at most this side."""
    _, space = vae.config.compression
    position = WORKSPACE_FACTOR * TILE_BYTES * vae.config.widths[0] * space**2
    rows, columns = (tiles_along(length, tile=side, overlap=OVERLAP) for length in (height, width))
    return position * rows[0].stop * columns[0].stop * (len(rows) * len(columns) + 1)


def count_chunks(frames: int, *, tiling: Tiling) -> int:
    return math.ceil(frames / tiling.chunk)


def tiles_along(length: int, *, tile: int, overlap: int) -> tuple[slice, ...]:
    """Cover `length` with as few tiles as possible, all of one size, which overlap by at least `overlap`."""
    count = max(math.ceil((length - overlap) / (tile - overlap)), 1)
    size = min(math.ceil((length + (count - 1) * overlap) / count), length)
    starts = [round(i * (length - size) / max(count - 1, 1)) for i in range(count)]
    return tuple(slice(start, start + size) for start in starts)


def trapezoid(length: int, *, rise: int, fall: int) -> Float[Tensor, "L"]:
    """Ones with linear ramps over the first `rise` and the last `fall` values. Two ramps that overlap add up to one."""
    place = torch.arange(length) + 0.5
    up = (place / rise).clamp(max=1) if rise else torch.ones(length)
    down = ((length - place) / fall).clamp(max=1) if fall else torch.ones(length)
    return torch.minimum(up, down)


def blend_weights(tiles: Sequence[slice], *, scale: int) -> tuple[Float[Tensor, "L"], ...]:
    """Return the blending weights of each tile, enlarged by `scale`. At every place the weights of all tiles add up to one."""
    spans = [_scaled(tile, scale) for tile in tiles]
    shared = [0, *(before.stop - after.start for before, after in pairwise(spans)), 0]
    raw = [trapezoid(span.stop - span.start, rise=shared[i], fall=shared[i + 1]) for i, span in enumerate(spans)]
    total = torch.zeros(spans[-1].stop)
    for span, weights in zip(spans, raw, strict=True):
        total[span] += weights
    return tuple(weights / total[span] for span, weights in zip(spans, raw, strict=True))


def decode_stream(
    vae: VideoVAE, latents: Float[Tensor, "B C T H W"], *, tiling: Tiling, last: int | None = None
) -> Iterator[Float[Tensor, "B 3 t h w"]]:
    """Decode normalized latents to frames in [0, 1], one chunk at a time: all of its frames, or only its `last` frames."""
    _, space = vae.config.compression
    mosaic = _TiledStream(partial(vae.decode, last=last), (latents.shape[3], latents.shape[4]), tiling=tiling, source=1, target=space)
    for chunk in latents.split(tiling.chunk, dim=2):
        yield mosaic.next(chunk)


def decode_last(vae: VideoVAE, latents: Float[Tensor, "B C T H W"], *, count: int, tiling: Tiling) -> Float[Tensor, "B 3 t h w"]:
    """Return the last `count` frames of a clip. The decoder looks back, so it needs the latents before them too."""
    chunks = decode_stream(vae, latents, tiling=tiling, last=count)
    frames = next(chunks)
    for chunk in chunks:
        frames = torch.cat([frames, chunk], dim=2)[:, :, -count:]
    return frames


def encode_stream(
    vae: VideoVAE, frames: Shaped[Tensor, "B 3 T H W"], *, tiling: Tiling, load: Callable[[Tensor], Tensor] = lambda chunk: chunk
) -> Iterator[Float[Tensor, "B C t h w"]]:
    """Encode 4k + 1 frames in [0, 1], with sides that are multiples of 16, to normalized latents, one chunk at a time.

    For frames in another form or place, `load` converts each chunk and brings it to the VAE's device.
    """
    time, space = vae.config.compression
    mosaic = _TiledStream(vae.encode, (frames.shape[3] // space, frames.shape[4] // space), tiling=tiling, source=space, target=1)
    for end in range(tiling.chunk, math.ceil(frames.shape[2] / time) + tiling.chunk, tiling.chunk):
        # The first latent frame stands for a single frame, which shifts the start of every later chunk.
        start = time * (end - tiling.chunk - 1) + 1
        stop = time * (end - 1) + 1
        yield mosaic.next(load(frames[:, :, max(start, 0) : stop]))


class _TiledStream:
    """Runs each tile of a clip through `network` as a stream of its own, and blends the results.

    A latent position is `source` wide in the network's input and `target` wide in its output.
    """

    def __init__(
        self, network: Callable[[Tensor, History], Tensor], size: tuple[int, int], *, tiling: Tiling, source: int, target: int
    ) -> None:
        self._network = network
        self._source = source
        self._target = target
        self._whole = (target * size[0], target * size[1])
        rows, columns = (
            tuple(zip(tiles, blend_weights(tiles, scale=target), strict=True))
            for tiles in (tiles_along(length, tile=tiling.tile, overlap=tiling.overlap) for length in size)
        )
        self._tiles = [(row, column, History()) for row, column in product(rows, columns)]

    def next(self, x: Tensor) -> Tensor:
        whole = x.new_empty(0)
        for (rows, row_weights), (columns, column_weights), past in self._tiles:
            part = self._network(x[:, :, :, _scaled(rows, self._source), _scaled(columns, self._source)], past)
            if not whole.numel():
                whole = part.new_zeros((*part.shape[:3], *self._whole))
            weights = (rearrange(row_weights, "h -> h 1") * column_weights).to(part.device)
            whole[:, :, :, _scaled(rows, self._target), _scaled(columns, self._target)] += part * weights
        return whole


def _scaled(part: slice, scale: int) -> slice:
    return slice(part.start * scale, part.stop * scale)
