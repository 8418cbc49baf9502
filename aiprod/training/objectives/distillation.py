"""Distil the denoiser (the teacher) into a LoRA (the student) that needs few steps and no classifier-free guidance.

The teacher samples videos with guidance. The latents that it passes through on the way are a "trajectory". The student
learns to cover several of the teacher's steps in one step: its target is the mean velocity between two noise levels of
a trajectory. This is progressive distillation (Salimans & Ho 2022), with guidance included as in Meng et al. 2023.
"""

import hashlib
import random
from collections.abc import Callable, Sequence
from math import ceil
from pathlib import Path
from typing import Literal, NamedTuple

import torch
from einops import rearrange
from jaxtyping import Float
from pydantic import Field, PositiveInt
from torch import Tensor

from aiprod.training.data.entries import is_cached, read_cache_entry, save_atomically
from aiprod.training.data.prefetcher import Prefetcher
from aiprod.training.engine.adapters import Adapters
from aiprod.training.engine.loop import step_rng
from aiprod.training.objectives.backbones import load_backbone, predict_velocity
from aiprod.training.objectives.base import BaseRecipe, Objective, Workspace, mean_metrics
from aiprod.training.objectives.prompts import PromptEncoder
from aiprod.training.objectives.sources import Clips, Source
from aiprod.training.objectives.trajectories import Teacher, Trajectories
from aiprod_components.lora.files import read_lora
from aiprod_components.models.aiprod_v2.backbone import HybridBackbone
from aiprod_components.models.aiprod_v2.recomputation import recompute_blocks
from aiprod_components.values import VideoShape


class DistillationRecipe(BaseRecipe):
    """Configures the distillation."""

    component: Literal["distilled"]  # name of the LoRA that is trained
    teacher: Literal["denoiser"]  # name of the network that the LoRA is trained for
    start_from: Literal["distilled"] | None = None  # name of a LoRA to start from
    rank: PositiveInt
    modules: str  # regex for the names of the layers that get LoRA factors
    count: PositiveInt  # total number of trajectories that the teacher samples
    batch: PositiveInt  # trajectories per batch; must equal the number of clips in a batch of the training data
    pace: PositiveInt  # teacher steps per student step
    pinned_share: float = Field(ge=0, le=1)  # fraction of the trajectories whose first frame is given, as in image-to-video


class TeacherBatch(NamedTuple):
    """Holds the trajectories that the teacher has sampled for a batch of captions."""

    trajectories: Trajectories
    captions: list[str]
    video: VideoShape


class DistillationObjective(Objective[DistillationRecipe, HybridBackbone]):
    """Trains the student to step from each noise level in `sigmas` to the next.

    The teacher samples with `guidance_scale`, for the captions of the clips in `source`. Each batch of trajectories is
    sampled when it is first needed, and then stored in the folder `cache`.
    """

    def __init__(
        self,
        recipe: DistillationRecipe,
        workspace: Workspace,
        source: Source[Clips],
        prompts: PromptEncoder,
        *,
        sigmas: Sequence[float],
        guidance_scale: float,
        cache: Path,
    ) -> None:
        super().__init__(recipe, workspace)
        self.source = source
        self.prompts = prompts
        self.sigmas = sigmas
        self.cache = cache
        self.prefetcher = self._lessons = Prefetcher(self.draw)
        self.model = load_backbone(workspace.weights / recipe.teacher)
        if recipe.checkpointing:
            recompute_blocks(self.model, offloaded=recipe.offloaded)
        self.model.lora = self.lora = Adapters(self.model, rank=recipe.rank, modules=recipe.modules)
        if recipe.start_from is not None:
            self.lora.set_lora(read_lora(workspace.weights / "loras" / f"{recipe.start_from}.safetensors"))
        self.teacher = Teacher(self.model, prompts, sigmas, recipe.pace, guidance_scale, recipe.pinned_share)

    def draw(self, step: int) -> tuple[Callable[[], TeacherBatch], random.Random]:
        rng = self.rng(step)
        return self._numbered(rng.randrange(ceil(self.recipe.count / self.recipe.batch))), rng

    def loss(self, step: int) -> dict[str, Tensor]:
        take_lesson, rng = self._lessons.take(step)
        lesson = take_lesson()
        return {"loss": self.velocity_error(lesson, levels=[rng.randrange(len(self.sigmas) - 1) for _ in lesson.captions])}

    def name_clips(self, step: int) -> tuple[str, ...]:
        return ()  # it learns from its teacher's videos

    def held_out(self) -> dict[str, Tensor]:
        """Return the loss on trajectories for the captions of held-out clips."""
        metrics = list[dict[str, Tensor]]()
        for number, batch in enumerate(self.source.held_out()):
            lesson = self._open(f"held-out-{number}", batch, random.Random(number))()
            levels = [(number + row) % (len(self.sigmas) - 1) for row in range(len(lesson.captions))]
            metrics.append({"held_out": self.velocity_error(lesson, levels=levels)})
        return mean_metrics(metrics)

    def finish(self) -> None:
        self.write_lora(self.lora.as_lora(self.recipe.component), component=self.recipe.teacher)

    def lesson(self, number: int) -> TeacherBatch:
        return self._numbered(number)()

    def _numbered(self, number: int) -> Callable[[], TeacherBatch]:
        rng = step_rng(self.recipe.seed + 1, number)  # not the numbers of the step that has this number
        return self._open(str(number), self.source.draw(number, rng), rng)

    def _open(self, name: str, batch: Clips, rng: random.Random) -> Callable[[], TeacherBatch]:
        """Return a function that gives a lesson. A stored one is read now; the teacher walks only in that function's thread."""
        captions = batch.captions(rng)
        # By its captions too, since a run's clips may change.
        digest = hashlib.sha256(repr((captions, batch.video)).encode()).hexdigest()
        file = self.cache / f"{name}-{digest[:16]}.safetensors"

        def walk_and_read() -> TeacherBatch:
            if not is_cached(file):
                with self.lora.switched_off():
                    walked = self.teacher.sample(batch, captions, rng)
                save_atomically({"latents": walked.latents.half().contiguous(), "free": walked.free.contiguous()}, file)
            return read()

        def read() -> TeacherBatch:
            return TeacherBatch(Trajectories(**read_cache_entry(file, name="a trajectory")), captions, batch.video)

        if not is_cached(file):
            return walk_and_read
        lesson = read()
        return lambda: lesson

    def velocity_error(self, lesson: TeacherBatch, *, levels: list[int]) -> Float[Tensor, ""]:
        """Return the student's error, each row at its own one of the noise levels."""
        latents = lesson.trajectories.latents
        free = lesson.trajectories.free.to(self.device)
        rows = list(range(len(levels)))
        following = [level + 1 for level in levels]
        here, there = (latents[rows, each].to(self.device).float() for each in (levels, following))
        sigmas = rearrange(torch.tensor(self.sigmas), "k -> k 1 1 1 1")
        sigma, next_sigma = (sigmas[each].to(self.device) for each in (levels, following))
        context = self.prompts.encode(lesson.captions, video=lesson.video)
        velocity = predict_velocity(self.model, here, free * sigma, context, video=lesson.video)
        target = (there - here) / (next_sigma - sigma)
        errors = (velocity - target).square().mean(dim=1, keepdim=True)
        return (errors * free).sum() / free.sum()
