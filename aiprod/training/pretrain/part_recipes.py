"""Derive the training recipe of each part of a new model from the recipe of the whole model.

A part is a network such as the VAE, or one phase of the denoiser's training (`parts.py`). A part's recipe has its
network's config, its loss weights and its schedule.
"""

from collections.abc import Callable, Mapping
from dataclasses import replace
from typing import Any, cast

from aiprod.training.objectives.audio import AudioVAERecipe, VocoderRecipe
from aiprod.training.objectives.audio_stream import AudioStreamRecipe
from aiprod.training.objectives.backbones import GRID, LoraSettings, NoiseLevels
from aiprod.training.objectives.base import BaseRecipe, RecipeSchedule
from aiprod.training.objectives.distillation import DistillationRecipe
from aiprod.training.objectives.flow import Camera, ConditioningProbabilities, Control, FlowRecipe
from aiprod.training.objectives.preview import PreviewRecipe
from aiprod.training.objectives.tiny_decoder import TinyDecoderRecipe
from aiprod.training.objectives.upsampler import UpsamplerRecipe
from aiprod.training.objectives.vae import VAERecipe
from aiprod.training.pretrain.parts import CAMERA_PARTS, OPTIONAL_CONTROLS, PHASES, REQUIRED
from aiprod.training.pretrain.progress import Round
from aiprod.training.pretrain.recipe import ModelRecipe
from aiprod_components.models.configs import PreviewConfig
from aiprod_components.models.tiny_decoder_file import TinyDecoderConfig

# The probabilities that training gives the denoiser clean frames as conditioning. The frames are the first latent frame
# (`first`), the first two to four latent frames (`beginning`), or one to three keyframes (`stills`).
CONDITIONING_PROBABILITIES = ConditioningProbabilities(first=0.15, beginning=0.15, stills=0.2)
# Regex for the layers of a LoRA that covers the whole transformer. `leave` is the name of its output layers.
ALL_LAYERS = "attention|feed_forward|convolution|leave"
# A camera move shifts the image from frame to frame. So its LoRA also needs the layers that see neighbouring frames, and positions.
CAMERA_LAYERS = rf"{ALL_LAYERS}|^image\.|^from_stem|^to_head|^absolute"
# The VAE has a "linear code": a PCA of pixel blocks, to which the VAE's layers add a correction. The PCA is fitted
# before training, on at most this many crops of clips.
MAX_FITTED_CROPS = 4096
MAX_STATISTICS_CROPS = 256  # max crops on which the latents' mean and standard deviation are measured
TEACHER_STEPS_PER_STEP = 3  # in distillation, the teacher's steps per step of the student
# A finished part can be trained further, in another "round". Each further round adds this offset to the seed, so that
# it draws other clips and other noise.
ROUND_SEED_OFFSET = 1_000_000
# The VAE's KL weight. AIPROD v2's specification says 0.1, but that would pull the latents towards zero, and the
# encoder's layers would learn to cancel the linear code.
KL_WEIGHT = 1e-6
SEAM_WEIGHT = 0.03  # hides the grid of blocks. At 0.1 it costs half a decibel


def vae_recipe(recipe: ModelRecipe, part: str) -> VAERecipe:
    """Return the recipe of the video VAE."""
    return VAERecipe(
        component="vae",
        model=recipe.preset.vae,
        start_from=None,
        l1_weight=0.05,
        kl_weight=KL_WEIGHT,
        seam_weight=SEAM_WEIGHT if recipe.design.restorer else 0.0,
        augmented=recipe.design.restorer,
        statistics_clips=min(MAX_STATISTICS_CROPS, _clips_seen(recipe, part)),
        fitted_batches=_fitted_batches(recipe, part),
        **_common_fields(recipe, part),
    )


