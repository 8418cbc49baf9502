"""Provide what the diffusion backbones' objectives have in common: noise and LoRA settings, and the velocity prediction."""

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

# The VAE's compression; only positions and shapes are computed from it, so the channels do not matter.
GRID = LatentGrid(time=4, space=16, channels=0)

Latents = Float[Tensor, "B C T H W"]
Levels = Float[Tensor, "B 1 T H W"]  # each latent's noise level (sigma); equal within a latent frame


class NoiseLevels(Strict):
    """Configures logit-normal noise levels: sigma = sigmoid(normal(mean, std)).

    For a refiner, this is multiplied by its starting sigma.
    """

    mean: float
    std: PositiveFloat
    # Fraction of the clips that get the highest noise level. At any lower level the background shows through the
    # noise, so only these clips teach the model to take the background from the prompt.
    highest: float = Field(default=0, ge=0, le=1)


class Factors(Strict):
    """Configures a LoRA's rank and layers."""

    rank: PositiveInt
    modules: str  # regex for the names of the layers that get LoRA factors


def load_backbone(path: Path) -> HybridBackbone:
    return load_model(HybridBackbone, BackboneConfig, path)


def make_tokens(noisy: Latents, levels: Levels, *, video: VideoShape, guides: GuideTokens | None = None) -> Tokens:
    """Turn noisy latents, and any guide tokens such as keyframes, into the backbone's input, on the device of `noisy`.

    All tokens of a frame have one noise level, and so do all guides. `group` is set so that such a level is embedded
    only once.
    """
    device = noisy.device
    if guides is not None:
        guides = GuideTokens(guides.values.to(device), guides.positions.to(device), guides.levels.to(device))
    tokens = tokens_of(noisy, levels=levels.to(device), positions=grid_positions(video, grid=GRID).to(device), guides=guides)
    return replace(tokens, group=math.gcd(noisy.shape[3] * noisy.shape[4], 0 if guides is None else guides.values.shape[1]))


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
