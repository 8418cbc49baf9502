"""Condition a sampling run on given latents, such as an input image or a reference video.

There are two ways to do so:

- "Pinned" latents replace a part of the video's latents, such as the first frame. They get less noise, or none.
- A "guide" is not part of the video. Its latents are appended to the video's tokens, so that the network attends to them.
"""

from collections.abc import Iterable, Sequence
from dataclasses import dataclass

import torch
from einops import rearrange, repeat
from jaxtyping import Float
from torch import Tensor


@dataclass(frozen=True)
class Conditioning:
    """Holds the latents before any noise is added, with the pinned latents in place. Sampling starts from a noised copy.

    `denoise_mask` scales each position's noise level: at 0 the position keeps its clean value, and at 1 it is
    generated freely. In the shapes, `*space` stands for the spatial axes, such as H W.
    """

    clean: Float[Tensor, "1 C T *space"]
    denoise_mask: Float[Tensor, "1 1 T *space"]


@dataclass(frozen=True)
class GuideTokens:
    """Holds extra tokens that the network sees beside the video's, with their own positions and noise `levels` (0 is clean)."""

    values: Float[Tensor, "B N C"]
    positions: Float[Tensor, "B N 3"]
    levels: Float[Tensor, "B N"]


def guide_tokens(
    latents: Float[Tensor, "B C T H W"], positions: Float[Tensor, "N 3"], *, level: float = 0.0, patch: int = 1
) -> GuideTokens:
    """Turn a guide's latents into tokens at the noise level `level`.

    Some networks merge every `patch` adjacent tokens into one. So each row of a frame is padded to a multiple of `patch`
    tokens. Otherwise the end of one row would be merged with the start of the next.
    """
    _, _, frames, height, width = latents.shape
    values = pad_rows_to_patches(rearrange(latents, "b c t h w -> b (t h w) c"), width=width, patch=patch)
    batch_positions = repeat(positions, "n c -> b n c", b=len(latents), n=frames * height * width)
    padded_positions = pad_rows_to_patches(batch_positions, width=width, patch=patch)
    return GuideTokens(values, padded_positions, torch.full(values.shape[:2], level, device=values.device))


def join_guides(guides: Sequence[GuideTokens]) -> GuideTokens:
    """Concatenate the tokens of several guides."""
    return GuideTokens(
        torch.cat([guide.values for guide in guides], dim=1),
        torch.cat([guide.positions for guide in guides], dim=1),
        torch.cat([guide.levels for guide in guides], dim=1),
    )


def pad_rows_to_patches(tokens: Float[Tensor, "B N C"], *, width: int, patch: int) -> Float[Tensor, "B M C"]:
    """Repeat the last token of each row of `width`, until the row is a multiple of `patch`."""
    if width % patch == 0:
        return tokens
    rows = rearrange(tokens, "b (r w) c -> b r w c", w=width)
    filling = rows[:, :, -1:].expand(-1, -1, -width % patch, -1)
    return rearrange(torch.cat([rows, filling], dim=2), "b r w c -> b (r w) c")


def pin_latents(free: Float[Tensor, "1 C T *space"], pins: Iterable[tuple[Float[Tensor, "1 C _ *space"], int, float]]) -> Conditioning:
    """Write pinned latents over `free`, the latents from which all other positions start.

    Each pin is (latents, index of its first latent frame, strength). At strength 1 the pinned latents get no noise.
    """
    clean = free.clone()
    denoise_mask = torch.ones_like(free[:, :1])
    for latents, start, strength in pins:
        span = slice(start, start + latents.shape[2])
        clean[:, :, span] = latents
        denoise_mask[:, :, span] = 1 - strength
    return Conditioning(clean, denoise_mask)


def add_noise(
    clean: Float[Tensor, "*shape"], *, noise: Float[Tensor, "*shape"], sigma: Float[Tensor, "*levels"]
) -> Float[Tensor, "*shape"]:
    """Return the point on the straight path from data to noise."""
    return (1 - sigma) * clean + sigma * noise
