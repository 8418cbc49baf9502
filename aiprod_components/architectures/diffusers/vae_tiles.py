"""Choose the spatial tiles in which a diffusers VAE decodes a video within its memory budget, and blend the decoded tiles."""

from collections.abc import Iterable, Sequence
from dataclasses import dataclass
from functools import partial
from itertools import product
from typing import Any

from torch import Tensor

from aiprod_components.architectures.diffusers.wan_layers import WAN_VAE
from aiprod_components.devices.vae_memory import MemoryBudget
from aiprod_components.models.tile_choice import FRAME_BYTES, WORKSPACE_FACTOR, Cut, Footprint, Size, choose_size, find_cuts
from aiprod_components.models.tiling import blend_weights, tiles_along
from aiprod_components.values import VideoShape

# Some settings use the VAE's own fixed tiles, instead of tiles that are chosen for the memory budget. Even then, a video
# within these limits is decoded without tiles (see `can_stay_untiled`).
MAX_UNTILED_FRAME_PIXELS = 480 * 832  # pixels per frame; applies to Wan's VAE only
MAX_UNTILED_PIXELS = 81 * MAX_UNTILED_FRAME_PIXELS  # pixels in all frames
ENCODER_FRACTION = 0.6  # an encoder's memory as a fraction of the decoder's: it is narrower, and does not upsample

Window = tuple[slice, slice]  # a tile's rows and columns, in latents


@dataclass(frozen=True)
class VAEKind:
    """Describes the memory and the tiles of one kind of VAE."""

    footprint: Footprint  # how the decoder's memory grows with the size of a tile
    min_tile_side: int = 256  # in pixels; about the size of diffusers' own tiles
    overlap: int = 64  # overlap of neighbouring tiles, in pixels


# In `Footprint(first_frame, later_frame)`, the numbers are the decoder's activation values per pixel: for the first latent frame,
# and for each further latent frame. `at_once` is the max number of latent frames that the VAE processes together.
# `pairs` is the size of the VAE's attention mask, in values for each pair of latents.
IMAGE_VAE = VAEKind(Footprint(770), min_tile_side=1024, overlap=256)  # the VAEs of image models
# The known VAEs, by class name and spatial compression ratio.
VAES = {
    (WAN_VAE, 8): VAEKind(Footprint(2900, 1250, max_frames=2)),
    (WAN_VAE, 16): VAEKind(Footprint(2150, 1250, max_frames=2)),
    ("AutoencoderKL", 8): IMAGE_VAE,
    ("AutoencoderKLFlux2", 8): IMAGE_VAE,
    ("AutoencoderKLQwenImage", 8): VAEKind(Footprint(1750)),
    ("AutoencoderKLHunyuanVideo", 8): VAEKind(Footprint(1500, 4600, max_frames=5, mask_per_pair=4)),
    ("AutoencoderKLHunyuanVideo15", 16): VAEKind(Footprint(900, 3600)),
    ("AutoencoderKLLTXVideo", 32): VAEKind(Footprint(80, 400), min_tile_side=512),
    ("AutoencoderKLCogVideoX", 8): VAEKind(Footprint(5200, 6000, max_frames=4), min_tile_side=288),
    ("AutoencoderKLMochi", 8): VAEKind(Footprint(4150, 5650)),
}


def spatial_compression_of(vae: Any) -> int:
    """Return a VAE's spatial compression ratio: the pixels along one side of a latent."""
    return getattr(vae, "spatial_compression_ratio", 8)


def vae_kind_of(vae: Any) -> VAEKind | None:
    return VAES.get((type(vae).__name__, spatial_compression_of(vae)))


def can_stay_untiled(vae: Any, video: VideoShape) -> bool:
    """Return whether a video is small enough to be decoded whole where the tiles are fixed.

    Wan's VAE needs as much memory for a short video as for a long one, so its frame size is limited too.
    """
    has_large_frames = video.num_frames > 1 and video.height * video.width > MAX_UNTILED_FRAME_PIXELS
    return video.pixels <= MAX_UNTILED_PIXELS and not (has_large_frames and type(vae).__name__ == WAN_VAE)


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


def working_bytes(vae: Any, latents: Tensor, video: VideoShape, *, budget: MemoryBudget, ranks: int) -> float:
    """Estimate the memory that a VAE whose kind is known takes, in the tiles that it gets."""
    rows, columns = choose_mosaic(vae, latents, video, budget=budget, ranks=ranks).windows[0]
    return WORKSPACE_FACTOR * _count_bytes(vae, video, (_count_frames(latents), rows.stop, columns.stop))


def encoding_bytes(vae: Any, video: VideoShape, *, frames: int) -> float | None:
    """Estimate the memory in which a VAE encodes a whole video to so many latent frames. None: its kind is not known."""
    if (kind := vae_kind_of(vae)) is None:
        return None
    space = spatial_compression_of(vae)
    numbers = ENCODER_FRACTION * kind.footprint.peak_values((frames, video.height // space, video.width // space), space=space)
    return WORKSPACE_FACTOR * (next(vae.parameters()).element_size() * numbers + 2 * FRAME_BYTES * video.pixels)  # pipelines copy the video


def _count_bytes(vae: Any, video: VideoShape, tile: Size) -> int:
    space = spatial_compression_of(vae)
    number_bytes = next(vae.decoder.parameters()).element_size()
    return number_bytes * VAES[type(vae).__name__, space].footprint.peak_values(tile, space=space) + FRAME_BYTES * video.pixels


def _count_frames(latents: Tensor) -> int:
    return latents.shape[2] if latents.ndim == 5 else 1


def choose_mosaic(vae: Any, latents: Tensor, video: VideoShape, *, budget: MemoryBudget, ranks: int) -> Mosaic:
    """Choose the tiles for a VAE whose kind is known."""
    space = spatial_compression_of(vae)
    kind = VAES[type(vae).__name__, space]
    overlap = kind.overlap // space
    sides = latents.shape[-2:]
    in_time = [Cut(1, _count_frames(latents))]
    cuts = [in_time, *(find_cuts(side, small=kind.min_tile_side // space, overlap=overlap) for side in sides)]
    _, *sizes = choose_size(cuts, partial(_count_bytes, vae, video), budget, may_stay_untiled=can_stay_untiled(vae, video), ranks=ranks)
    return Mosaic(*(tiles_along(side, tile=max(size, overlap + 1), overlap=overlap) for side, size in zip(sides, sizes, strict=True)))
