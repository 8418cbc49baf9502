"""Define the pipeline `text_to_audio`, which generates an audio file from a prompt, without video."""

import math
from collections.abc import Mapping
from dataclasses import replace
from typing import Annotated, Any, ClassVar, Literal

from pydantic import Field

from aiprod_components.calls import DecodeAudioFile, DenoiseAudio, Guidance
from aiprod_components.errors import InvalidRequestError
from aiprod_components.families.base import Family
from aiprod_components.pipelines.request.field_types import FrameRate, OneOf, Prompt, SkipGuidance
from aiprod_components.pipelines.request.guided_request import GuidedRequest
from aiprod_components.pipelines.request.mixins import WithLoras
from aiprod_components.plan import PlanBuilder
from aiprod_components.values import AUDIO_TYPES, VideoShape


class TextToAudio(GuidedRequest, WithLoras, frozen=True):
    """Text to audio only, in one stage. The guidance fields apply to the audio."""

    needs_audio: ClassVar[bool] = True
    has_stage_2: ClassVar[bool] = False
    has_frames: ClassVar[bool] = False  # the result is an audio file
    pipeline: Literal["text_to_audio"] = "text_to_audio"
    prompt: Prompt = Field(description="What to hear, in any language.")
    num_frames: int = Field(description="Length in frames, at `frame_rate`. Any number is allowed.")
    frame_rate: FrameRate = Field(description="Frames per second, the unit of the length.")
    output_format: Annotated[str, OneOf(tuple(AUDIO_TYPES))] = Field(default="m4a", description="m4a (AAC) or wav (16 bits per sample).")

    @classmethod
    def derived_defaults(cls, given: Mapping[str, Any], family: Family) -> dict[str, Any]:
        """Return the defaults of the guidance fields. They are the family's settings for audio, not for video."""
        guidance = family.sampling.audio_guidance
        return {"guidance_scale": guidance.scale, "guidance_rescale": guidance.rescale, "skip_guidance": SkipGuidance.of(guidance)}

    @property
    def video(self) -> VideoShape:
        """A video shape with a height and width of 0. It only carries the audio's length."""
        return VideoShape(self.num_frames, 0, 0, self.frame_rate)

    def lengths(self, family: Family) -> range:
        """Return the valid values of `num_frames`.

        The audio must last at least one audio latent; `audio_rate` is the number of these latents per second.
        It may last at most `chaining.seconds`, which is the longest chunk that the model generates at once.
        """
        max_seconds = min(family.limits.max_seconds, family.chaining.seconds)
        maximum = min(family.limits.max_frames, int(max_seconds * self.frame_rate + 1e-6))  # 1e-6 absorbs rounding errors
        return range(math.ceil(self.frame_rate / family.grid.audio_rate), maximum + 1)

    def check_shape(self, family: Family) -> None:
        family.limits.check_length(self.video)
        seconds = self.num_frames / self.frame_rate
        minimum = 1 / family.grid.audio_rate
        maximum = family.chaining.seconds
        if not minimum <= seconds <= maximum:
            more = "more" if seconds < minimum else "fewer"
            raise InvalidRequestError(
                f"num_frames must last {minimum:g} s at least and {maximum:g} s at most, got {self.num_frames} at frame_rate "
                f"{self.frame_rate:g}; ask for {more} frames",
                field="num_frames",
            )

    def record(self, steps: PlanBuilder, family: Family) -> None:
        (prompt,) = self.encode_texts(steps, self.texts(steps, family))
        # Use the noise schedule of stage 1 drafts, which fits any length. The request's guidance applies to the
        # audio, so no separate audio guidance is needed.
        sampling = replace(self.sampling_of(family, is_draft=True)(self.video, self.seed), audio_guidance=Guidance())
        draft = steps.add("draft", DenoiseAudio(prompt, self.video, sampling, self.loras_of("denoiser", family)))
        steps.add("sound", DecodeAudioFile(draft, self.video, self.output_format))
