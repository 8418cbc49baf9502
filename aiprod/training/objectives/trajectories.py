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
    """Holds the latents of a batch at each of the student's K noise levels."""

    latents: Float[Tensor, "B K C T H W"]
    # A mask, B 1 T H W: 1 for generated frames, and 0 for given ("pinned") frames. Cache files store it under this name.
    free: Levels


@dataclass(frozen=True)
class Teacher:
    """Samples with the undistilled denoiser, which takes `substeps` guided Euler steps for each step of the student."""

    backbone: HybridBackbone
    prompts: PromptEncoder
    sigmas: Sequence[float]  # the student's noise levels
    substeps: int  # teacher steps per student step
    guidance_scale: float
    pinned_fraction: float  # fraction of the clips whose first frame is pinned to the real one, as in image-to-video

    @torch.no_grad()
    def sample(self, batch: Clips, captions: list[str], rng: random.Random) -> Trajectories:
        """Sample a trajectory from noise for each caption. `batch` supplies the video's shape and the real first frames."""
        shape = (len(captions), self.backbone.config.latent_channels, *GRID.shape_of(batch.video)[1:])  # B C T H W
        seed = rng.getrandbits(62)
        x = torch.randn(shape, generator=seeded_generator(seed))
        free = torch.ones_like(x[:, :1])
        # Choose the clips whose first frame is pinned. An image (T = 1) is never chosen: nothing would be left to generate.
        pinned = [row for row in range(len(x)) if rng.random() < self.pinned_fraction and shape[2] > 1]
        if pinned:
            x[pinned, :, :1] = batch.first_frames()[pinned]
            free[pinned, :, 0] = 0.0
        # Guidance needs two contexts: one from the captions, and one from empty prompts.
        contexts = [self.prompts.encode(texts, video=batch.video) for texts in (captions, [""] * len(captions))]
        states = [x]
        device = contexts[0].mask.device
        x = x.to(device)
        free_on_device = free.to(device)
        for start, end in pairwise(self.sigmas):
            for sigma, next_sigma in pairwise(torch.linspace(start, end, self.substeps + 1).tolist()):
                # Take one Euler step. Pinned frames have the noise level 0, and do not change.
                x = x + free_on_device * (next_sigma - sigma) * self._guided(x, free_on_device * sigma, contexts, batch)
            states.append(x.to(free.device))
        return Trajectories(torch.stack(states, dim=1), free)

    def _guided(self, x: Tensor, levels: Levels, contexts: Sequence[Context], batch: Clips) -> Tensor:
        prompted, unprompted = (predict_velocity(self.backbone, x, levels, context, video=batch.video) for context in contexts)
        return torch.lerp(unprompted, prompted, self.guidance_scale)
