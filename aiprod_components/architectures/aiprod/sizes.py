"""Build the `Family` of an AIPROD v2 model. There are two sizes: the full size, which users train, and the built-in miniature."""

from dataclasses import replace
from pathlib import Path

from aiprod_components.architectures.aiprod import ARCHITECTURE
from aiprod_components.architectures.aiprod.family import MINIATURE, AiprodFamily
from aiprod_components.architectures.aiprod.folder import fetch_weights, with_folder
from aiprod_components.architectures.aiprod.options import BackboneOptions
from aiprod_components.architectures.aiprod.recognition import DENOISER_CONFIG, check_layout
from aiprod_components.calls import Guidance
from aiprod_components.diffusion.schedulers import TokenShift, shifted_flow
from aiprod_components.errors import CheckpointError, checkpoint_errors
from aiprod_components.families.base import RANDOM_WEIGHTS, Chaining, Family, Limits, SamplingDefaults
from aiprod_components.families.components import Component
from aiprod_components.families.model_file import FAMILY, MODEL_FILE
from aiprod_components.families.options import AUTO
from aiprod_components.files.presence import exists, is_file
from aiprod_components.hub.repositories import fetch_folder
from aiprod_components.miniature import SHIPPED_WEIGHTS
from aiprod_components.models.aiprod_v2.specified import AUDIO_STREAM, AUDIO_VAE, BACKBONE, TEXT_ENCODER, UPSAMPLER, VAE, VOCODER
from aiprod_components.models.configs import (
    RAFT_LARGE,
    AudioStreamConfig,
    AudioVAEConfig,
    BackboneConfig,
    PreviewConfig,
    RAFTConfig,
    RewardConfig,
    TextEncoderConfig,
    UpsamplerConfig,
    VideoVAEConfig,
    VocoderConfig,
    read_config,
)
from aiprod_components.values import LatentGrid, VideoShape

AUDIO_NETWORKS = ("audio_vae", "sound_stream", "vocoder")  # the audio networks; a model that lacks any of them makes silent videos

# A long video is made in chunks, and some chunks are decoded early, to start the next chunk. Up to this many bytes of
# those frames are kept for the final video. The limit exists because all of them end up in the decoder's RAM.
MAX_DECODED_BYTES = 64 * 2**20
# For each network: its config class, and the full-size config with which it is built for random weights.
# A network that has no such config here exists only with trained weights.
COMPONENTS = {
    "text_encoder": Component(TextEncoderConfig, TEXT_ENCODER),
    "vae": Component(VideoVAEConfig, VAE),
    "denoiser": Component(BackboneConfig, BACKBONE),
    # An upsampler scales height and width by numerator / denominator, which is 2 by default. `temporal` doubles the time axis.
    "upsampler": Component(UpsamplerConfig, UPSAMPLER),
    "temporal_upsampler": Component(UpsamplerConfig, replace(UPSAMPLER, numerator=1, temporal=True)),
    "upsampler_3_2": Component(UpsamplerConfig, replace(UPSAMPLER, numerator=3, denominator=2)),
    "upsampler_3_4": Component(UpsamplerConfig, replace(UPSAMPLER, numerator=3, denominator=4)),
    "upsampler_4_1": Component(UpsamplerConfig, replace(UPSAMPLER, numerator=4)),
    "refiner": Component(BackboneConfig, BACKBONE),
    "preview": Component(PreviewConfig),
    "reward": Component(RewardConfig),
    "raft": Component(RAFTConfig, RAFT_LARGE),
    "audio_vae": Component(AudioVAEConfig, AUDIO_VAE),
    "sound_stream": Component(AudioStreamConfig, AUDIO_STREAM),
    "vocoder": Component(VocoderConfig, VOCODER),
}


def make(name: str, weights: str | None, options: BackboneOptions) -> Family:
    """Build the family `name`. `weights` is a folder, a name on the hub, `RANDOM_WEIGHTS`, or None for the built-in miniature."""
    if weights is not None:
        check_layout(name, weights)  # refuses a diffusers model that is given one of AIPROD v2's built-in names
    is_miniature = _is_miniature(name, weights)
    # The miniature's kernels are too small to gain from bfloat16.
    # The option `reference` asks for a baseline for comparisons, without the optimizations that change rounding.
    if options.precision == AUTO and (is_miniature or options.reference):
        options = options.changed(precision="float32")
    build = _miniature if is_miniature else _full_size
    family = replace(build(weights, options), name=name)
    _check_optional(family)
    return _with_audio(family)


