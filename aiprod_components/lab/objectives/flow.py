"""Train the denoiser and the refiner: cached latents, captions -> noisy tokens -> velocity.

Rectified flow with logit-normal noise levels (Esser et al. 2024). Conditioning is learnt along the way: some clips have their first
latent frame given, wholly or in part, or the first few frames, as in an extension; some steps append frames as pictures (keyframes).
Frames that are given wholly are not in the loss.

A refiner starts from a noised draft, x = (1 - first) draft + first noise. Rectified flow from the true latents reaches the same x if its
noise is noise + (1 - first) / first (draft - true). With that noise the refiner learns to remove the draft's errors; trained on noised true
latents, it would trust them.
"""

import random
from dataclasses import replace
from pathlib import Path
from typing import Literal

import torch
from einops import rearrange
from jaxtyping import Float
from pydantic import Field, PositiveFloat, PositiveInt
from torch import Tensor

from aiprod_components.architectures import make_family
from aiprod_components.diffusion.conditioning import GuideTokens, add_noise
from aiprod_components.diffusion.positions import grid_positions, guide_positions
from aiprod_components.lab.objective import BaseRecipe, Objective
from aiprod_components.lab.objectives.clips import (
    GRID,
    Batch,
    CachedClips,
    CaptionEncoder,
    Captions,
    ClipSource,
    clean_guides,
    encode_stills,
    load_vae,
)
from aiprod_components.lab.objectives.own_steps import learn_steps
from aiprod_components.models.backbone import BackboneConfig, HybridBackbone, tokens_of
from aiprod_components.models.checkpoint import load_model
from aiprod_components.models.lora import read_lora
from aiprod_components.models.lora_fuser import LoraFuser
from aiprod_components.models.upsampler import LatentUpsampler, UpsamplerConfig
from aiprod_components.training.tuning.adapters import Adapters
from aiprod_components.written_values import Strict

LONGEST_BEGINNING = 4  # latent frames
MOST_STILLS = 3
HELD_OUT_LEVELS = (0.6, 0.85)


class NoiseLevels(Strict):
    """sigma = sigmoid(normal(mean, std)); for a refiner, times its first sigma."""

    mean: float
    std: PositiveFloat
    # Share of clips at the very first level. What fills the frame, such as a pattern, shows through any less noise: text decides it here.
    highest: float = Field(default=0, ge=0, le=1)


class Given(Strict):
    """Probabilities that frames are given."""

    first: float = Field(ge=0, le=1)  # per clip: the first latent frame
    beginning: float = Field(ge=0, le=1)  # per clip: the first two to four latent frames
    stills: float = Field(ge=0, le=1)  # per step: one to three frames as pictures


class Drafts(Strict):
    """A refiner's drafts: the same clips at half the size, upsampled. Their first sigma is uniform in lowest...highest."""

    blur: float  # standard deviation of noise on the half-size latents, since generated drafts are imperfect
    lowest: float = Field(gt=0, le=1)
    highest: float = Field(gt=0, le=1)


class Control(Strict):
    """An in-context LoRA: low-rank factors learn to follow the control's frames, while the network stays as it is."""

    name: str  # as in a LoRA's header; with several, such as flow+tracks, the clips take turns
    downscale: PositiveInt = 1  # by which the reference is smaller than the clip
    rank: PositiveInt
    modules: str  # regular expression for the modules that get low-rank factors
    start_from: str | None = None  # LoRA whose factors are the initial ones
    noisy: float = Field(default=0, ge=0, le=1)  # share of steps whose references are noisy, for lower strengths
    own_steps: bool = False  # whether they learn beside the distilled LoRA, in the steps of a request, and not at single noise levels


class FlowRecipe(BaseRecipe):
    component: Literal["denoiser", "refiner", "canny", "controls", "flow", "depth", "detail", "pose"]
    model: BackboneConfig
    start_from: str | None  # component whose weights are the initial ones
    cache: str
    clips: list[CachedClips]
    captions: Captions
    sigmas: NoiseLevels
    given: Given
    drafts: Drafts | None = None
    control: Control | None = None


class _DraftMaker:
    """Makes drafts at full size from the half-size caches."""

    def __init__(self, drafts: Drafts, source: ClipSource) -> None:
        self.blur, self.device = drafts.blur, torch.device(source.device)
        self.upsampler = load_model(LatentUpsampler, UpsamplerConfig, source.weights / "upsampler").to(self.device)
        self.halves = {kind: source.open(replace(kind.cached(downscale=2), count=kind.half)) for kind in source.clips}

    def of(self, batch: Batch, *, generator: torch.Generator) -> Float[Tensor, "B C T H W"]:
        half = self.halves[batch.kind][batch.rows, :, : batch.latents.shape[2]].float()
        half = half + self.blur * torch.randn(half.shape, generator=generator)
        with torch.no_grad():
            return self.upsampler(half.to(self.device)).float().cpu()


