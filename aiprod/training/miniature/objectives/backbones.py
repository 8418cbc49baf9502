"""Define the recipes that train the miniature's diffusion backbones on synthetic clips.

They cover the denoiser, the refiner, the control LoRAs, the distilled LoRA and the audio stream.
"""

from pathlib import Path

import torch
from pydantic import Field, PositiveInt

from aiprod.training.miniature.latent_cache import digest_of_sampling
from aiprod.training.miniature.objectives.clips import CachedClips, Captions, ClipSource
from aiprod.training.miniature.workspace import FAMILY, workspace_in
from aiprod.training.miniature.world.scenes import SceneMix
from aiprod.training.objectives.audio_stream import AudioStreamObjective, AudioStreamRecipe
from aiprod.training.objectives.distillation import DistillationObjective, DistillationRecipe
from aiprod.training.objectives.flow import FlowObjective, FlowRecipe
from aiprod.training.objectives.prompts import FrozenPromptEncoder
from aiprod_components.architectures import make_family
from aiprod_components.diffusion.schedulers import shifted_flow

# In a synthetic clip, each bounce of an object makes a click. When the model learns to follow input audio, this fraction
# of the clips has another sound instead of the click, because users record their own sounds, such as claps.
OTHER_BOUNCE_SOUND_FRACTION = 0.5
# In distillation, a caption omits each attribute, such as an object's colour, with a random probability of up to this value.
MAX_OMISSION_PROBABILITY = 0.3


class RenderedFlowRecipe(FlowRecipe):
    """Adds the synthetic clips and their captions to a flow-matching recipe."""

    cache: str  # folder of the cached latents
    clips: list[CachedClips]
    captions: Captions

    def source(self, weights: Path) -> ClipSource:
        return ClipSource(self.clips, self.captions, Path(self.cache), weights, self.device)


def flow_objective(recipe: RenderedFlowRecipe, *, output: Path) -> FlowObjective:
    """Build a recipe's objective. `output` is the model's folder: it has the networks trained so far, and gets the new one."""
    sigmas = make_family(FAMILY, weights=str(output)).sampling.distilled_sigmas
    return FlowObjective(
        recipe, workspace_in(output), recipe.source(output), load_prompt_encoder(output, recipe.device), distilled_sigmas=sigmas
    )


class RenderedDistillationRecipe(DistillationRecipe):
    """Adds the synthetic clips to the recipe that distils the denoiser into a few-step student."""

    cache: str  # folder of the cached latents and the teacher's trajectories
    size: PositiveInt  # height and width of the clips, in pixels
    num_frames: PositiveInt
    held_out: PositiveInt  # number of validation trajectories, from scenes that are not trained on
    student_steps: PositiveInt
    mix: SceneMix
    english_share: float = Field(ge=0, le=1)  # fraction of the batches whose captions are in English


def distillation_objective(recipe: RenderedDistillationRecipe, *, output: Path) -> DistillationObjective:
    family = make_family(FAMILY, weights=str(output))
    # `weight` is how often this kind of batch is drawn. There is only one kind here, so it is always drawn.
    clips = CachedClips(size=recipe.size, num_frames=recipe.num_frames, count=recipe.count, batch=recipe.batch, weight=1, mix=recipe.mix)
    captions = Captions(english_share=recipe.english_share, dropout=0, attribute_drop=MAX_OMISSION_PROBABILITY)
    source = ClipSource([clips], captions, Path(recipe.cache), output, recipe.device, held_out_clips=recipe.held_out)
    cache_key = (clips, captions, recipe.seed, recipe.held_out, recipe.student_steps, recipe.pace, recipe.pinned_share)
    return DistillationObjective(
        recipe,
        workspace_in(output),
        source,
        load_prompt_encoder(output, recipe.device),
        sigmas=shifted_flow(recipe.student_steps, shift=family.sampling.shift.at(family.grid.tokens_of(clips.video))),
        guidance_scale=family.sampling.guidance.scale,
        cache=Path(recipe.cache) / f"trajectories_{digest_of_sampling(cache_key, weights=output)}",
    )


class RenderedAudioStreamRecipe(AudioStreamRecipe):
    cache: str
    clips: list[CachedClips]
    captions: Captions
    bouncing: float = Field(ge=0, le=1)  # fraction of clips drawn from those with bounces: clicks are short and rare


def audio_stream_objective(recipe: RenderedAudioStreamRecipe, *, output: Path) -> AudioStreamObjective:
    other_hits = OTHER_BOUNCE_SOUND_FRACTION if recipe.listening else 0.0
    source = ClipSource(recipe.clips, recipe.captions, Path(recipe.cache), output, recipe.device, recipe.bouncing, other_hits)
    return AudioStreamObjective(recipe, workspace_in(output), source, load_prompt_encoder(output, recipe.device))


def load_prompt_encoder(weights: Path, device: str) -> FrozenPromptEncoder:
    return FrozenPromptEncoder(weights, device=torch.device(device))
