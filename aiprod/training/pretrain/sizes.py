"""Define the three sizes in which a new model can be trained: `tiny`, `small` and `specified`.

`specified` is the full size in AIPROD v2's specification. A size sets the networks' dimensions, the videos' shape, and the
training steps of each part. A "part" is trained on its own: a network such as the VAE, or one phase of the denoiser's training.
"""

from collections.abc import Collection, Mapping
from dataclasses import dataclass, field, replace
from typing import Literal, Self

from aiprod.training.objectives.backbones import NoiseLevels
from aiprod.training.objectives.flow import Drafts
from aiprod.training.pretrain.parts import CAMERA_PARTS, OPTIONAL_CONTROLS, PARTS
from aiprod_components.diffusion.schedulers import shifted_flow
from aiprod_components.families.model_file import ModelFile, VideoSize
from aiprod_components.models.aiprod_v2 import specified
from aiprod_components.models.configs import (
    AudioStreamConfig,
    AudioVAEConfig,
    BackboneConfig,
    UpsamplerConfig,
    VideoVAEConfig,
    VocoderConfig,
)

SizeName = Literal["tiny", "small", "specified"]


@dataclass(frozen=True)
class Crop:
    """Holds the max size of the crops that are cut from clips: their number of frames, and their side in pixels."""

    num_frames: int
    side: int


@dataclass(frozen=True)
class Size:
    """Describes a size of model, with its training defaults.

    A run's recipe (its settings) can change the networks further, in its field `design`.
    """

    model: ModelFile  # the model's defaults for serving
    vae: VideoVAEConfig
    backbone: BackboneConfig
    upsampler: UpsamplerConfig
    audio_vae: AudioVAEConfig
    vocoder: VocoderConfig
    sound_stream: AudioStreamConfig
    optimizer: Literal["muon", "adamw"]
    rate_factor: float  # multiplies the learning rates in `parts.py`, which are for the size `specified`
    steps: Mapping[str, int]  # default steps of each part
    vae_crop: Crop
    upsampler_crop: Crop
    sigmas: NoiseLevels  # the denoiser's noise levels in training
    drafts: Drafts  # the refiner's inputs in training
    rank: int  # the rank of all LoRAs
    trajectories: int  # max number of sampling trajectories that the teacher model generates for distillation
    # The denoiser trains mostly at half resolution. This fraction of its batches is at full resolution, since the pipeline
    # `ti2vid_one_stage` runs the denoiser at that resolution.
    full_fraction: float
    # A "span" is a piece of a clip that serves as one training example. The latents of spans at full resolution and of
    # control videos are costly to store or to compute, so their number is limited.
    full_spans: int  # max spans that are encoded at full resolution
    control_spans: int  # max spans that are encoded for each control LoRA
    camera_spans: int  # max spans for a camera LoRA; with only a few spans, it would learn their content instead of the camera's move
    # The noise levels of stage 2 for a new run. They override the levels in `model` and `drafts`.
    refinement_sigmas: tuple[float, ...] = (0.4, 0.3, 0.21, 0.13, 0.06, 0.0)
    rates: Mapping[str, float] = field(default_factory=dict[str, float])  # learning rates that `rate_factor` does not decide
    batches: Mapping[str, int] = field(default_factory=dict[str, int])  # batch sizes that differ from those in `parts.py`
    untuned_steps: Mapping[str, int] = field(default_factory=dict[str, int])  # replace `steps` in `without_tuning`

    def rate_of(self, part: str) -> float:
        """Return a part's default learning rate."""
        return self.rates.get(part, self._scaled_rate(part))

    def without_tuning(self, parts: Collection[str]) -> Self:
        """Return this size for a design in which these parts are other networks than those that its defaults were tuned for."""
        return replace(
            self,
            steps={**self.steps, **{part: steps for part, steps in self.untuned_steps.items() if part in parts}},
            rates={part: rate for part, rate in self.rates.items() if part not in parts},
            batches={part: batch for part, batch in self.batches.items() if part not in parts},
        )

    def for_trained_weights(self) -> Self:
        """Return this size without its raised learning rates. With them, a trained network forgets more, and learns no faster."""
        return replace(self, rates={part: min(rate, self._scaled_rate(part)) for part, rate in self.rates.items()})

    def _scaled_rate(self, part: str) -> float:
        return float(f"{PARTS[part].learning_rate * self.rate_factor:.3g}")

    def spans_of(self, part: str) -> int:
        """Return the max number of spans that a control or camera LoRA is trained on."""
        return self.camera_spans if part in CAMERA_PARTS else self.control_spans


