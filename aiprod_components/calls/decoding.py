"""Define the calls that decode latents into frames, audio and files."""

from dataclasses import dataclass, replace
from typing import TYPE_CHECKING, ClassVar, Self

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
    from aiprod_components.tensors import AudioLatents, DecodedClip, Latents, Tail, Waveform

RAW_FRAMES = "frames"  # as `DecodeVideo.container`: return unencoded frames without a watermark, for a plugin's stage or a film
SEGMENT = "segment"  # as `DecodeVideo.container`: an mp4 without audio that can be joined with others


@dataclass(frozen=True)
class Splice:
    """Says which frames of a chunk a video shows, for a model that continues from given frames.

    - `num_frames`: the frames that the chunk's latents decode to.
    - `overlap`: how many of its first frames repeat the video so far. They are not shown, and serve to match the colours.
    - `end`: the frames from this one on are not shown. The model had to make them, to reach a length that it can make.
    - `previous`: the frames that it repeats. Only the first chunk of a call needs them.
    """

    num_frames: int
    overlap: int
    end: int
    previous: Input["Tail"] | None = None


@dataclass(frozen=True)
class DecodeAudio(Call["Waveform"]):
    """Decode the audio latents of a video's clips (one, or several consecutive ones) into one waveform.

    `video` is the shape of the whole video, which gives the waveform's length.
    `heard` has one number for each clip: how many audio latents at the clip's start repeat the previous clip's end.
    Clips that share frames but no audio have `splices` instead, as in `DecodeVideo`.
    """

    stage: ClassVar[str] = "audio_decoder"
    token_cost: ClassVar[float] = AUDIO_TOKEN_COST
    clips: tuple[Input["Latents"], ...]
    video: VideoShape
    heard: tuple[int, ...] = (0,)
    splices: tuple[Splice, ...] = ()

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
    - `splices`: one for each clip, where a model's own pipeline has made several. They replace `overlap`.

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
    splices: tuple[Splice, ...] = ()

    def work(self, grid: LatentGrid) -> Work:
        clips = len(self.clips) - len(self.decoded)
        rest = replace(self.video, num_frames=self.video.num_frames - max(self.decoded_frames - self.overlap, 0))
        tokens = sum(grid.tokens_of(each.video) for each in self.by_chunk()) if self.splices else grid.tokens_of(rest)
        is_raw = self.container in (RAW_FRAMES, NPY)
        output_bytes = 3 * self.video.pixels if is_raw else self.video.pixels // PIXELS_PER_MP4_BYTE
        return Work(clips, tokens // clips, output_bytes)

    def by_chunk(self) -> list[Self]:
        """Return a call for all frames of each clip that is to be spliced. Without `splices`, that is this call alone."""
        if not self.splices:
            return [self]
        chunks = zip(self.clips, self.splices, strict=True)
        return [replace(self, clips=(clip,), video=replace(self.video, num_frames=each.num_frames), splices=()) for clip, each in chunks]


@dataclass(frozen=True)
class DecodeTail(DecodeVideo):
    """Decode and splice one chunk, and return only the last `num_frames` of the video so far, as a `Tail`."""

    num_frames: int = 1

    def work(self, grid: LatentGrid) -> Work:
        return replace(super().work(grid), output_bytes=3 * self.num_frames * self.video.height * self.video.width)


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
