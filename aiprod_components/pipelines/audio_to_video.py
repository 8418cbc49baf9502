"""Define the pipeline `audio_to_video`, which generates a video for given audio.

In both stages, the audio's latents are held fixed ("pinned") while the video is denoised. The result carries the original
audio unchanged.
"""

import math
from collections.abc import Mapping
from dataclasses import replace
from typing import TYPE_CHECKING, Any, ClassVar, Literal

from pydantic import Field, ValidationError

from aiprod_components.calls import AudioPin, EncodeAudio, ReadAudio
from aiprod_components.calls.preserved import PreservedAudio
from aiprod_components.errors import InvalidMediaError
from aiprod_components.families.base import Family
from aiprod_components.media.audio import probe_audio
from aiprod_components.pipelines.features.chunks import AudioSource, Chunk, ChunkRecorder, Conditioning, Stage1, StageChunk, first_frame
from aiprod_components.pipelines.request.field_types import GivenAudio
from aiprod_components.pipelines.request.guided_request import GuidedVideo
from aiprod_components.pipelines.request.mixins import Upscaled
from aiprod_components.pipelines.request.source_clip import AUDIO_PADDING_SECONDS, covering_length
from aiprod_components.pipelines.request.video_request import frame_rate_of
from aiprod_components.plan import PlanBuilder, Ref
from aiprod_components.values import Footage, InputAudio, LatentGrid

if TYPE_CHECKING:  # so that planning does not load torch
    from aiprod_components.tensors import AudioLatents


class AudioToVideo(Upscaled, GuidedVideo, frozen=True):
    """Audio and text (and a first frame) to video. The video carries the audio unchanged."""

    needs_audio: ClassVar[bool] = True
    pipeline: Literal["audio_to_video"] = "audio_to_video"
    sound: GivenAudio = Field(description="Audio to make the video for.")

    @classmethod
    def derived_defaults(cls, given: Mapping[str, Any], family: Family) -> dict[str, Any]:
        """Default to the shortest video that lasts as long as the audio, within the family's limits. Silence fills any remainder.

        The video has at least two latent frames. If the audio is too short for those, `check` refuses the request later.
        """
        try:
            seconds = probe_audio(GivenAudio.model_validate(given["sound"]).sound)
        except KeyError, ValidationError:  # the field is missing or invalid, which the request's validation will report
            return {}
        rate = frame_rate_of(given, otherwise=family.video.frame_rate)
        # 1e-6 keeps a float such as 239.9999999 from being rounded down.
        max_frames = int(min(family.limits.max_seconds * rate + 1e-6, family.limits.max_frames))
        frames = min(_frames_to_cover(seconds, rate, family.grid), max_frames)
        # The first latent frame stands for one video frame, and each further one for `grid.time` video frames.
        latent_frames = max((frames - 1) // family.grid.time, 1) + 1
        return {"num_frames": family.grid.frames_in(latent_frames)}

    @property
    def source_frames(self) -> int:
        """The number of frames that the given audio accompanies.

        If the request extends a video, `extends` lists the video's earlier lengths, shortest first. The given audio then
        accompanies only the original video. The added frames get generated audio.
        """
        return self.extends[0] if self.extends else self.num_frames

    def trimmed_uploads(self) -> dict[str, Footage | InputAudio]:
        return {"sound": self.sound.sound}

    def frame_count_limits(self, family: Family) -> tuple[int, float]:
        # The maximum is the larger of two lengths: the audio's length plus one frame, and the audio's length rounded
        # up to a frame count that the VAE can encode.
        seconds = probe_audio(self.sound.sound)
        return 1, max(int(seconds * self.frame_rate + 1e-6) + 1, _frames_to_cover(seconds, self.frame_rate, family.grid))

    def check(self, family: Family) -> None:
        super().check(family)
        seconds = probe_audio(self.sound.sound)
        _, maximum = self.frame_count_limits(family)
        if self.source_frames > maximum:
            fitting = family.grid.frames_in((int(maximum) - 1) // family.grid.time + 1)
            raise InvalidMediaError(
                f"sound must last {self.source_frames / self.frame_rate:.2f} s for num_frames {self.source_frames} "
                f"at frame_rate {self.frame_rate:g}, got {seconds:.2f} s; ask for num_frames at most {fitting}, or send longer audio",
                field="sound",
            )

    def record(self, steps: PlanBuilder, family: Family) -> None:
        first = first_frame(self)
        encoded: dict[int, Ref[AudioLatents]] = {}

        def condition(steps: PlanBuilder, target: StageChunk) -> Conditioning:
            chunk = target.chunk
            given = first(steps, target)
            if chunk.start + chunk.video.num_frames > self.source_frames:
                return given  # an extension's chunk
            if chunk.index not in encoded:
                encoded[chunk.index] = steps.add(chunk.name("heard"), self._encoding(chunk, family.grid))
            count = family.grid.audio_tokens_of(chunk.video)
            return replace(given, audio_pins=(AudioPin(encoded[chunk.index], 0, (0, count)),))

        stage1 = Stage1(self.sampling_of(family, is_draft=True), self.loras_of("denoiser", family), condition)
        kept = PreservedAudio(self.sound.sound, ((0.0, self.source_frames / self.frame_rate),)) if self.extends else None
        ChunkRecorder(self, steps, family, kept_audio=kept).two_stages(
            stage1, upscale=self.upscale, condition_refiner=condition, sound=self._audio()
        )

    def _encoding(self, chunk: Chunk, grid: LatentGrid) -> EncodeAudio:
        start = grid.audio_latent(chunk.start, frame_rate=chunk.video.frame_rate) / grid.audio_rate
        return EncodeAudio(self.sound.sound, start, chunk.video)

    def _audio(self) -> AudioSource | None:
        """The given audio, unchanged. For an extension the audio is decoded from the latents, and the given part is
        copied over it.
        """
        return None if self.extends else lambda steps: steps.add("sound", ReadAudio(self.sound.sound, self.video))


def _frames_to_cover(seconds: float, rate: float, grid: LatentGrid) -> int:
    """Return the smallest frame count on the latent grid that covers the audio."""
    return covering_length(math.ceil((seconds - AUDIO_PADDING_SECONDS) * rate), grid)
