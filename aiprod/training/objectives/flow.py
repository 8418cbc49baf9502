"""Train the denoiser, the refiner, and control and camera LoRAs by flow matching: predict the velocity of noised latents.

This is rectified flow with logit-normal noise levels (Esser et al. 2024).

The same training teaches the network to use given frames as conditioning:
- In some clips, the first latent frame has no noise, or less noise than the others (image-to-video).
- In some clips, the first few latent frames have no noise (video extension).
- Some batches get keyframes as extra tokens.
Frames without noise do not count in the loss.

At inference, a refiner starts from a noised draft (the upsampled result of stage 1):
    x = (1 - s) * draft + s * noise
Here s is the refiner's "first sigma", the noise level at which it starts. The same x results from noising the true
latents, if the noise is replaced by:
    noise + (1 - s) / s * (draft - true)
Training uses that noise, so the refiner learns to remove the draft's errors. With ordinary noise, the refiner would
learn to keep them.
"""

import random
from collections.abc import Sequence
from dataclasses import replace
from typing import Literal, NamedTuple

import torch
from jaxtyping import Bool, Float
from pydantic import Field, PositiveInt
from torch import Tensor

from aiprod.training.data.prefetcher import Prefetcher
from aiprod.training.engine.adapters import Adapters
from aiprod.training.engine.loss_weights import LossEmphasis, weigh_changes
from aiprod.training.objectives.backbones import (
    GRID,
    Latents,
    Levels,
    LoraSettings,
    NoiseLevels,
    predict_velocity,
    seeded_generator,
)
from aiprod.training.objectives.base import BaseRecipe, Objective, Workspace, mean_metrics
from aiprod.training.objectives.own_steps import trajectory_loss
from aiprod.training.objectives.prompts import CaptionNoise, PromptEncoder
from aiprod.training.objectives.sources import Clips, Source
from aiprod_components.diffusion.conditioning import GuideTokens, add_noise, guide_tokens, join_guides
from aiprod_components.diffusion.positions import guide_positions
from aiprod_components.files.written_values import Strict
from aiprod_components.lora.files import read_lora
from aiprod_components.lora.fuser import LoraFuser
from aiprod_components.models.aiprod_v2.backbone import BackboneConfig, HybridBackbone
from aiprod_components.models.aiprod_v2.recomputation import recompute_blocks
from aiprod_components.models.aiprod_v2.upsampler import LatentUpsampler, UpsamplerConfig
from aiprod_components.models.checkpoint import load_model, save_model

MAX_GIVEN_LATENT_FRAMES = 4  # max number of latent frames that are given at the start of a clip
MAX_KEYFRAMES = 3  # max number of keyframes per clip
UNIFORM_WEIGHTING = LossEmphasis()  # the default emphasizes nothing
# The noise levels at which the validation loss is computed. For a refiner, they are fractions of its highest first sigma.
HELD_OUT_LEVELS = (0.6, 0.85)

PerClip = Float[Tensor, "B 1 1 1 1"]  # one value per clip


class ConditioningProbabilities(Strict):
    """Holds the probabilities that frames are given as conditioning."""

    first: float = Field(ge=0, le=1)  # per clip: the first latent frame
    beginning: float = Field(ge=0, le=1)  # per clip: the first two to four latent frames
    stills: float = Field(ge=0, le=1)  # per batch: one to three keyframes


class Drafts(Strict):
    """Configures a refiner's inputs: the same clips at half resolution, upsampled.

    Each clip's first sigma is drawn uniformly between `lowest` and `highest`.
    """

    blur: float  # standard deviation of the noise added to the half-size latents, since generated drafts are imperfect
    lowest: float = Field(gt=0, le=1)
    highest: float = Field(gt=0, le=1)


class Control(LoraSettings):
    """Configures an in-context LoRA, which learns to follow a control video while the network stays frozen.

    The base class `LoraSettings` has the LoRA's rank and layers.
    """

    name: str  # the kind of control video, such as depth; with several kinds, such as flow+tracks, clips alternate among them
    downscale: PositiveInt = 1  # factor by which the control video is smaller than the clip
    start_from: str | None = None  # name of a LoRA to start from
    # Fraction of the steps in which the control video is noised, so that the LoRA also works at lower strengths.
    noisy: float = Field(default=0, ge=0, le=1)
    # Train on whole runs of the sampler instead of single noise levels; see `own_steps.py`.
    # These runs take only a few steps, because the LoRA `distilled` is applied too.
    own_steps: bool = False


