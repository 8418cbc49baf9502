"""Define the calls that decode latents into frames, audio and files."""

from dataclasses import dataclass, replace
from typing import TYPE_CHECKING, ClassVar

from aiprod_components.calls.costs import (
    AUDIO_FILE_BYTES_PER_SECOND,
    AUDIO_TOKEN_COST,
    FLOAT32_BYTES,
    PIXELS_PER_MP4_BYTE,
    TINY_DECODER_TOKEN_COST,
    VAE_TOKEN_COST,
    WAVEFORM_BYTES_PER_SECOND,
)
from aiprod_components.calls.preserved import PreservedAudio, PreservedFrames
from aiprod_components.plan import Call, Input, Work
from aiprod_components.values import NPY, Footage, LatentGrid, Video, VideoShape

if TYPE_CHECKING:  # so that planning does not load torch
    from aiprod_components.tensors import AudioLatents, DecodedClip, Latents, Waveform

RAW_FRAMES = "frames"  # as `DecodeVideo.container`: return unencoded frames without a watermark, for a plugin's stage


@dataclass(frozen=True)
class DecodeAudio(Call["Waveform"]):
    """Decode the audio latents of a video's clips (one, or several consecutive ones) into one waveform.

    `video` is the shape of the whole video, which gives the waveform's length.
    `heard` has one number for each clip: how many audio latents at the clip's start repeat the previous clip's end.
    """

    stage: ClassVar[str] = "audio_decoder"
    token_cost: ClassVar[float] = AUDIO_TOKEN_COST
    clips: tuple[Input["Latents"], ...]
    video: VideoShape
    heard: tuple[int, ...] = (0,)

    def work(self, grid: LatentGrid) -> Work:
        network_calls = len(self.clips)
        average_tokens_per_clip = grid.audio_tokens_of(self.video) // len(self.clips)
        output_bytes = int(self.video.seconds * WAVEFORM_BYTES_PER_SECOND)
        return Work(network_calls, average_tokens_per_clip, output_bytes)


@dataclass(frozen=True)
class DecodeAudioFile(Call[Video]):
    """Decode audio latents into an audio file ("m4a" or "wav") that is exactly `video.seconds` long.

    The result has the type `Video`, although the file holds only audio.
    """

    stage: ClassVar[str] = "audio_decoder"
    token_cost: ClassVar[float] = AUDIO_TOKEN_COST
    audio: Input["AudioLatents"]
    video: VideoShape
    container: str = "m4a"

    def work(self, grid: LatentGrid) -> Work:
        network_calls = 1
        tokens = grid.audio_tokens_of(self.video)
        output_bytes = int(self.video.seconds * AUDIO_FILE_BYTES_PER_SECOND[self.container])
        return Work(network_calls, tokens, output_bytes)


@dataclass(frozen=True)
class DecodeClip(Call["DecodedClip"]):
    """Decode one clip of a long video once, for two uses.

    The final video shows all but its first `repeated` frames, and the next clip starts from its last `tail` frames.
    `video` is the clip's size.
    """

    stage: ClassVar[str] = "vae_decoder"
    token_cost: ClassVar[float] = VAE_TOKEN_COST
    latents: Input["Latents"]
    video: VideoShape
    repeated: int
    tail: int

    @property
    def output_bytes(self) -> int:
        # RGB frames: one byte per value for the frames that are shown, and FP32 for the tail.
        return 3 * self.video.height * self.video.width * (self.video.num_frames - self.repeated + FLOAT32_BYTES * self.tail)

    def work(self, grid: LatentGrid) -> Work:
        return Work(1, grid.tokens_of(self.video), self.output_bytes)


@dataclass(frozen=True)
class DecodeVideo(Call[Video]):
    """Decode consecutive clips into an encoded file.

    - `video`: the size of the whole result.
    - `overlap`: the frames at the start of each clip that repeat the previous clip. They are shown once.
    - `container`: "mp4" or "npy", or "png", "webp" or "jpeg" for a single frame. With RAW_FRAMES, the result is `Frames`.
    - `sound`: audio as long as the video (None: silent). In families without audio stages, the upload whose audio is
      copied.
    - `decoded`: the leading clips that `DecodeClip` has decoded already. They hold `decoded_frames` frames in all.
    - `kept_frames`, `kept_audio`: parts of an upload that replace what is decoded.

    The other fields serve the technical quality check of the result. `picture` is the image that the video should
    begin with. `drafts` were chosen by their scores, and a score below `enough` is reported as low quality.
    """

    stage: ClassVar[str] = "vae_decoder"
    token_cost: ClassVar[float] = VAE_TOKEN_COST
    clips: tuple[Input["Latents"], ...]
    video: VideoShape
    overlap: int = 0
    container: str = "mp4"
    sound: Input["Waveform"] | Footage | None = None
    picture: Input["Latents"] | None = None
    drafts: tuple[Input["Latents"], ...] = ()
    enough: float = 0.0
    decoded: tuple[Input["DecodedClip"], ...] = ()
    decoded_frames: int = 0
    kept_frames: PreservedFrames | None = None
    kept_audio: PreservedAudio | None = None

    def work(self, grid: LatentGrid) -> Work:
        clips = len(self.clips) - len(self.decoded)
        rest = replace(self.video, num_frames=self.video.num_frames - max(self.decoded_frames - self.overlap, 0))
        is_raw = self.container in (RAW_FRAMES, NPY)
        output_bytes = 3 * self.video.pixels if is_raw else self.video.pixels // PIXELS_PER_MP4_BYTE
        return Work(clips, grid.tokens_of(rest) // clips, output_bytes)


@dataclass(frozen=True)
class DecodeTiny(DecodeVideo):
    """Decode all clips with the family's tiny decoder instead of its VAE."""

    token_cost: ClassVar[float] = TINY_DECODER_TOKEN_COST

    @property
    def left_out(self) -> str:
        return "the VAE's decoder"


@dataclass(frozen=True)
class WriteFrames(DecodeVideo):
    """Encode a file from frames that a pipeline has decoded itself. The only clip is those `Frames`."""

    token_cost: ClassVar[float] = TINY_DECODER_TOKEN_COST  # no network runs, so the smallest of the decoders' costs
