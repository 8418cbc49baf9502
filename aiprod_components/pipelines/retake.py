"""Define the pipeline `retake`, which regenerates a time span of an uploaded video.

The uploaded video is called the source. Outside the span, sampling holds the source's latents fixed ("pinned").
The source's own frames and audio are copied into those parts of the result.
"""

import math
from collections.abc import Mapping
from dataclasses import asdict, replace
from typing import Any, ClassVar, Literal

from pydantic import Field, ValidationError

from aiprod_components.calls import AudioPin, EncodeAudio, EncodeFootage, Pin, ReadAudio
from aiprod_components.calls.preserved import PreservedAudio, PreservedFrames
from aiprod_components.errors import InvalidMediaError, InvalidRequestError
from aiprod_components.families.base import Family
from aiprod_components.media.footage import probe_footage
from aiprod_components.pipelines.features.chunks import AudioSource, Chunk, ChunkRecorder, Conditioning, Stage1, StageChunk, first_frame
from aiprod_components.pipelines.request.field_types import Reference
from aiprod_components.pipelines.request.guided_request import GuidedVideo
from aiprod_components.pipelines.request.nearest_sizes import Size
from aiprod_components.pipelines.request.source_clip import (
    audio_warnings,
    check_clip_length,
    covering_length,
    has_readable_audio,
    max_frames_from_clip,
)
from aiprod_components.pipelines.request.video_request import MediaByField, frame_rate_of
from aiprod_components.plan import PlanBuilder
from aiprod_components.values import Footage, FootageShape, InputAudio, LatentGrid, VideoShape


