"""Make cheap previews of a sampler step, with a linear map from latents to RGB instead of the VAE's decoder.

The map is fitted to the model's own VAE. The VAE encodes a few images of coloured noise, whose spatial frequencies are like
those of photographs. A least-squares fit then predicts the images' colours from their latents.
If the fit explains too little of the colours' variance, the model has no previews.
"""

import json
import math
from collections.abc import Callable
from dataclasses import dataclass
from functools import cache
from typing import Any

import torch
import torch.nn.functional as F
from einops import rearrange, reduce
from jaxtyping import Float, UInt8
from torch import Tensor

from aiprod_components.architectures.hf.family import FolderFamily
from aiprod_components.errors import CheckpointError, FileChangingError
from aiprod_components.families.fingerprint import fingerprint_of
from aiprod_components.families.outlined import OutlinedLoras
from aiprod_components.kernels.freed_memory import return_freed_memory
from aiprod_components.media.frames import to_bytes
from aiprod_components.start_cache import start_cache

# The number of noise images, and their side in pixels.
NOISE_IMAGES = 8
NOISE_IMAGE_SIDE = 128
HELD_OUT_IMAGES = 2  # this many of the noise images are left out of the fit, to validate it
MIN_EXPLAINED_VARIANCE = 0.5  # the fit must explain this fraction of the colour variance in the held-out images
MAX_FRAMES = 9  # frames in one preview
MAX_MAP_BYTES = 1 << 15  # size limit of a map, stored as JSON


@dataclass(frozen=True)
class ColourMap:
    """A linear map from latents to RGB between 0 and 1. `weights` has a row for each latent channel, and a last one for the bias."""

    weights: Float[Tensor, "K 3"]

    @property
    def channels(self) -> int:
        return len(self.weights) - 1

    def frames(self, latents: Float[Tensor, "B C T h w"]) -> UInt8[Tensor, "T h w 3"]:
        """Return preview frames with one pixel per latent, evenly spaced from the first frame to the last."""
        count = latents.shape[2]
        chosen = torch.linspace(0, count - 1, min(count, MAX_FRAMES)).round().long().to(latents.device)
        colours = _with_one(rearrange(latents[0, :, chosen].float().cpu(), "c t h w -> t h w c")) @ self.weights
        return to_bytes(rearrange(colours, "t h w c -> 1 c t h w"))[0]


def load_colour_map(family: FolderFamily, fit: Callable[[Any], ColourMap | None]) -> ColourMap | None:
    """Return the family's colour map from the start cache, an on-disk cache that speeds up later starts.

    If the map is not cached, load the family's VAE, and call `fit` with it.
    Return None, which means no previews, if the VAE's weights are not on this node.
    """
    if isinstance(family, OutlinedLoras):  # a rehearsal, which has no weights
        return None

    @cache
    def describe() -> bytes:
        """Fit the map, and return its weights as JSON."""
        colours = fit(family.load("vae"))
        # The cache key is made from `origin` (set below), a hash of the VAE's weights. If the weights have changed meanwhile,
        # the map must not be cached under that key.
        if family.origin_of("vae") != origin:
            raise FileChangingError(f"the VAE of {family.name} changed while it was read")
        return_freed_memory()
        return json.dumps(colours and colours.weights.tolist()).encode()

    try:
        origin = family.origin_of("vae")
        key = fingerprint_of({"colours": origin}, ())
        text = start_cache().fetch(key, lambda: [describe()], size=MAX_MAP_BYTES) or describe()
    except CheckpointError:
        return None
    weights = json.loads(bytes(text))
    return None if weights is None else ColourMap(torch.tensor(weights, dtype=torch.float32))


@torch.no_grad()
def fit_colour_map(
    vae: Any, *, side: int = NOISE_IMAGE_SIDE, scale: Callable[[Tensor], Tensor] = lambda pixels: pixels * 2 - 1
) -> ColourMap | None:
    """Fit the map for a VAE in float32 (None: its latents are no colours). The images need more latents than these have channels."""
    images = photographic_noise(NOISE_IMAGES, side)
    kernel = next(weight for weight in vae.parameters() if weight.ndim > 3)
    is_of_videos = kernel.ndim == 5
    given = scale(images.to(kernel.device))
    # One by one, since not every VAE takes several.
    encoded = [vae.encode(image if is_of_videos else image[:, :, 0]).latent_dist.mode() for image in given.split(1)]
    latents = normalize(vae, torch.cat(encoded).cpu())
    if not latents.isfinite().all():  # LAPACK would raise
        return None
    known = _with_one(rearrange(latents, "b c 1 h w -> b h w c" if is_of_videos else "b c h w -> b h w c"))
    colours = reduce(images, "b c 1 (h p) (w q) -> b h w c", "mean", h=known.shape[1], w=known.shape[2])
    weights = torch.linalg.lstsq(known[HELD_OUT_IMAGES:].flatten(0, 2), colours[HELD_OUT_IMAGES:].flatten(0, 2)).solution
    missed = (known[:HELD_OUT_IMAGES] @ weights - colours[:HELD_OUT_IMAGES]).square().mean()
    return ColourMap(weights) if 1 - missed / colours[:HELD_OUT_IMAGES].var() >= MIN_EXPLAINED_VARIANCE else None


def photographic_noise(count: int, side: int) -> Float[Tensor, "B 3 1 H W"]:
    """Draw images whose amplitudes fall with the frequency, as those of photographs do, from 0 to 1."""
    generator = torch.Generator().manual_seed(0)
    frequency = (torch.fft.fftfreq(side)[:, None] ** 2 + torch.fft.rfftfreq(side)[None] ** 2).sqrt().clamp(min=1 / side)
    noise = torch.fft.irfft2(torch.fft.rfft2(torch.randn(count, 3, side, side, generator=generator)) / frequency, s=(side, side))
    return (noise / noise.std(dim=(2, 3), keepdim=True) * 0.2 + torch.rand(count, 3, 1, 1, generator=generator)).clamp(0, 1)[:, :, None]


def normalize(vae: Any, latents: Tensor) -> Tensor:
    """Return latents as the transformer sees them."""
    known = {**vae.config, **dict(vae.named_buffers())}

    def by_channel(name: str, otherwise: float) -> Tensor:
        value = known.get(name)
        return torch.as_tensor(otherwise if value is None else value).float().cpu().reshape(1, -1, *[1] * (latents.ndim - 2))

    mean = by_channel("latents_mean", known.get("shift_factor") or 0.0)
    return (latents - mean) * (known.get("scaling_factor") or 1.0) / by_channel("latents_std", 1.0)


def as_grid(latents: Tensor, *, order: str, channels: int, shape: tuple[int, int, int]) -> Float[Tensor, "B C T h w"]:
    """Arrange a pipeline's latents. They are tokens, `shape` of them in time, height and width, or have dimensions in this `order`."""
    if latents.ndim == 3:
        t, h, w = shape
        patch = math.isqrt(latents.shape[2] // channels)
        return rearrange(latents, "b (t h w) (c p q) -> b c t (h p) (w q)", t=t, h=h, w=w, p=patch, q=patch)
    return rearrange(latents, f"{order if latents.ndim == 5 else 'b c h w'} -> b c {'t' if latents.ndim == 5 else '1'} h w")


def _with_one(latents: Float[Tensor, "*N C"]) -> Float[Tensor, "*N K"]:
    return F.pad(latents, (0, 1), value=1.0)
