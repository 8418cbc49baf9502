"""Make pictures that go with a given sound. Its audio latents are pinned in both stages, and the video carries the sound unchanged."""

from collections.abc import Mapping
from dataclasses import replace
from typing import TYPE_CHECKING, Any, ClassVar, Literal

from pydantic import Field, ValidationError

from aiprod_components.calls import EncodeSound, ReadSound, SoundPin
from aiprod_components.errors import InvalidMediaError
from aiprod_components.families.base import Family
from aiprod_components.media.sounds import probe_sound
from aiprod_components.pipelines.chunks import Chunk, ChunkRecorder, Conditioning, SoundSource, Stage1, StageChunk, first_frame
from aiprod_components.pipelines.field_types import GivenSound
from aiprod_components.pipelines.guided_request import GuidedVideo
from aiprod_components.pipelines.mixins import Upscaled
from aiprod_components.pipelines.video_request import frame_rate_of
from aiprod_components.plan import PlanBuilder, Ref
from aiprod_components.values import LatentGrid

if TYPE_CHECKING:  # so that planning does not load torch
    from aiprod_components.tensors import AudioLatents


class AudioToVideo(Upscaled, GuidedVideo, frozen=True):
    """Audio and text (and a first frame) to video. The video carries the audio unchanged."""

    needs_sound: ClassVar[bool] = True
    pipeline: Literal["audio_to_video"] = "audio_to_video"
    sound: GivenSound = Field(description="Audio to make the video for.")

    @classmethod
    def derived_defaults(cls, given: Mapping[str, Any], family: Family) -> dict[str, Any]:
        """The length of the longest video that the sound covers and the family can make.

        At least two latent frames: `check` refuses a sound that is too short for them.
        """
        try:
            seconds = probe_sound(GivenSound.model_validate(given["sound"]).sound)
        except (KeyError, ValidationError):
            return {}
        rate = frame_rate_of(given, otherwise=family.video.frame_rate)
        frames = int(min(seconds, family.limits.max_seconds, family.limits.max_frames / rate) * rate + 1e-6)
        return {"num_frames": family.grid.frames_in(max((frames - 1) // family.grid.time, 1) + 1)}

    @property
    def source_frames(self) -> int:
        """The frames that go with the given sound. Later ones belong to an extension, whose sound is generated."""
        return self.extends[0] if self.extends else self.num_frames

    def given_frames(self) -> tuple[int, float]:
        return 1, int(probe_sound(self.sound.sound) * self.frame_rate + 1e-6) + 1

    def check(self, family: Family) -> None:
        super().check(family)
        seconds, (_, most) = probe_sound(self.sound.sound), self.given_frames()
        if self.source_frames > most:
            fitting = family.grid.frames_in((int(most) - 1) // family.grid.time + 1)
            raise InvalidMediaError(
                f"sound must last {self.source_frames / self.frame_rate:.2f} s for num_frames {self.source_frames} "
                f"at frame_rate {self.frame_rate:g}, got {seconds:.2f} s; ask for num_frames at most {fitting}, or send a longer sound",
                field="sound",
            )

    def record(self, steps: PlanBuilder, family: Family) -> None:
        first = first_frame(self)
        encoded: dict[int, Ref[AudioLatents]] = {}

        def condition(steps: PlanBuilder, target: StageChunk) -> Conditioning:
            chunk, given = target.chunk, first(steps, target)
            if chunk.start + chunk.video.num_frames > self.source_frames:
                return given  # an extension's chunk
            if chunk.index not in encoded:
                encoded[chunk.index] = steps.add(chunk.name("heard"), self._encoding(chunk, family.grid))
            count = family.grid.audio_tokens_of(chunk.video)
            return replace(given, sound_pins=(SoundPin(encoded[chunk.index], 0, (0, count)),))

        stage1 = Stage1(self.sampling_of(family, is_draft=True), self.loras_of("denoiser", family), condition)
        ChunkRecorder(self, steps, family).two_stages(stage1, upscale=self.upscale, condition_refiner=condition, sound=self._sound())

    def _encoding(self, chunk: Chunk, grid: LatentGrid) -> EncodeSound:
        start = grid.audio_latent(chunk.start, frame_rate=chunk.video.frame_rate) / grid.audio_rate
        return EncodeSound(self.sound.sound, start, chunk.video)

    def _sound(self) -> SoundSource | None:
        """The given sound, unchanged. An extension's sound is decoded together with it from the latents."""
        return None if self.extends else lambda steps: steps.add("sound", ReadSound(self.sound.sound, self.video))
