"""Provide the code that the training objectives of the denoiser and the refiner share.

Both networks have the class `HybridBackbone`. This module has their noise and LoRA settings, and their velocity prediction.
"""

import math
from dataclasses import replace
from pathlib import Path

import torch
from einops import rearrange
from jaxtyping import Float
from pydantic import Field, PositiveFloat, PositiveInt
from torch import Tensor

from aiprod_components.diffusion.conditioning import GuideTokens
from aiprod_components.diffusion.positions import grid_positions
from aiprod_components.files.written_values import Strict
from aiprod_components.models.aiprod_v2.backbone import BackboneConfig, Context, HybridBackbone, Tokens, tokens_of
from aiprod_components.models.checkpoint import load_model
from aiprod_components.values import LatentGrid, VideoShape

# The VAE's compression in time and space. Only positions and shapes are computed from GRID, so `channels` is a dummy.
GRID = LatentGrid(time=4, space=16, channels=0)

Latents = Float[Tensor, "B C T H W"]
Levels = Float[Tensor, "B 1 T H W"]  # each latent's noise level (sigma); equal within a latent frame


class NoiseLevels(Strict):
    """Configures logit-normal noise levels: sigma = sigmoid(normal(mean, std)).

    For a refiner, sigma is then multiplied by the noise level at which the refiner starts.
    """

    mean: float
    std: PositiveFloat
    # Fraction of the clips that get the highest noise level. At any lower level, the model can see the scene's
    # background through the noise. So only these clips teach the model to draw the background that the prompt names.
    highest: float = Field(default=0, ge=0, le=1)


class LoraSettings(Strict):
    """Configures a LoRA's rank and layers."""

    rank: PositiveInt
    modules: str  # regex for the names of the layers that get LoRA factors


def load_backbone(path: Path) -> HybridBackbone:
    return load_model(HybridBackbone, BackboneConfig, path)


def make_tokens(noisy: Latents, levels: Levels, *, video: VideoShape, guides: GuideTokens | None = None) -> Tokens:
    """Turn noisy latents, and any guide tokens such as keyframes, into the backbone's input, on the device of `noisy`.

    All tokens of a frame have one noise level, and all guide tokens have one noise level. The result's `group` tells the
    backbone how many consecutive tokens always share a level, so that it embeds the level only once for them.
    """
    device = noisy.device
    if guides is not None:
        guides = GuideTokens(guides.values.to(device), guides.positions.to(device), guides.levels.to(device))
    tokens = tokens_of(noisy, levels=levels.to(device), positions=grid_positions(video, grid=GRID).to(device), guides=guides)
    tokens_per_frame = noisy.shape[3] * noisy.shape[4]
    guide_tokens = 0 if guides is None else guides.values.shape[1]
    return replace(tokens, group=math.gcd(tokens_per_frame, guide_tokens))


def predict_velocity(
    backbone: HybridBackbone, noisy: Latents, levels: Levels, context: Context, *, video: VideoShape, guides: GuideTokens | None = None
) -> Latents:
    """Return the velocity, on the device of the context."""
    tokens = make_tokens(noisy.to(context.mask.device), levels, video=video, guides=guides)
    return as_latents(backbone(tokens, context), like=noisy)


def as_latents(velocity: Float[Tensor, "B G C"], *, like: Latents) -> Latents:
    return rearrange(velocity.float(), "b (t h w) c -> b c t h w", t=like.shape[2], h=like.shape[3])


def seeded_generator(seed: int) -> torch.Generator:
    return torch.Generator().manual_seed(seed)