class Camera(LoraSettings):
    """Configures a LoRA that learns the one camera `move` that all its clips have."""

    move: str
    start_from: str | None = None  # name of a LoRA to start from


class FlowRecipe(BaseRecipe):
    component: Literal["denoiser", "refiner", "canny", "controls", "flow", "depth", "detail", "pose", "camera"]
    model: BackboneConfig
    start_from: str | None  # component whose weights are the initial ones
    sigmas: NoiseLevels
    given: ConditioningProbabilities
    drafts: Drafts | None = None
    control: Control | None = None
    camera: Camera | None = None
    stress: LossEmphasis = LossEmphasis()
    caption_noise: float = Field(default=0, ge=0)  # the strength of `CaptionNoise`
    merged: LoraSettings | None = None  # train only this LoRA, and then merge it into the weights
    stored_as: Literal["float16", "float32"] = "float16"  # float16 would round away what a next round at a low rate learns


class NoisedClips(NamedTuple):
    """Holds a batch and its noise, in RAM. `halves` are the half-resolution latents for a refiner, and `rng` draws the captions."""

    batch: Clips
    first: PerClip
    noise: Latents
    levels: Levels
    halves: Latents | None
    appended: GuideTokens | None
    rng: random.Random


class FlowObjective(Objective[FlowRecipe, HybridBackbone]):
    """Trains a backbone or its LoRA by flow matching. `distilled_sigmas` is the schedule for a control with `own_steps`."""

    def __init__(
        self,
        recipe: FlowRecipe,
        workspace: Workspace,
        source: Source[Clips],
        prompts: PromptEncoder,
        *,
        distilled_sigmas: Sequence[float] = (),
    ) -> None:
        super().__init__(recipe, workspace)
        self.source = source
        self.prompts = prompts
        self.distilled_sigmas = distilled_sigmas
        self.set_model(HybridBackbone(recipe.model), recipe.start_from)
        if recipe.checkpointing:
            recompute_blocks(self.model, offloaded=recipe.offloaded)
        if recipe.control is not None and recipe.control.own_steps:
            LoraFuser(self.model).fuse([(read_lora(workspace.weights / "loras" / "distilled.safetensors"), 1.0)])
        if (factors := recipe.control or recipe.camera or recipe.merged) is not None:
            self.model.lora = self.lora = Adapters(self.model, rank=factors.rank, modules=factors.modules)
        if (own := recipe.control or recipe.camera) is not None and own.start_from is not None:
            self.lora.set_lora(read_lora(workspace.weights / "loras" / f"{own.start_from}.safetensors"))
        if prompts.trainable_layers is not None:
            self.model.add_module("prompts", prompts.trainable_layers)
        self.prefetcher = self._batches = Prefetcher(self.draw)
        self.upsampler = None
        if recipe.drafts is not None:
            self.upsampler = load_model(LatentUpsampler, UpsamplerConfig, workspace.weights / "upsampler").to(self.device)

    def draw(self, step: int) -> NoisedClips:
        """Read a batch, and draw its noise. The CPU does that, so that a run takes the same steps on any device."""
        batch, rng, generator = self._draw_clips(step)
        first = self.draw_first_sigmas(len(batch.latents), generator)
        noise = torch.randn(batch.latents.shape, generator=generator)
        levels = self.draw_noise_levels(batch, rng, generator, first=first)
        halves = self.draw_halves(batch, generator)
        appended = self.append_stills(batch, rng) if self.recipe.control is None else self.append_reference(batch, rng)
        return NoisedClips(batch, first, noise, levels, halves, appended, rng)

    def _draw_clips(self, step: int) -> tuple[Clips, random.Random, torch.Generator]:
        rng = self.rng(step)
        batch = self.source.draw(step, rng)
        return batch, rng, seeded_generator(rng.getrandbits(62))

    def loss(self, step: int) -> dict[str, Tensor]:
        if self.recipe.control is not None and self.recipe.control.own_steps:
            batch, rng, generator = self._draw_clips(step)
            return {"loss": self.sample_with_loss(batch, generator, rng=rng)[0]}
        batch, first, noise, levels, halves, appended, rng = self._batches.take(step)
        noise = self._with_draft_error(batch, noise, halves, first=first, levels=levels)
        recipe = self.recipe
        of_captions = CaptionNoise(recipe.caption_noise, rng.getrandbits(62)) if recipe.caption_noise else None
        error = self.velocity_error(
            batch, noise=noise, levels=levels, appended=appended, rng=rng, stress=recipe.stress, caption_noise=of_captions
        )
        return {"loss": error}

    def held_out(self) -> dict[str, Tensor]:
        """Return the loss on held-out clips at two noise levels; it rises when the network memorizes its clips."""
        return mean_metrics(map(self._held_out_errors, self.source.held_out()))

    def _held_out_errors(self, batch: Clips) -> dict[str, Tensor]:
        generator = seeded_generator(0)
        drafts = self.recipe.drafts
        if self.recipe.control is not None and self.recipe.control.own_steps:
            return {"held_out": (self.sample_with_loss(batch, generator)[1] - batch.latents).square().mean()}
        first = torch.full((len(batch.latents), 1, 1, 1, 1), 1.0 if drafts is None else drafts.highest)
        noise = self.add_draft_error(batch, torch.randn(batch.latents.shape, generator=generator), generator, first=first)
        highest = first.expand_as(noise[:, :1])
        appended = self.append_reference(batch)
        return {
            f"held_out_{level}": self.velocity_error(batch, noise=noise, levels=level * highest, appended=appended, rng=random.Random(0))
            for level in HELD_OUT_LEVELS
        }

    def finish(self) -> None:
        recipe = self.recipe
        control = self.recipe.control
        if control is not None:
            lora = self.lora.as_lora(recipe.component)
            self.write_lora(lora, component=str(recipe.start_from), control=control.name, downscale=str(control.downscale))
            return
        if recipe.camera is not None:
            self.write_lora(self.lora.as_lora(f"camera_{recipe.camera.move}"), component=str(recipe.start_from), camera=recipe.camera.move)
            return
        if recipe.merged is not None:
            del self.model.lora
            # In RAM, since the fuser copies every weight that it changes.
            LoraFuser(self.model.cpu()).fuse([(self.lora.as_lora(recipe.component), 1.0)])
        if self.prompts.trainable_layers is not None:
            del self.model.prompts
            self.prompts.write(self.workspace.output)
        save_model(self.model, self.workspace.output / recipe.component, dtype=getattr(torch, recipe.stored_as))

    def velocity_error(
        self,
        batch: Clips,
        *,
        noise: Latents,
        levels: Levels,
        appended: GuideTokens | None,
        rng: random.Random,
        stress: LossEmphasis = UNIFORM_WEIGHTING,
        caption_noise: CaptionNoise | None = None,
    ) -> Float[Tensor, ""]:
        context = self.prompts.encode(batch.captions(rng), video=batch.video, noise=caption_noise)
        clean = batch.latents.to(self.device)
        noise = noise.to(self.device)
        weights = self.weigh_tokens(batch, levels).to(self.device) * weigh_changes(clean, stress)
        noisy = add_noise(clean, noise=noise, sigma=levels.to(self.device))
        target = noise - clean
        del clean, noise  # the forward pass needs their memory
        velocity = predict_velocity(self.model, noisy, levels, context, video=batch.video, guides=appended)
        errors = (velocity - target).square().mean(dim=1, keepdim=True)
        # Not relative to the other clips of the batch, which a small GPU computes one at a time.
        hardness = _mean_by_clip(errors.detach(), counted=weights > 0) ** stress.hard_clips
        return (errors * hardness * weights).sum() / weights.sum()

    def weigh_tokens(self, batch: Clips, levels: Levels) -> Levels:
        """Return how much each token counts in the loss."""
        return (levels > 0).float()

    def sample_with_loss(
        self, batch: Clips, generator: torch.Generator, *, rng: random.Random | None = None
    ) -> tuple[Float[Tensor, ""], Latents]:
        """Take all steps of a request; return their error and where they lead. References are clean without `rng`."""
        noise = torch.randn(batch.latents.shape, generator=generator)
        context = self.prompts.encode(batch.captions(rng or random.Random(0)), video=batch.video)
        guides = self.append_reference(batch, rng)
        free = torch.ones_like(noise[:, :1])
        free[torch.rand(len(noise), generator=generator) < (0 if rng is None else self.recipe.given.first), :, 0] = 0

        def velocity_at(latents: Tensor, levels: Tensor) -> Tensor:
            return predict_velocity(self.model, latents, levels, context, video=batch.video, guides=guides).cpu()

        return trajectory_loss(velocity_at, batch.latents, noise, free, self.distilled_sigmas)

    def draw_halves(self, batch: Clips, generator: torch.Generator) -> Latents | None:
        """Return the blurred latents at half resolution, for a refiner."""
        if self.recipe.drafts is None:
            return None
        halves = batch.halved()
        return halves + self.recipe.drafts.blur * torch.randn(halves.shape, generator=generator)

    def add_draft_error(self, batch: Clips, plain: Latents, generator: torch.Generator, *, first: PerClip) -> Latents:
        """Add the draft's error to the noise of a refiner, where no frame is given."""
        return self._with_draft_error(batch, plain, self.draw_halves(batch, generator), first=first, levels=first.expand_as(plain[:, :1]))

    def _with_draft_error(self, batch: Clips, plain: Latents, halves: Latents | None, *, first: PerClip, levels: Levels) -> Latents:
        if halves is None or self.upsampler is None:
            return plain
        plain, first, levels, clean = (each.to(self.device) for each in (plain, first, levels, batch.latents))
        with torch.no_grad():
            draft = self.upsampler(halves.to(self.device)).float()
        # A frame that is partly given starts from its image, not from the draft.
        given_in_part = levels < levels.amax(dim=(2, 3, 4), keepdim=True)
        return torch.where(given_in_part, plain, plain + (1 - first) / first * (draft - clean))

    def draw_first_sigmas(self, count: int, generator: torch.Generator) -> PerClip:
        if self.recipe.drafts is None:
            return torch.ones(count, 1, 1, 1, 1)
        lowest = self.recipe.drafts.lowest
        highest = self.recipe.drafts.highest
        return lowest + (highest - lowest) * torch.rand(count, 1, 1, 1, 1, generator=generator)

    def draw_noise_levels(self, batch: Clips, rng: random.Random, generator: torch.Generator, *, first: PerClip) -> Levels:
        sigmas, given = self.recipe.sigmas, self.recipe.given
        mean = sigmas.mean + self.recipe.stress.composition
        drawn = torch.sigmoid(mean + sigmas.std * torch.randn(first.shape, generator=generator)) * first
        if sigmas.highest:
            drawn = torch.where(torch.rand(first.shape, generator=generator) < sigmas.highest, first, drawn)
        levels = drawn.expand(-1, 1, *batch.latents.shape[2:]).clone()
        longest = min(MAX_GIVEN_LATENT_FRAMES, levels.shape[2] - 1)  # one latent frame must be left to learn from
        for row in range(len(levels)):
            lot = rng.random()
            if lot < given.first and longest >= 1:
                levels[row, :, 0] *= 0.0 if rng.random() < 0.8 else rng.random()
            elif lot < given.first + given.beginning and longest >= 2:
                levels[row, :, : rng.randint(2, longest)] = 0.0
        return levels

    def append_reference(self, batch: Clips, rng: random.Random | None = None) -> GuideTokens | None:
        """Append the control's frames at the same positions; a smaller reference covers the same area. They are clean without `rng`."""
        control = self.recipe.control
        video = batch.video
        if control is None:
            return None
        size = replace(video, height=video.height // control.downscale, width=video.width // control.downscale)
        positions = guide_positions(size, video=video, frame=0, grid=GRID)
        guides = guide_tokens(batch.control(control.name, downscale=control.downscale), positions, patch=self.recipe.model.patch)
        return _noisy(guides, rng) if rng is not None and control.noisy > 0 and rng.random() < control.noisy else guides

    def append_stills(self, batch: Clips, rng: random.Random) -> GuideTokens | None:
        """Append later frames as keyframes: clean in 80 % of the cases, otherwise with some noise."""
        if rng.random() >= self.recipe.given.stills or batch.video.num_frames == 1:
            return None
        still = replace(batch.video, num_frames=1)
        parts = list[GuideTokens]()
        for frame, latents in batch.keyframes(rng.randint(1, MAX_KEYFRAMES), rng).items():
            positions = guide_positions(still, video=batch.video, frame=frame, grid=GRID)
            parts.append(guide_tokens(latents, positions, patch=self.recipe.model.patch))
        stills = join_guides(parts)
        return stills if rng.random() < 0.8 else _noisy(stills, rng)


def _mean_by_clip(errors: Float[Tensor, "B 1 T H W"], *, counted: Bool[Tensor, "B 1 T H W"]) -> PerClip:
    within = (2, 3, 4)
    return (errors * counted).sum(dim=within, keepdim=True) / counted.sum(dim=within, keepdim=True).clamp(min=1)


def _noisy(guides: GuideTokens, rng: random.Random) -> GuideTokens:
    """Add noise of a random level."""
    level = rng.random()
    noise = torch.randn(guides.values.shape, generator=seeded_generator(rng.getrandbits(62)))
    return replace(
        guides, values=add_noise(guides.values, noise=noise, sigma=torch.tensor(level)), levels=torch.full_like(guides.levels, level)
    )
