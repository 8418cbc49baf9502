"""Small calls of the miniature's denoiser."""

import torch

from aiprod_components.calls import Denoise, Guidance, Pin, Sampling
from aiprod_components.tensors import PromptEmbeds
from aiprod_components.values import VideoShape

VIDEO = VideoShape(num_frames=9, height=32, width=48, frame_rate=16.0)
SHAPE = (1, 64, 3, 2, 3)
SIGMAS = (1.0, 0.8, 0.4, 0.0)


def some_prompt(length: int) -> PromptEmbeds:
    generator = torch.Generator().manual_seed(length)
    embeds = torch.randn(1, length, 256, generator=generator)
    return PromptEmbeds(embeds, torch.ones(1, length, dtype=torch.bool), embeds[:, :1], torch.ones(1, 1, dtype=torch.bool))


def some_call(*, seed: int = 1, scale: float = 3.0, length: int = 5, pins: tuple[Pin, ...] = ()) -> Denoise:
    return Denoise(some_prompt(length), VIDEO, Sampling(SIGMAS, Guidance(scale), seed), pins)
