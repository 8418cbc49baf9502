"""Read an AIPROD v2 model folder, local or on the hub, and apply its configs and `model.json` to the family."""

from contextlib import suppress
from dataclasses import replace
from pathlib import Path, PurePosixPath

from aiprod_components.architectures.aiprod.family import AiprodFamily
from aiprod_components.calls import Guidance
from aiprod_components.diffusion.schedulers import TokenShift
from aiprod_components.errors import CheckpointError, InvalidRequestError
from aiprod_components.families.base import Limits, SamplingDefaults
from aiprod_components.families.magnitudes import read_tables
from aiprod_components.families.model_file import LORA_FILES, MAGNITUDES_FILE, MODEL_FILE, TOKENIZER_FILES, ModelFile, damaged
from aiprod_components.files.presence import is_file
from aiprod_components.hub.repositories import fetch_model, find_name
from aiprod_components.models.configs import BackboneConfig, VideoVAEConfig, read_config
from aiprod_components.models.tiny_decoder_file import TINY_DECODER_FILE
from aiprod_components.values import VideoShape

# What is shown as the licence of a model that a user has trained.
OWN_LICENCE = "set by whoever trained it; see README.md in its folder"
UPSCALE = 2  # the final video's height and width, divided by those of stage 1
MAX_LENGTH_FACTOR = 5  # the family's `max_frames` is raised to allow at least this many times the default video's length


def fetch_weights(weights: str) -> Path:
    """Return the local folder of the weights, downloading it first if they are on the hub. Raises CheckpointError."""
    if (hub_model := find_name(weights)) is None:  # `weights` is a local path
        return Path(weights)
    # `fetch_model` below downloads the weights and configs. A model with a `model.json` (MODEL_FILE) may have more to
    # download: a README, and LoRAs and a tokenizer in subfolders.
    if MODEL_FILE in hub_model.sizes:  # the keys of `sizes` are the paths of the repository's files
        patterns = (*LORA_FILES, *TOKENIZER_FILES)
        nested_files = [file for file in hub_model.sizes if file.count("/") == 1]
        wanted = [file for file in nested_files if any(PurePosixPath(file).match(pattern) for pattern in patterns)]
        hub_model.fetch(wanted)
        hub_model.fetch_notes(["README.md"])  # this download is allowed to fail
    return fetch_model(hub_model)


def with_folder(family: AiprodFamily, folder: Path) -> AiprodFamily:
    """Return the family updated from the files in a model folder. Raises CheckpointError for a damaged `model.json`."""
    family = _with_sizes(replace(family, weights=folder), folder)  # reads the numbers of channels and blocks
    if is_file(folder / TINY_DECODER_FILE):  # the model has its own tiny decoder, a small and fast stand-in for the VAE's
        family = replace(family, tiny_decoder=folder / TINY_DECODER_FILE)
    if (model := ModelFile.read(folder)) is None:
        return family
    video = VideoShape(**model.video.model_dump())  # the shape of the model's default video
    try:
        # One latent covers `grid.space` pixels of each side. Stage 1's smaller video must also have whole latents.
        family.grid.check(video, space_multiple=UPSCALE * family.grid.space)
    except InvalidRequestError as error:
        raise damaged(folder, f"video.{error.message}") from error
    # The size at which stage 1 generates.
    draft = replace(video, height=video.height // UPSCALE, width=video.width // UPSCALE)
    return replace(
        family,
        title=model.title,
        licence=OWN_LICENCE,
        video=video,
        limits=_widened(family.limits, model, draft=draft),
        sampling=_sampling_of(model),
        trained_magnitudes=read_tables(folder / MAGNITUDES_FILE) if is_file(folder / MAGNITUDES_FILE) else (),
        chaining=replace(family.chaining, window=video.num_frames, has_equal_chunks=True),
    )


def _with_sizes(family: AiprodFamily, folder: Path) -> AiprodFamily:
    """Take channels and blocks from the configs. A missing or damaged one is reported by the stage that loads it."""
    channels = family.grid.channels
    blocks = family.attention_blocks
    with suppress(CheckpointError, OSError):
        denoiser: BackboneConfig = read_config(BackboneConfig, folder / "denoiser.json")
        channels = denoiser.latent_channels
        blocks = denoiser.attention_blocks
    with suppress(CheckpointError, OSError):
        channels = read_config(VideoVAEConfig, folder / "vae.json").latent_channels
    return replace(family, grid=replace(family.grid, channels=channels), attention_blocks=blocks)


def _widened(limits: Limits, model: ModelFile, *, draft: VideoShape) -> Limits:
    """Return limits that also admit the model's own video, its draft, its steps and long videos."""
    video = model.video
    return replace(
        limits,
        max_frames=max(limits.max_frames, MAX_LENGTH_FACTOR * (video.num_frames - 1) + 1),
        min_side=min(limits.min_side, draft.height, draft.width),
        max_side=max(limits.max_side, video.height, video.width),
        max_pixels=max(limits.max_pixels, video.height * video.width),
        max_steps=max(limits.max_steps, model.num_inference_steps),
    )


def _sampling_of(model: ModelFile) -> SamplingDefaults:
    return SamplingDefaults(
        num_inference_steps=model.num_inference_steps,
        guidance=Guidance(scale=model.guidance_scale),
        shift=TokenShift(few_tokens=1, few_shift=model.shift, many_tokens=2, many_shift=model.shift),
        refinement_sigmas=model.refinement_sigmas,
        distilled_sigmas=model.distilled_sigmas,
    )