class Retake(GuidedVideo, frozen=True):
    """Regenerate a span of a video, in one sampling pass at the video's size. The rest stays as it is."""

    has_stage_2: ClassVar[bool] = False
    pipeline: Literal["retake"] = "retake"
    reference_video: Reference = Field(description="The video. `strength` sets how closely the frames outside the span are kept.")
    from_seconds: float = Field(ge=0, allow_inf_nan=False, description="Start of the span, rounded to a latent frame.")
    to_seconds: float = Field(gt=0, allow_inf_nan=False, description="End of the span, rounded to a latent frame.")
    keep_sound: bool = Field(default=False, description="Keep the video's audio in the span, too.")

    @classmethod
    def derived_defaults(cls, given: Mapping[str, Any], family: Family) -> dict[str, Any]:
        """Return the source video's size, frame rate and length."""
        return defaults_of_reference(given, family)

    @property
    def source_frames(self) -> int:
        """The number of frames that come from the source video.

        A retaken video can be extended later. `extends[0]` is then its length before the first extension.
        """
        return self.extends[0] if self.extends else self.num_frames

    @property
    def span(self) -> tuple[int, int]:
        """The span's first frame, and the first frame after the span. The span is not yet rounded to latent frames."""
        begin, end = self.from_seconds * self.frame_rate, self.to_seconds * self.frame_rate
        # Round outwards to whole frames. The 1e-6 keeps a floating-point error from adding a frame.
        return math.floor(begin + 1e-6), min(math.ceil(end - 1e-6), self.source_frames)

    def cropped_uploads(self) -> MediaByField:
        """Return the uploads that are cropped to the video's frame, with the source video first."""
        return {"reference_video": self.reference_video.footage, **super().cropped_uploads()}

    def size_for_media(self, family: Family) -> Size | None:
        """Return None, which keeps the request's size. That size defaults to the source's size already."""
        return None

    def trimmed_uploads(self) -> dict[str, Footage | InputAudio]:
        """Return the uploads that are read only as far as the video lasts."""
        return {"reference_video": self.reference_video.footage}

    def frame_count_limits(self, family: Family) -> tuple[int, float]:
        """Return the min and max number of frames: the video can be no longer than its source."""
        return 1, max_frames_from_clip(self.reference_video.footage, frame_rate=self.frame_rate, grid=family.grid)

    def check(self, family: Family) -> None:
        super().check(family)
        footage = self.reference_video.footage
        shape = probe_footage(footage)
        check_clip_length(footage, num_frames=self.source_frames, frame_rate=self.frame_rate, grid=family.grid, field="reference_video")
        length = self.source_frames / self.frame_rate
        begin, end = self.span
        if self.to_seconds > max(length, shape.seconds) + 1e-6:
            raise InvalidRequestError(
                f"to_seconds must be at most {length:.4g}, the end of the video, got {self.to_seconds:g}", field="to_seconds"
            )
        if begin >= end:
            raise InvalidRequestError(
                f"from_seconds must be less than to_seconds and than {length:.4g}, the end of the video, got {self.from_seconds:g} and "
                f"{self.to_seconds:g}",
                field="from_seconds",
            )
        if self.image is not None and begin > 0:
            raise InvalidRequestError(
                f"image is for the first frame, which stays as it is where from_seconds is {self.from_seconds:g}; leave it out",
                field="image",
            )
        self._check_kept_audio(shape, family)

    def _check_kept_audio(self, shape: FootageShape, family: Family) -> None:
        if self.keep_sound and not family.makes_audio:
            raise InvalidRequestError(f"keep_sound is for audio, and {family.name} makes none; leave it out", field="keep_sound")
        if self.keep_sound and not shape.sound_seconds:
            raise InvalidMediaError("keep_sound needs audio to keep, and reference_video has none; leave it out", field="keep_sound")

    def warnings_for(self, family: Family) -> list[str]:
        return super().warnings_for(family) + (audio_warnings(self.reference_video.footage) if self.has_audio_track else [])

    def made_frames(self, grid: LatentGrid) -> tuple[int, int]:
        """Return the span in whole latent frames, which is what the model makes anew."""
        begin, end = self.span
        first = grid.latent_frame(begin)
        return grid.frames_in(first) if first else 0, grid.frames_in(grid.latent_frame(end - 1) + 1)

    def record(self, steps: PlanBuilder, family: Family) -> None:
        first = first_frame(self)
        has_audio = family.makes_audio and has_readable_audio(self.reference_video.footage)

        def condition(steps: PlanBuilder, target: StageChunk) -> Conditioning:
            given = first(steps, target)
            if target.chunk.start + target.video.num_frames > self.source_frames:
                return given  # an extension's chunk
            pins = (*given.pins, *self._pins(steps, target.chunk, family.grid))
            return replace(given, pins=pins, audio_pins=self._audio_pins(steps, target.chunk, family.grid) if has_audio else ())

        stage1 = Stage1(self.sampling_of(family, is_draft=False), self.loras_of("denoiser", family), condition)
        audio = self._audio(family)
        kept_audio = self._kept_audio() if audio is None else None
        recorder = ChunkRecorder(self, steps, family, kept_frames=self._kept_frames(family.grid), kept_audio=kept_audio)
        recorder.one_stage(stage1, sound=audio)

    def _around(self, begin: int, end: int) -> tuple[tuple[int, int], ...]:
        """Return the source's frames before and after these. A strength below 1 asks the model to change them too."""
        spans = ((0, begin), (end, self.source_frames)) if self.reference_video.strength == 1 else ()
        return tuple((first, behind) for first, behind in spans if first < behind)

    def _kept_frames(self, grid: LatentGrid) -> PreservedFrames | None:
        """Return the frames to copy from the source. At a doubled rate there are none: they would flicker against the
        decoded ones.
        """
        spans = self._around(*self.made_frames(grid))
        return PreservedFrames(self.reference_video.footage, spans) if spans and not self.double_frame_rate else None

    def _kept_audio(self) -> PreservedAudio | None:
        spans = ((0, self.source_frames),) if self.keep_sound else self._around(*self.span)
        seconds = tuple((first / self.frame_rate, behind / self.frame_rate) for first, behind in spans)
        return PreservedAudio(self.reference_video.footage, seconds) if seconds else None

    def _audio(self, family: Family) -> AudioSource | None:
        """Return the source's audio if it is preserved or the family makes none; silence for a silent source. None:
        decode it from the latents.
        """
        if not has_readable_audio(self.reference_video.footage):
            return lambda steps: None
        if not family.makes_audio:
            return lambda steps: self.reference_video.footage
        if not self.keep_sound or self.extends:
            return None
        return lambda steps: steps.add("sound", ReadAudio(self.reference_video.footage, self.video))

    def _pins(self, steps: PlanBuilder, chunk: Chunk, grid: LatentGrid) -> tuple[Pin, ...]:
        source = steps.add(chunk.name("source"), EncodeFootage(self.reference_video.footage, chunk.start, chunk.video, None))
        strength = self.reference_video.strength
        first, behind = self._regenerated_frames(chunk, grid)
        count = grid.shape_of(chunk.video)[1]
        before = Pin(source, 0, strength, (0, first))
        after = Pin(source, grid.frames_in(behind) if behind else 0, strength, (behind, count))
        return tuple(pin for pin in (before, after) if pin.part is not None and pin.part[0] < pin.part[1])

    def _regenerated_frames(self, chunk: Chunk, grid: LatentGrid) -> tuple[int, int]:
        """The latent frames of a chunk that show a part of the span: the first, and the one after the last."""
        begin, end = (min(max(frame - chunk.start, 0), chunk.video.num_frames) for frame in self.span)
        return (grid.latent_frame(begin), grid.latent_frame(end - 1) + 1) if begin < end else (0, 0)

    def _audio_pins(self, steps: PlanBuilder, chunk: Chunk, grid: LatentGrid) -> tuple[AudioPin, ...]:
        rate = chunk.video.frame_rate
        count = grid.audio_tokens_of(chunk.video)
        start = grid.audio_latent(chunk.start, frame_rate=rate) / grid.audio_rate
        source = steps.add(chunk.name("source_sound"), EncodeAudio(self.reference_video.footage, start, chunk.video))
        first, behind = self._regenerated_audio(chunk, grid)
        parts = ((0, first), (behind, count))
        return tuple(AudioPin(source, part[0], part, self.reference_video.strength) for part in parts if part[0] < part[1])

    def _regenerated_audio(self, chunk: Chunk, grid: LatentGrid) -> tuple[int, int]:
        """The audio latents that play while those latent frames are shown: the first, and the one after the last."""
        rate = chunk.video.frame_rate
        count = grid.audio_tokens_of(chunk.video)
        first, behind = self._regenerated_frames(chunk, grid)
        if self.keep_sound or first == behind:
            return 0, 0
        begin = grid.frames_in(first) / rate if first else 0.0
        end = grid.frames_in(behind) / rate
        return math.floor(begin * grid.audio_rate), min(math.ceil(end * grid.audio_rate) + 1, count)


