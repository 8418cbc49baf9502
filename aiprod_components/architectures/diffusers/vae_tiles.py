"""Choose the tiles in which diffusers' VAEs decode a video, and blend them."""

from collections.abc import Iterable, Sequence
from dataclasses import dataclass
from itertools import product
from typing import Any

from torch import Tensor

from aiprod_components.architectures.diffusers.wan_layers import WAN_VAE
from aiprod_components.models.tile_choice import FRAME_BYTES, Cut, Footprint, Size, choose_size, find_cuts
from aiprod_components.models.tiling import blend_weights, tiles_along
from aiprod_components.room import Room
from aiprod_components.values import VideoShape

MODEST_FRAME = 480 * 832  # pixels
MODEST = 81 * MODEST_FRAME

Window = tuple[slice, slice]  # rows and columns of latents


@dataclass(frozen=True)
class VAEKind:
    """What a decoder needs, and in pixels the side and the overlap of its smallest tiles, which are about diffusers' own."""

    footprint: Footprint
    small: int = 256
    overlap: int = 64


PICTURES = VAEKind(Footprint(770), small=1024, overlap=256)
# By class and by the pixels along a latent's side.
VAES = {
    (WAN_VAE, 8): VAEKind(Footprint(2900, 1250, at_once=2)),
    (WAN_VAE, 16): VAEKind(Footprint(2150, 1250, at_once=2)),
    ("AutoencoderKL", 8): PICTURES,
    ("AutoencoderKLFlux2", 8): PICTURES,
    ("AutoencoderKLQwenImage", 8): VAEKind(Footprint(1750)),
    ("AutoencoderKLHunyuanVideo", 8): VAEKind(Footprint(1500, 4600, at_once=5, pairs=4)),
    ("AutoencoderKLHunyuanVideo15", 16): VAEKind(Footprint(900, 3600)),
    ("AutoencoderKLLTXVideo", 32): VAEKind(Footprint(80, 400), small=512),
    ("AutoencoderKLCogVideoX", 8): VAEKind(Footprint(5200, 6000, at_once=4), small=288),
    ("AutoencoderKLMochi", 8): VAEKind(Footprint(4150, 5650)),
}


def space_of(vae: Any) -> int:
    """Return the pixels along a latent's side."""
    return getattr(vae, "spatial_compression_ratio", 8)


def kind_of(vae: Any) -> VAEKind | None:
    return VAES.get((type(vae).__name__, space_of(vae)))


def is_modest(vae: Any, video: VideoShape) -> bool:
    """Return whether a video is small enough for fixed tiling to leave it whole. A short one takes Wan as much memory as a long one."""
    has_large_frames = video.num_frames > 1 and video.height * video.width > MODEST_FRAME
    return video.pixels <= MODEST and not (has_large_frames and type(vae).__name__ == WAN_VAE)


class Mosaic:
    """The tiles of a frame, which are all of one size."""

    def __init__(self, rows: Sequence[slice], columns: Sequence[slice]) -> None:
        self.windows: list[Window] = list(product(rows, columns))
        self._rows = rows
        self._columns = columns
        self._weights: list[tuple[Tensor, ...]] = []

    def add(self, frames: Tensor | None, tiles: Iterable[Tensor], *, first: int) -> Tensor:
        """Blend decoded tiles, which begin with the number `first`, into some frames (None: into new ones)."""
        for number, tile in enumerate(tiles, start=first):
            if len(self.windows) == 1:
                return tile
            scale = tile.shape[-1] // self._columns[0].stop
            if not self._weights:
                ramps = ([ramp.to(tile.device) for ramp in blend_weights(axis, scale=scale)] for axis in (self._rows, self._columns))
                self._weights = list(product(*ramps))
            down, across = self._weights[number]
            if frames is None:
                frames = down.new_zeros(*tile.shape[:3], scale * self._rows[-1].stop, scale * self._columns[-1].stop)
            rows, columns = (slice(scale * each.start, scale * each.stop) for each in self.windows[number])
            frames[..., rows, columns].add_(tile * down.outer(across))
        assert frames is not None, "there is at least one tile"
        return frames


def choose_mosaic(vae: Any, latents: Tensor, video: VideoShape, *, room: Room, ranks: int) -> Mosaic:
    """Choose the tiles for a VAE whose kind is known."""
    space = space_of(vae)
    kind = VAES[type(vae).__name__, space]
    overlap = kind.overlap // space
    number_bytes = next(vae.decoder.parameters()).element_size()

    def need(tile: Size) -> int:
        return number_bytes * kind.footprint.numbers(tile, space=space) + FRAME_BYTES * video.pixels

    sides = latents.shape[-2:]
    in_time = [Cut(1, latents.shape[2] if latents.ndim == 5 else 1)]
    cuts = [in_time, *(find_cuts(side, small=kind.small // space, overlap=overlap) for side in sides)]
    _, *sizes = choose_size(cuts, need, room, is_modest=is_modest(vae, video), ranks=ranks)
    return Mosaic(*(tiles_along(side, tile=max(size, overlap + 1), overlap=overlap) for side, size in zip(sides, sizes, strict=True)))