def _check_optional(family: Family) -> None:
    """Raise CheckpointError if an optional network has a config but no weights: it would be left out unnoticed."""
    if family.weights is None:
        return
    for network in (*AUDIO_NETWORKS, "reward"):
        config = family.weights / f"{network}.json"
        if is_file(config) and not family.has(network):
            raise CheckpointError(f"{config} has no {network}.safetensors beside it; fetch that file, or delete the config to do without")


def _is_miniature(name: str, weights: str | None) -> bool:
    """Return whether the weights have the miniature's size.

    A folder with a `model.json` is a user's model, and so never the miniature. For other folders, a built-in name tells
    the size. Under any other name, the denoiser's config tells it.
    """
    if weights is None or weights == RANDOM_WEIGHTS:
        return name == MINIATURE
    folder = fetch_weights(weights)
    if exists(folder / MODEL_FILE):
        return False
    if name in ARCHITECTURE.names:
        return name == MINIATURE
    if exists(folder / "recipe.yaml") and not exists(folder / "vae.json"):
        way_out = "serve its base model, with this folder as weights in the denoiser's user_config"
        raise CheckpointError(f"{weights} is a training run that has only a denoiser; {way_out}")
    return _denoiser_config(folder) == _denoiser_config(SHIPPED_WEIGHTS)


def _denoiser_config(folder: Path) -> BackboneConfig:
    with checkpoint_errors(folder):
        return read_config(BackboneConfig, folder / DENOISER_CONFIG)


def _with_audio(family: Family) -> Family:
    """Enable audio if the family has all audio networks."""
    if not all(family.has(network) for network in AUDIO_NETWORKS):
        return family
    config = AudioVAEConfig(**family.describe("audio_vae", family.folder_of("audio_vae")).config)
    return replace(family, grid=replace(family.grid, audio_rate=config.latent_rate))


def _full_size(weights: str | None, options: BackboneOptions) -> Family:
    """Raises CheckpointError without `weights`, so that random ones are never served by accident."""
    if weights is None:
        raise CheckpointError(f"family aiprod ships no weights: name a folder of trained ones, or {RANDOM_WEIGHTS!r} for random ones")
    specified = AiprodFamily(
        name=FAMILY,
        title="AIPROD v2: 30 attention + 18 convolution blocks, width 768",
        licence="© Averroes, all rights reserved",
        grid=LatentGrid(time=4, space=16, channels=256),
        limits=Limits(max_frames=481, min_side=64, max_side=1920, max_pixels=1920 * 1088, max_steps=100, max_prompt_bytes=4000),
        sampling=SamplingDefaults(
            num_inference_steps=40,
            guidance=Guidance(scale=4.0),
            shift=TokenShift(few_tokens=1024, few_shift=0.95, many_tokens=4096, many_shift=2.05),
            refinement_sigmas=(0.909375, 0.725, 0.421875, 0.0),
            distilled_sigmas=(1.0, 0.99375, 0.9875, 0.98125, 0.975, 0.909375, 0.725, 0.421875, 0.0),
        ),
        chaining=Chaining(window=97, overlap=3, decoded_bytes=MAX_DECODED_BYTES),
        attention_blocks=BACKBONE.attention_blocks,
        video=VideoShape(num_frames=97, height=512, width=768, frame_rate=24.0),
        components=COMPONENTS,
        options=options,
    )
    if weights == RANDOM_WEIGHTS:  # they stand for a new model
        return replace(specified, chaining=replace(specified.chaining, has_equal_chunks=True))
    return with_folder(specified, fetch_weights(weights))


def _miniature(weights: str | None, options: BackboneOptions) -> Family:
    return AiprodFamily(
        name=MINIATURE,
        is_miniature=True,
        title="AIPROD v2 miniature: a procedural world, 128x128, two seconds",
        licence="© Averroes, all rights reserved",
        grid=LatentGrid(time=4, space=16, channels=64),
        limits=Limits(max_frames=241, min_side=32, max_side=256, max_pixels=256 * 256, max_steps=100, max_prompt_bytes=500),
        sampling=SamplingDefaults(
            num_inference_steps=30,
            guidance=Guidance(scale=3.0),
            shift=TokenShift(few_tokens=144, few_shift=0.5, many_tokens=576, many_shift=1.0),
            refinement_sigmas=(0.4, 0.25, 0.1, 0.0),
            distilled_sigmas=shifted_flow(8, shift=0.5),
        ),
        chaining=Chaining(window=33, overlap=3, decoded_bytes=MAX_DECODED_BYTES),
        attention_blocks=5,
        has_flat_world=True,
        video=VideoShape(num_frames=33, height=128, width=128, frame_rate=16.0),
        components={name: Component(part.config_class) for name, part in COMPONENTS.items()},
        weights=SHIPPED_WEIGHTS if weights is None else fetch_folder(weights),
        options=options,
    )
