"""Convert LTX-2's latents to tokens and back, and normalize them.

The order of operations follows diffusers, because tests compare our results with its results bit for bit.
"""

from dataclasses import dataclass

import torch
from einops import rearrange
from jaxtyping import Float
from torch import Tensor

from aiprod_components.architectures.ltx2.family import LTX2Family


@dataclass(frozen=True)
class Normalization:
    """Normalizes latents by the mean and deviation of each channel."""

    mean: Tensor
    std: Tensor
    factor: float  # multiplies the normalized latents: the VAE's `scaling_factor`

    @classmethod
    def of_video(cls, family: LTX2Family, *, device: torch.device) -> "Normalization":
        """Return the normalization for video latents of the shape B x C x T x H x W."""
        mean, std = (rearrange(each, "c -> 1 c 1 1 1").to(device) for each in family.statistics("vae"))
        return cls(mean, std, float(family.config("vae").get("scaling_factor", 1.0)))

    @classmethod
    def of_audio(cls, family: LTX2Family, *, device: torch.device) -> "Normalization":
        """Return the normalization for audio tokens of the shape batch x length x (channels * mel bins)."""
        mean, std = (each.to(device) for each in family.statistics("audio_vae"))
        return cls(mean, std, 1.0)

    def normalize(self, latents: Tensor) -> Tensor:
        return (latents - self.mean.to(latents.dtype)) * self.factor / self.std.to(latents.dtype)

    def denormalize(self, latents: Tensor) -> Tensor:
        return latents * self.std.to(latents.dtype) / self.factor + self.mean.to(latents.dtype)


def tokens_of(latents: Float[Tensor, "B C T H W"]) -> Float[Tensor, "B S C"]:
    return rearrange(latents, "b c t h w -> b (t h w) c")


def grid_of(tokens: Float[Tensor, "B S C"], *, shape: tuple[int, int, int]) -> Float[Tensor, "B C T H W"]:
    """Arrange tokens in a grid of `shape`: latent frames, height and width.

    The video's tokens may be followed by guide tokens, which condition it on given frames. These are dropped.
    """
    t, h, w = shape
    return rearrange(tokens[:, : t * h * w], "b (t h w) c -> b c t h w", t=t, h=h, w=w)


def audio_tokens_of(latents: Float[Tensor, "B C L F"]) -> Float[Tensor, "B L D"]:
    return rearrange(latents, "b c l f -> b l (c f)")


def audio_grid_of(tokens: Float[Tensor, "B L D"], *, channels: int) -> Float[Tensor, "B C L F"]:
    return rearrange(tokens, "b l (c f) -> b c l f", c=channels)
