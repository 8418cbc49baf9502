"""Define the settings that a sampling call carries: noise levels, guidance, LoRAs, and the latents that condition the video.

Such latents are either held fixed within the video (`Pin`), or shown to the network in addition to the video (`Guide`).
"""

from dataclasses import dataclass
from functools import cached_property
from typing import TYPE_CHECKING, Literal

from aiprod_components.calls.partial_guidance import PartialGuidance
from aiprod_components.calls.skips import Skips
from aiprod_components.plan import Input
from aiprod_components.plugins.entry_points import find_sampler
from aiprod_components.values import VideoShape

if TYPE_CHECKING:  # so that planning does not load torch
    from aiprod_components.tensors import AudioLatents, Latents

# Directions of the cross-attention between audio and video.
DIRECTIONS = ("both", "sound_to_pictures", "pictures_to_sound")
NATIVE_SAMPLERS = ("unipc", "euler", "lcm")  # the choices for a model that samples with its own pipeline, as diffusers' models do
# The forward passes of a guided step: with the prompt, with the negative prompt, with some self-attention skipped
# ("perturbed"), and without cross-attention between audio and video ("isolated"). See `Guidance`.
Pass = Literal["conditional", "unconditional", "perturbed", "isolated"]

# The network evaluations per step, for each of our own samplers. The last step, to noise level 0, always takes one.
EVALUATIONS_PER_STEP: dict[str, int] = {
    "euler": 1,
    "euler_ancestral": 1,
    "heun": 2,
    "dpmpp_2m": 1,
    "res_2s": 2,
    "gradient_estimation": 1,
}


@dataclass(frozen=True)
class Projection:
    """Adaptive projected guidance (Sadat et al. 2024).

    The guidance is the difference between the conditional and the unconditional prediction.

    - `parallel`: the factor for the part of the guidance that is parallel to the conditional prediction.
    - `threshold`: the limit on the guidance's root mean square (0: no limit).
    - `momentum`: the factor with which the earlier steps' guidance is added. A negative factor subtracts it.
    """

    parallel: float = 0.0
    threshold: float = 0.0
    momentum: float = -0.5


@dataclass(frozen=True)
class Guidance:
    """How the network's predictions are combined.

    - `scale`: classifier-free guidance (1: off).
    - `rescale`: how far the guided result is rescaled to the standard deviation of the conditional prediction
      (1: completely).
    - `stg_scale`: spatiotemporal skip guidance (0: off). It steers away from a pass without self-attention in the
      blocks `stg_blocks`.
    - `interval`: the noise levels at which guidance applies, both ends included.
    - `modality_scale`: modality isolation guidance (1: off). It steers away from a pass in which video and audio do
      not attend to each other.
    """

    scale: float = 1.0
    rescale: float = 0.0
    stg_scale: float = 0.0
    stg_blocks: tuple[int, ...] = ()
    projection: Projection | None = None
    interval: tuple[float, float] = (0.0, 1.0)
    modality_scale: float = 1.0
    isolated: str = "both"  # the cross-attention that the isolated pass turns off: one of `DIRECTIONS`
    guider: str | None = None  # a plugin's guider, as PLUGIN:NAME, which replaces classifier-free guidance

    @property
    def is_none(self) -> bool:
        """Whether only the prediction with the prompt is used, at every noise level."""
        return self.scale == self.modality_scale == 1.0 and self.stg_scale == 0.0

    def passes_at(self, sigma: float) -> tuple[Pass, ...]:
        """Return the passes through the network that a step from noise level `sigma` needs."""
        guided = self.interval[0] <= sigma <= self.interval[1]
        needed: dict[Pass, bool] = {
            "conditional": True,
            "unconditional": guided and self.scale != 1.0,
            "perturbed": guided and self.stg_scale != 0.0,
            "isolated": guided and self.modality_scale != 1.0,
        }
        return tuple(kind for kind, is_needed in needed.items() if is_needed)


@dataclass(frozen=True)
class Sampling:
    """The settings of a sampling run: the noise levels, which fall to 0, guidance, the seed and the sampler.

    The levels are explicit, so that a plan says exactly what will run and stages need no scheduler. `audio_guidance`
    applies to the audio, in families that generate it.
    """

    sigmas: tuple[float, ...]
    guidance: Guidance
    seed: int
    sampler: str = "euler"  # a plugin's is named as PLUGIN:NAME
    audio_guidance: Guidance = Guidance()
    skips: Skips | None = None

    @property
    def num_inference_steps(self) -> int:
        return len(self.sigmas) - 1

    def passes_at(self, sigma: float) -> tuple[Pass, ...]:
        """Return the passes that a step from noise level `sigma` needs. Each predicts video and audio together."""
        return tuple(dict.fromkeys(self.guidance.passes_at(sigma) + self.audio_guidance.passes_at(sigma)))

    @cached_property
    def network_calls(self) -> int:
        *starts, last = (len(self.passes_at(sigma)) for sigma in self.sigmas[:-1])
        evaluations = EVALUATIONS_PER_STEP[self.sampler] if (added := find_sampler(self.sampler)) is None else added.evaluations
        return sum(starts) * evaluations + last - self.skipped_in(self.num_inference_steps)

    def skipped_in(self, steps: int) -> int:
        """Count the passes that the first `steps` skip. A pass that the previous step did not run cannot be skipped."""
        if (skips := self.skips) is None:
            return 0
        passes = [set(self.passes_at(sigma)) for sigma in self.sigmas[:steps]]
        return sum(skips.is_skipped(step, kind) for step in range(1, steps) for kind in passes[step] & passes[step - 1])


@dataclass(frozen=True)
class Pin:
    """Latents that are held fixed from video frame `frame` on: completely at strength 1, not at all at 0.

    `part` selects latent frames: the first, and the one after the last (None: all).
    """

    latents: Input["Latents"]
    frame: int
    strength: float
    part: tuple[int, int] | None = None


@dataclass(frozen=True)
class AudioPin:
    """Audio that is held fixed: the selected `part` of the audio latents, placed at audio latent `at`. `strength` is as
    in `Pin`.
    """

    sound: Input["Latents"] | Input["AudioLatents"]
    at: int
    part: tuple[int, int]
    strength: float = 1.0


@dataclass(frozen=True)
class Guide:
    """Latents that the network sees in addition to the video's: a keyframe or a reference clip, from video frame `frame` on.

    Only the first frame's image can be pinned instead: all other latent frames stand for several video frames, which an image is not.

    `video` is their size; a smaller guide covers the same view. At strength 1 they are clean, at lower strengths they are noisy.
    """

    latents: Input["Latents"]
    video: VideoShape
    frame: int
    strength: float


@dataclass(frozen=True)
class LoraUse:
    """One of the family's LoRAs, with its scale.

    `digest` hashes its file, so that the cached results of another version are not reused. `transformer` says which of
    two transformers it changes: high, low or both (None: the model has one).
    """

    name: str
    scale: float
    digest: str = ""
    transformer: str | None = None


@dataclass(frozen=True)
class Schedule:
    """Overrides for the schedule of a model's own pipeline (None: no override). `sigmas` are used unshifted, and end in
    0.
    """

    flow_shift: float | None = None
    sampler: str | None = None
    sigmas: tuple[float, ...] | None = None
    boundary_ratio: float | None = None
    guidance_scale_2: float | None = None
    partial_guidance: PartialGuidance | None = None
    skips: Skips | None = None