def phase_recipe(recipe: ModelRecipe, part: str) -> FlowRecipe:
    """Return the recipe of one of the denoiser's five phases.

    The first phase is "simple". Each later phase starts from the denoiser's weights of the previous phase. The last
    phase, "refinement", trains a LoRA, which is then merged into the denoiser.
    """
    size = recipe.preset
    is_last = part == "refinement"
    return FlowRecipe(
        component="denoiser",
        model=size.backbone,
        start_from=None if part == "simple" else "denoiser",
        sigmas=size.sigmas,
        given=CONDITIONING_PROBABILITIES,
        stress=PHASES[part],
        caption_noise=recipe.caption_noise,
        merged=LoraSettings(rank=size.rank, modules=ALL_LAYERS) if is_last else None,
        stored_as="float16" if is_last else "float32",
        **_common_fields(recipe, part),
    )


def upsampler_recipe(recipe: ModelRecipe, part: str) -> UpsamplerRecipe:
    return UpsamplerRecipe(component=part, model=recipe.preset.upsampler, blur=0.03, **_common_fields(recipe, part))


def refiner_recipe(recipe: ModelRecipe, part: str) -> FlowRecipe:
    return FlowRecipe(
        component="refiner",
        model=recipe.preset.backbone,
        start_from="denoiser",
        sigmas=NoiseLevels(mean=1.0, std=1.2, highest=0.2),
        given=CONDITIONING_PROBABILITIES,
        drafts=recipe.preset.drafts,
        caption_noise=recipe.caption_noise,
        **_common_fields(recipe, part),
    )


def distillation_recipe(recipe: ModelRecipe, part: str) -> DistillationRecipe:
    return DistillationRecipe(
        component="distilled",
        teacher="denoiser",
        rank=recipe.preset.rank,
        modules=ALL_LAYERS,
        count=min(recipe.preset.trajectories, _clips_seen(recipe, part)),
        batch=recipe.parts[part].micro_batch,
        pace=TEACHER_STEPS_PER_STEP,
        pinned_share=0.2,
        **_common_fields(recipe, part),
    )


def control_recipe(recipe: ModelRecipe, part: str) -> FlowRecipe:
    return FlowRecipe(
        component=cast(Any, part),
        model=recipe.preset.backbone,
        start_from="denoiser",
        sigmas=recipe.preset.sigmas,
        given=CONDITIONING_PROBABILITIES,
        control=Control(name=part, rank=recipe.preset.rank, modules="attention_blocks", noisy=0.1),
        **_common_fields(recipe, part),
    )


def camera_recipe(recipe: ModelRecipe, part: str) -> FlowRecipe:
    return FlowRecipe(
        component="camera",
        model=recipe.preset.backbone,
        start_from="denoiser",
        sigmas=recipe.preset.sigmas,
        given=CONDITIONING_PROBABILITIES,
        camera=Camera(move=CAMERA_PARTS[part], rank=recipe.preset.rank, modules=CAMERA_LAYERS),
        **_common_fields(recipe, part),
    )


def preview_recipe(recipe: ModelRecipe, part: str) -> PreviewRecipe:
    model = PreviewConfig(recipe.preset.vae.latent_channels, patch=8)
    return PreviewRecipe(component="preview", model=model, ridge=1e-3, threads=recipe.threads, device=recipe.device)