TINY = Size(
    model=ModelFile(
        title="AIPROD v2 tiny",
        video=VideoSize(width=128, height=96, num_frames=33, frame_rate=16.0),
        num_inference_steps=24,
        guidance_scale=2.0,
        shift=1.0,
        refinement_sigmas=(0.1, 0.05, 0.0),
        distilled_sigmas=shifted_flow(8, shift=1.0),
    ),
    vae=VideoVAEConfig(
        (8, 16, 32, 64), 64, attention_heads=4, attention_window=4, residual_blocks=(0, 1, 1, 1), linear_code=True, networks=False
    ),
    backbone=replace(specified.BACKBONE, latent_channels=64, width=128, heads=2, attention_blocks=4, convolution_blocks=0, patch=1),
    upsampler=UpsamplerConfig(latent_channels=64, width=96, blocks=1, linear_map=True),
    audio_vae=AudioVAEConfig(sample_rate=16_000, window=512, hop=125, bands=64, latent_channels=32, width=128, halvings=3),
    vocoder=VocoderConfig(sample_rate=16_000, window=512, hop=125, bands=64, width=160, blocks=2),
    sound_stream=AudioStreamConfig(
        sound=BackboneConfig(latent_channels=32, width=96, heads=2, attention_blocks=2, convolution_blocks=0, periods=(0.125, 20.0)),
        video_width=128,
        bridge_width=64,
        lag=4.0,
    ),
    optimizer="muon",
    rate_factor=20.0,
    steps={
        "vae": 1500,
        "simple": 200,
        "compound": 200,
        "complex": 7000,
        "edge_cases": 100,
        "refinement": 50,
        "upsampler": 200,
        "refiner": 300,
        "distilled": 400,
        "canny": 300,
        "flow": 150,
        "preview": 40,
        "audio_vae": 250,
        "vocoder": 200,
        "sound": 200,
        "listening": 30,
        "tiny_decoder": 1000,
        **dict.fromkeys(OPTIONAL_CONTROLS, 300),
        **dict.fromkeys(CAMERA_PARTS, 600),
        # A pan shifts all places alike, which one kernel learns. A zoom's shift depends on the place.
        "camera_dolly_in": 3000,
        "camera_dolly_out": 3000,
    },
    vae_crop=Crop(num_frames=9, side=64),
    upsampler_crop=Crop(num_frames=5, side=128),
    sigmas=NoiseLevels(mean=1.7, std=1.2, highest=0.04),
    drafts=Drafts(blur=0.05, lowest=0.08, highest=0.15),
    rank=32,
    trajectories=480,
    full_fraction=0.15,
    full_spans=2000,
    control_spans=32,
    camera_spans=1000,
    refinement_sigmas=(0.1, 0.05, 0.0),  # started at a higher level, this small refiner overlays a static texture
    rates={"vae": 4e-3, "simple": 4e-3, "compound": 4e-3, "complex": 3e-3, "upsampler": 5e-4, **dict.fromkeys(CAMERA_PARTS, 1e-2)},
    batches={"vae": 4, "complex": 24},
    untuned_steps={"vae": 400, "upsampler": 1500, **dict.fromkeys(CAMERA_PARTS, 1500)},
)

SPECIFIED = Size(
    model=ModelFile(
        title="AIPROD v2",
        video=VideoSize(width=768, height=512, num_frames=97, frame_rate=24.0),
        num_inference_steps=40,
        guidance_scale=4.0,
        shift=2.05,
        refinement_sigmas=(0.909375, 0.725, 0.421875, 0.0),
        distilled_sigmas=(1.0, 0.99375, 0.9875, 0.98125, 0.975, 0.909375, 0.725, 0.421875, 0.0),
    ),
    vae=specified.VAE,
    backbone=specified.BACKBONE,
    upsampler=specified.UPSAMPLER,
    audio_vae=specified.AUDIO_VAE,
    vocoder=specified.VOCODER,
    sound_stream=specified.AUDIO_STREAM,
    optimizer="adamw",  # which the specification's rates are for
    rate_factor=1.0,
    steps={
        "vae": 20_000,
        "simple": 15_000,
        "compound": 20_000,
        "complex": 40_000,
        "edge_cases": 30_000,
        "refinement": 5_000,
        "upsampler": 10_000,
        "refiner": 15_000,
        "distilled": 4_000,
        "canny": 3_000,
        "flow": 3_000,
        "preview": 200,
        "audio_vae": 20_000,
        "vocoder": 20_000,
        "sound": 15_000,
        "listening": 2_000,
        "tiny_decoder": 20_000,
        **dict.fromkeys(OPTIONAL_CONTROLS, 3_000),
        **dict.fromkeys(CAMERA_PARTS, 3_000),
    },
    vae_crop=Crop(num_frames=17, side=128),
    upsampler_crop=Crop(num_frames=9, side=256),
    sigmas=NoiseLevels(mean=2.05, std=1.5, highest=0.05),
    drafts=Drafts(blur=0.1, lowest=0.7, highest=0.95),
    rank=64,
    trajectories=2000,
    full_fraction=0.15,
    full_spans=8000,
    control_spans=4000,
    camera_spans=4000,
)

SMALL = replace(
    SPECIFIED,
    model=TINY.model.model_copy(
        update={
            "title": "AIPROD v2 small",
            "video": VideoSize(width=384, height=256, num_frames=49, frame_rate=16.0),
            "num_inference_steps": 30,
            "guidance_scale": 3.0,
            "shift": 1.5,
            "refinement_sigmas": (0.6, 0.4, 0.2, 0.0),
            "distilled_sigmas": shifted_flow(8, shift=1.5),
        }
    ),
    vae=VideoVAEConfig((32, 64, 128, 256), 128, attention_heads=8, attention_window=8, residual_blocks=(1, 1, 2, 2), linear_code=True),
    backbone=replace(specified.BACKBONE, latent_channels=128, width=384, heads=6, attention_blocks=10, convolution_blocks=6),
    upsampler=UpsamplerConfig(latent_channels=128, width=256, blocks=2, linear_map=True),
    sound_stream=replace(
        specified.AUDIO_STREAM, sound=replace(specified.AUDIO_STREAM.sound, width=192, heads=3, attention_blocks=8), video_width=384
    ),
    optimizer="muon",
    rate_factor=8.0,
    steps={part: steps // 2 for part, steps in SPECIFIED.steps.items()},
    sigmas=NoiseLevels(mean=1.5, std=1.5, highest=0.05),
    drafts=Drafts(blur=0.1, lowest=0.4, highest=0.75),
)

SIZES: Mapping[SizeName, Size] = {"tiny": TINY, "small": SMALL, "specified": SPECIFIED}
