"""Distil the guided denoiser into a LoRA that needs few steps and no guidance.

In one step the student learns to cover several guided steps of its teacher (progressive distillation, Salimans & Ho 2022, with guidance
included as in Meng et al. 2023): its target is the mean velocity between two noise levels of a sampled trajectory.
"""

from pathlib import Path
from typing import Literal

import torch
from einops import rearrange
from jaxtyping import Float
from pydantic import Field, PositiveInt
from torch import Tensor

from aiprod_components.architectures import make_family
from aiprod_components.diffusion.positions import grid_positions
from aiprod_components.diffusion.schedulers import shifted_flow
from aiprod_components.lab.dataset import FRAME_RATE
from aiprod_components.lab.objective import BaseRecipe, Objective
from aiprod_components.lab.objectives.clips import GRID, CaptionEncoder, Captions
from aiprod_components.lab.trajectories import TrajectorySet, open_trajectories
from aiprod_components.lab.world.scenes import SceneMix
from aiprod_components.models.backbone import BackboneConfig, HybridBackbone, tokens_of
from aiprod_components.models.checkpoint import load_model
from aiprod_components.training.tuning.adapters import Adapters
from aiprod_components.values import VideoShape


class DistillationRecipe(BaseRecipe):
    component: Literal["distilled"]
    teacher: Literal["denoiser"]
    rank: PositiveInt
    modules: str  # regular expression for the modules that get low-rank factors
    cache: str
    size: PositiveInt
    num_frames: PositiveInt
    count: PositiveInt
    held_out: PositiveInt  # the last trajectories, which are not trained on
    batch: PositiveInt
    student_steps: PositiveInt
    pace: PositiveInt
    mix: SceneMix
    english_share: float = Field(ge=0, le=1)
    pinned_share: float = Field(ge=0, le=1)


class DistillationObjective(Objective[DistillationRecipe, HybridBackbone]):
    def __init__(self, recipe: DistillationRecipe, *, output: Path) -> None:
        super().__init__(recipe, output=output)
        self.model = load_model(HybridBackbone, BackboneConfig, output / recipe.teacher)
        self.model.lora = self.lora = Adapters(self.model, rank=recipe.rank, modules=recipe.modules)
        family = make_family("miniature", weights=str(output))
        self.video = VideoShape(recipe.num_frames, recipe.size, recipe.size, FRAME_RATE)
        self.wanted = TrajectorySet(
            recipe.count, self.video, recipe.mix, recipe.student_steps, recipe.pace, recipe.english_share, recipe.pinned_share
        )
        self.trajectories = open_trajectories(Path(recipe.cache), self.wanted, family=family, device=self.device)
        self.sigmas = shifted_flow(recipe.student_steps, shift=family.sampling.shift.at(family.grid.tokens_of(self.video)))
        self.caption_encoder = CaptionEncoder(Captions(english_share=1, dropout=0, attribute_drop=0), weights=output, device=self.device)

    def loss(self, step: int) -> dict[str, Tensor]:
        rng = self.rng(step)
        rows = [rng.randrange(self.recipe.count - self.recipe.held_out) for _ in range(self.recipe.batch)]
        return {"loss": self.velocity_error(rows, levels=[rng.randrange(self.recipe.student_steps) for _ in rows])}

    def held_out(self) -> dict[str, Tensor]:
        """Return the loss on the held-out trajectories."""
        rows = list(range(self.recipe.count - self.recipe.held_out, self.recipe.count))
        return {"held_out": self.velocity_error(rows, levels=[row % self.recipe.student_steps for row in rows])}

    def finish(self) -> None:
        self.write_lora(self.lora.as_lora(self.recipe.component), component=self.recipe.teacher)

    def velocity_error(self, rows: list[int], *, levels: list[int]) -> Float[Tensor, ""]:
        here = self.trajectories.latents[rows, levels].float()
        there = self.trajectories.latents[rows, [level + 1 for level in levels]].float()
        sigma, next_sigma = (_column([self.sigmas[level + ahead] for level in levels]) for ahead in (0, 1))
        free = torch.ones(here[:, :1].shape)
        free[self.trajectories.pinned[rows], :, 0] = 0.0
        tokens = tokens_of(here, levels=free * sigma, positions=grid_positions(self.video, grid=GRID))
        context = self.caption_encoder.encode_texts([self.wanted.caption(row) for row in rows], video=self.video)
        target, weight = _tokens((there - here) / (next_sigma - sigma)), _tokens(free)[..., 0]
        error = (self.model(tokens.to(self.device), context).float() - target.to(self.device)).square().mean(dim=-1)
        return (error * weight.to(self.device)).sum() / weight.sum()


def _column(numbers: list[float]) -> Float[Tensor, "B 1 1 1 1"]:
    return rearrange(torch.tensor(numbers), "b -> b 1 1 1 1")


def _tokens(latents: Float[Tensor, "B C T H W"]) -> Float[Tensor, "B N C"]:
    return rearrange(latents, "b c t h w -> b (t h w) c")