class FlowObjective(Objective[FlowRecipe, HybridBackbone]):
    def __init__(self, recipe: FlowRecipe, *, output: Path) -> None:
        super().__init__(recipe, output=output)
        self.begin(HybridBackbone(recipe.model), recipe.start_from)
        self.source = ClipSource(recipe.clips, cache=recipe.cache, weights=output, device=recipe.device)
        if recipe.control is not None:
            if recipe.control.own_steps:
                LoraFuser(self.model).fuse([(read_lora(output / "loras" / "distilled.safetensors"), 1.0)])
            self.model.lora = self.lora = Adapters(self.model, rank=recipe.control.rank, modules=recipe.control.modules)
            if recipe.control.start_from is not None:
                self.lora.set_lora(read_lora(output / "loras" / f"{recipe.control.start_from}.safetensors"))
            for kind in recipe.clips:  # before training, which runs under autocast
                self.source.open(kind.cached(control=recipe.control.name, downscale=recipe.control.downscale))
        self.caption_encoder = CaptionEncoder(recipe.captions, weights=output, device=self.device)
        self.vae = load_vae(output, device=self.device)
        self.drafts = None if recipe.drafts is None else _DraftMaker(recipe.drafts, self.source)
        self.unseen = None if self.drafts else self.source.held_out(recipe.clips[0], vae=self.vae)

    def loss(self, step: int) -> dict[str, Tensor]:
        rng = self.rng(step)
        batch = self.source.draw(rng)
        generator = torch.Generator().manual_seed(rng.getrandbits(62))
        if self.recipe.control is not None and self.recipe.control.own_steps:
            return {"loss": self.walk(batch, generator, rng=rng)[0]}
        first = self.draw_first_sigmas(len(batch.latents), generator)
        plain = torch.randn(batch.latents.shape, generator=generator)
        levels = self.draw_noise_levels(batch, rng, generator, first=first)
        # A frame that is partly given starts from its picture, not from the draft.
        given_in_part = levels < levels.amax(dim=(2, 3, 4), keepdim=True)
        noise = torch.where(given_in_part, plain, self.add_draft_error(batch, plain, generator, first=first))
        appended = self.append_stills(batch, rng) if self.recipe.control is None else self.append_reference(batch, rng)
        return {"loss": self.velocity_error(batch, noise=noise, levels=levels, appended=appended, rng=rng)}

    def held_out(self) -> dict[str, Tensor]:
        """Return the loss on held-out clips at two noise levels; it rises when the network memorizes its clips."""
        if self.unseen is None:
            return {}
        batch = self.unseen
        if self.recipe.control is not None and self.recipe.control.own_steps:
            reached = self.walk(batch, torch.Generator().manual_seed(0))[1]
            return {"held_out": (reached - batch.latents).square().mean()}
        noise = torch.randn(batch.latents.shape, generator=torch.Generator().manual_seed(0))
        return {
            f"held_out_{level}": self.velocity_error(
                batch,
                noise=noise,
                levels=torch.full((len(noise), 1, *noise.shape[2:]), level),
                appended=self.append_reference(batch),
                rng=random.Random(0),
            )
            for level in HELD_OUT_LEVELS
        }

    def finish(self) -> None:
        recipe, control = self.recipe, self.recipe.control
        if control is None:
            super().finish()
        else:
            lora = self.lora.as_lora(recipe.component)
            self.write_lora(lora, component=str(recipe.start_from), control=control.name, downscale=str(control.downscale))

    def velocity_error(
        self, batch: Batch, *, noise: Tensor, levels: Tensor, appended: GuideTokens | None, rng: random.Random
    ) -> Float[Tensor, ""]:
        noisy = add_noise(batch.latents, noise=noise, sigma=levels)
        tokens = tokens_of(noisy, levels=levels, positions=grid_positions(batch.kind.video, grid=GRID), guides=appended)
        velocity = self.model(tokens.to(self.device), self.caption_encoder.encode(batch.scenes, rng, video=batch.kind.video))
        target = rearrange(noise - batch.latents, "b c t h w -> b (t h w) c").to(self.device)
        weights = rearrange(self.weigh_tokens(batch, levels), "b 1 t h w -> b (t h w)").to(self.device)
        return ((velocity.float() - target).square().mean(dim=-1) * weights).sum() / weights.sum()

    def weigh_tokens(self, batch: Batch, levels: Tensor) -> Float[Tensor, "B 1 T H W"]:
        """Return how much each token counts in the loss."""
        return (levels > 0).float()

    def walk(
        self, batch: Batch, generator: torch.Generator, *, rng: random.Random | None = None
    ) -> tuple[Float[Tensor, ""], Float[Tensor, "B C T H W"]]:
        """Take all steps of a request; return their error and where they lead. References are clean without `rng`."""
        noise, video = torch.randn(batch.latents.shape, generator=generator), batch.kind.video
        context = self.caption_encoder.encode(batch.scenes, rng or random.Random(0), video=video)
        guides, positions = self.append_reference(batch, rng), grid_positions(video, grid=GRID)
        free = torch.ones_like(noise[:, :1])
        free[torch.rand(len(noise), generator=generator) < (0 if rng is None else self.recipe.given.first), :, 0] = 0

        def predict(latents: Tensor, levels: Tensor) -> Tensor:
            tokens = tokens_of(latents, levels=levels, positions=positions, guides=guides)
            velocity = self.model(tokens.to(self.device), context).float().cpu()
            return rearrange(velocity, "b (t h w) c -> b c t h w", t=noise.shape[2], h=noise.shape[3])

        return learn_steps(
            predict, batch.latents, noise, free, make_family("miniature", weights=str(self.output)).sampling.distilled_sigmas
        )

    def add_draft_error(
        self, batch: Batch, plain: Float[Tensor, "B C T H W"], generator: torch.Generator, *, first: Float[Tensor, "B 1 1 1 1"]
    ) -> Float[Tensor, "B C T H W"]:
        """Add the draft's error to the noise of a refiner."""
        if self.drafts is None:
            return plain
        return plain + (1 - first) / first * (self.drafts.of(batch, generator=generator) - batch.latents)

    def draw_first_sigmas(self, count: int, generator: torch.Generator) -> Float[Tensor, "B 1 1 1 1"]:
        if self.recipe.drafts is None:
            return torch.ones(count, 1, 1, 1, 1)
        lowest, highest = self.recipe.drafts.lowest, self.recipe.drafts.highest
        return lowest + (highest - lowest) * torch.rand(count, 1, 1, 1, 1, generator=generator)

    def draw_noise_levels(
        self, batch: Batch, rng: random.Random, generator: torch.Generator, *, first: Float[Tensor, "B 1 1 1 1"]
    ) -> Float[Tensor, "B 1 T H W"]:
        recipe, given = self.recipe.sigmas, self.recipe.given
        drawn = torch.sigmoid(recipe.mean + recipe.std * torch.randn(first.shape, generator=generator)) * first
        if recipe.highest:
            drawn = torch.where(torch.rand(first.shape, generator=generator) < recipe.highest, first, drawn)
        levels = drawn.expand(-1, 1, *batch.latents.shape[2:]).clone()
        for row in range(len(levels)):
            lot = rng.random()
            if levels.shape[2] == 1:
                continue  # a single frame cannot be given wholly
            if lot < given.first:
                levels[row, :, 0] *= 0.0 if rng.random() < 0.8 else rng.random()
            elif lot < given.first + given.beginning:
                levels[row, :, : rng.randint(2, min(LONGEST_BEGINNING, levels.shape[2] - 1))] = 0.0
        return levels

    def append_reference(self, batch: Batch, rng: random.Random | None = None) -> GuideTokens | None:
        """Encode the control's frames at the same positions; a smaller reference covers the same area. They are clean without `rng`."""
        control, video = self.recipe.control, batch.kind.video
        if control is None:
            return None
        latents = self.source.controlled(batch, control=control.name, downscale=control.downscale, vae=self.vae)
        size = replace(video, height=video.height // control.downscale, width=video.width // control.downscale)
        guides = clean_guides(rearrange(latents, "b c t h w -> b (t h w) c"), guide_positions(size, video=video, frame=0, grid=GRID))
        return _noisy(guides, rng) if rng is not None and control.noisy > 0 and rng.random() < control.noisy else guides

    def append_stills(self, batch: Batch, rng: random.Random) -> GuideTokens | None:
        """Append pictures of later frames: clean in 80 % of the cases, otherwise with some noise."""
        if rng.random() >= self.recipe.given.stills or batch.kind.video.num_frames == 1:
            return None
        frames = sorted(rng.sample(range(1, batch.kind.video.num_frames), rng.randint(1, MOST_STILLS)))
        stills = encode_stills(self.vae, batch, frames=frames, device=self.device)
        return stills if rng.random() < 0.8 else _noisy(stills, rng)


def _noisy(guides: GuideTokens, rng: random.Random) -> GuideTokens:
    """Add noise of a random level."""
    level = rng.random()
    noise = torch.randn(guides.values.shape, generator=torch.Generator().manual_seed(rng.getrandbits(62)))
    return replace(
        guides, values=add_noise(guides.values, noise=noise, sigma=torch.tensor(level)), levels=torch.full_like(guides.levels, level)
    )