def tiny_decoder_config(recipe: ModelRecipe) -> TinyDecoderConfig:
    """Choose the form `super`. The others squash latents, and the first channels of a linear code are far larger than 1."""
    channels = recipe.preset.vae.latent_channels
    return TinyDecoderConfig("super", replace(GRID, channels=channels), (channels, channels // 2, channels // 4, channels // 4))


def tiny_decoder_recipe(recipe: ModelRecipe, part: str) -> TinyDecoderRecipe:
    return TinyDecoderRecipe(
        component="tiny_decoder", model=tiny_decoder_config(recipe), l1_weight=0.05, noise=0.1, **_common_fields(recipe, part)
    )


def audio_vae_recipe(recipe: ModelRecipe, part: str) -> AudioVAERecipe:
    return AudioVAERecipe(component="audio_vae", model=recipe.preset.audio_vae, kl_weight=1e-4, **_common_fields(recipe, part))


def vocoder_recipe(recipe: ModelRecipe, part: str) -> VocoderRecipe:
    return VocoderRecipe(component="vocoder", model=recipe.preset.vocoder, blur=0.05, **_common_fields(recipe, part))


def audio_recipe(recipe: ModelRecipe, part: str) -> AudioStreamRecipe:
    listening = part == "listening"
    return AudioStreamRecipe(
        component="sound_stream",
        model=recipe.preset.sound_stream,
        start_from="sound_stream" if listening else None,
        listening=listening,
        sigmas=NoiseLevels(mean=0.3, std=1.3),
        given=0.35,
        apart=0.15,
        **_common_fields(recipe, part),
    )


RECIPES: Mapping[str, Callable[[ModelRecipe, str], Any]] = {
    "vae": vae_recipe,
    **dict.fromkeys(PHASES, phase_recipe),
    "upsampler": upsampler_recipe,
    "refiner": refiner_recipe,
    "distilled": distillation_recipe,
    "canny": control_recipe,
    "flow": control_recipe,
    "preview": preview_recipe,
    "audio_vae": audio_vae_recipe,
    "vocoder": vocoder_recipe,
    "sound": audio_recipe,
    "listening": audio_recipe,
    "tiny_decoder": tiny_decoder_recipe,
    **dict.fromkeys(OPTIONAL_CONTROLS, control_recipe),
    **dict.fromkeys(CAMERA_PARTS, camera_recipe),
}


def recipe_of_round(recipe: ModelRecipe, left: Round, *, goes_on: bool) -> Any:
    """Return the recipe of a round's objective. If it `goes_on`, it begins with the weights that its network has now."""
    made = RECIPES[left.part](recipe, left.part)
    if isinstance(made, PreviewRecipe):  # which is fitted whole
        return made
    changes = {
        "schedule": made.schedule.model_copy(update={"steps": left.steps}),
        "seed": made.seed + ROUND_SEED_OFFSET * (left.number - 1),
    }
    return made.model_copy(update=changes | (_going_on(made, left.part) if goes_on else {}))


def _going_on(made: BaseRecipe, part: str) -> dict[str, Any]:
    for field in ("control", "camera"):
        if (lora := getattr(made, field, None)) is not None:
            return {field: lora.model_copy(update={"start_from": part})}
    # The other networks were trained on the two VAEs' latents, so these stay as they are.
    steady = {"vae": {"frozen_encoder": True}, "audio_vae": {"kept": 1.0}}
    return {"start_from": made.component, **steady.get(part, {})}


def _common_fields(recipe: ModelRecipe, part: str) -> dict[str, Any]:
    settings = recipe.parts[part]
    schedule = RecipeSchedule(
        steps=settings.steps,
        learning_rate=settings.learning_rate,
        warmup=0.03,
        hold=recipe.rate_hold if part in PHASES else 0.0,
        checkpoint_every_seconds=recipe.save_every_seconds,
    )
    return {
        "schedule": schedule,
        "seed": recipe.seed * 2 * len(REQUIRED) + 2 * list(RECIPES).index(part),  # a teacher takes the next one
        "optimizer": recipe.preset.optimizer,
        "accumulation": settings.batch // settings.micro_batch,
        **recipe.model_dump(include={"threads", "device", "precision", "checkpointing", "offloaded"}),
    }


def _clips_seen(recipe: ModelRecipe, part: str) -> int:
    return recipe.parts[part].steps * recipe.parts[part].batch


def _fitted_batches(recipe: ModelRecipe, part: str) -> int:
    return max(min(MAX_FITTED_CROPS, _clips_seen(recipe, part)) // recipe.parts[part].micro_batch, 1)