def defaults_of_reference(given: Mapping[str, Any], family: Family) -> dict[str, Any]:
    """Return size, frame rate and length of the given `reference_video`, or the nearest that the family supports."""
    if (own := shape_of_reference(given, family)) is None:
        return {}
    frames = min(covering_length(own.num_frames, family.grid), family.limits.max_frames)
    return {**asdict(own), "num_frames": family.grid.frames_in((frames - 1) // family.grid.time + 1)}


def shape_of_reference(given: Mapping[str, Any], family: Family) -> VideoShape | None:
    """Return the shape of the given `reference_video`, or the nearest that the family supports. None: it is missing or invalid."""
    try:
        shape = probe_footage(Reference.model_validate(given["reference_video"]).footage)
    except KeyError, ValidationError:
        return None
    rate = frame_rate_of(given, otherwise=possible_rate(shape))
    height, width = _supported_size(shape, family)
    return VideoShape(min(shape.frames_at(rate) - 1, family.limits.max_frames), height, width, rate)


def possible_rate(shape: FootageShape) -> float:
    """Return a clip's frame rate, or the nearest that a request can have."""
    return min(max(shape.frame_rate, 1.0), 120.0)


def _supported_size(shape: FootageShape, family: Family) -> tuple[int, int]:
    """Return height and width on the family's grid: the video's own, or smaller ones of its aspect when they exceed the limits."""
    limits = family.limits
    space = family.grid.space
    scale = min(limits.max_side / max(shape.height, shape.width), math.sqrt(limits.max_pixels / (shape.height * shape.width)))
    sides = (shape.height, shape.width)
    steps = [round(side / space) for side in sides]
    if scale < 1 or math.prod(steps) * space**2 > limits.max_pixels:  # rounding up can exceed the limit too
        steps = [math.floor(side * min(scale, 1) / space) for side in sides]
    height, width = (max(step, math.ceil(limits.min_side / space)) * space for step in steps)
    return height, width
