"""Sample trajectories for distillation: run the teacher with guidance, and record its latents at the student's noise levels."""

import random
from collections.abc import Sequence
from dataclasses import dataclass
from itertools import pairwise

import torch
from jaxtyping import Float
from torch import Tensor

from aiprod.training.objectives.backbones import GRID, Levels, predict_velocity, seeded_generator
from aiprod.training.objectives.prompts import PromptEncoder
from aiprod.training.objectives.sources import Clips
from aiprod_components.models.aiprod_v2.backbone import Context, HybridBackbone


@dataclass(frozen=True)
class Trajectories:
    """Holds the latents of a batch at each of the student's K noise levels. `free` is 1 for generated frames, and 0 for given ones."""

    latents: Float[Tensor, "B K C T H W"]
    free: Levels


@dataclass(frozen=True)
class Teacher:
    """Samples with the undistilled denoiser, taking `pace` guided Euler steps between each two of the student's `sigmas`."""

    backbone: HybridBackbone
    prompts: PromptEncoder
    sigmas: Sequence[float]
    pace: int
    guidance_scale: float
    pinned_share: float  # fraction of the clips whose first frame is given, as in image-to-video

    @torch.no_grad()
    def sample(self, batch: Clips, captions: list[str], rng: random.Random) -> Trajectories:
        """Sample a trajectory from noise for each caption. `batch` supplies the video's shape and the given first frames."""
        shape = (len(captions), self.backbone.config.latent_channels, *GRID.shape_of(batch.video)[1:])
        x = torch.randn(shape, generator=seeded_generator(rng.getrandbits(62)))
        free = torch.ones_like(x[:, :1])
        pinned = [row for row in range(len(x)) if rng.random() < self.pinned_share and shape[2] > 1]
        if pinned:
            x[pinned, :, :1] = batch.first_frames()[pinned]
            free[pinned, :, 0] = 0.0
        contexts = [self.prompts.encode(texts, video=batch.video) for texts in (captions, [""] * len(captions))]
        states = [x]
        device = contexts[0].mask.device
        x = x.to(device)
        is_generated = free.to(device)
        for start, end in pairwise(self.sigmas):
            for sigma, next_sigma in pairwise(torch.linspace(start, end, self.pace + 1).tolist()):
                x = x + is_generated * (next_sigma - sigma) * self._guided(x, is_generated * sigma, contexts, batch)
            states.append(x.to(free.device))
        return Trajectories(torch.stack(states, dim=1), free)

    def _guided(self, x: Tensor, levels: Levels, contexts: Sequence[Context], batch: Clips) -> Tensor:
        prompted, unprompted = (predict_velocity(self.backbone, x, levels, context, video=batch.video) for context in contexts)
        return torch.lerp(unprompted, prompted, self.guidance_scale)
