"""Define the calls that encode images, videos and audio into latents, and the call that reads uploaded audio."""

from dataclasses import dataclass, replace
from typing import TYPE_CHECKING, ClassVar

from aiprod_components.calls.costs import (
    AUDIO_LATENT_BYTES,
    AUDIO_TOKEN_COST,
    FLOAT32_BYTES,
    VAE_TOKEN_COST,
    WAVEFORM_BYTES_PER_SECOND,
    latent_work,
)
from aiprod_components.plan import Call, Input, Work
from aiprod_components.values import Footage, InputAudio, InputImage, LatentGrid, Track, Video, VideoShape

if TYPE_CHECKING:  # so that planning does not load torch
    from aiprod_components.tensors import AudioLatents, DecodedClip, Frames, Latents, PromptEmbeds, Tail, Waveform


class _Encoding(Call["Latents"]):
    """The base of calls that pass frames through the VAE encoder once.

    `video` is the frames' shape, from which `work` estimates the cost. A call without that field overrides `work`.
    """

    stage: ClassVar[str] = "vae_encoder"
    token_cost: ClassVar[float] = VAE_TOKEN_COST  # the cost of a token, relative to a token in the denoiser
    video: VideoShape

    def work(self, grid: LatentGrid) -> Work:
        return latent_work(grid, self.video)


@dataclass(frozen=True)
class EncodeImage(_Encoding):
    """Crop and resize an image and encode it as latents of one frame."""

    picture: InputImage | Input[Video]  # an uploaded image, or the result of an earlier step
    height: int
    width: int
    antialias: bool = True

    def work(self, grid: LatentGrid) -> Work:
        one_frame = VideoShape(1, self.height, self.width, 1.0)  # the frame rate of 1.0 is a dummy
        return latent_work(grid, one_frame)


@dataclass(frozen=True)
class EncodeFootage(_Encoding):
    """Encode `video.num_frames` frames of an uploaded or generated video, starting at frame `start`.

    `video` is the shape that the frames are resampled to: their number, size and frame rate. `control` names a filter
    that is applied to the frames before they are encoded, such as "canny" for edges. With "depth+canny", the depth is
    estimated first, and then the edges of the depth map are encoded.
    """

    footage: Footage | Input[Video]
    start: int
    video: VideoShape
    control: str | None


@dataclass(frozen=True)
class EncodeTracks(_Encoding):
    """Draw motion tracks into frames of the shape `video`, and encode these frames.

    The tracks are in the video's pixel coordinates, and may start before its first frame.
    """

    tracks: tuple[Track, ...]
    video: VideoShape


@dataclass(frozen=True)
class EncodeFlow(_Encoding):
    """Draw an optical flow from frame `start` on, and encode the drawing as the control image `control`.

    The flow's vectors are multiplied by `scale`, which converts them to pixels of `video`.
    """

    flow: str  # a .npy file in base64, which `read_flow` decodes
    start: int
    scale: float
    video: VideoShape
    control: str


@dataclass(frozen=True)
class EncodeMoved(_Encoding):
    """Encode an image whose objects have been moved along their tracks, from the first point to their position at
    `frame`.
    """

    picture: InputImage | Input[Video]
    tracks: tuple[Track, ...]
    frame: int
    height: int
    width: int

    def work(self, grid: LatentGrid) -> Work:
        return latent_work(grid, VideoShape(1, self.height, self.width, 1.0))


@dataclass(frozen=True)
class EncodeFrames(_Encoding):
    """Encode frames that were read already, as training does with its clips. `video` is their size."""

    frames: Input["Frames"]
    video: VideoShape


@dataclass(frozen=True)
class EncodeTail(_Encoding):
    """Decode the last `latent_frames` of a clip and encode them again as the start of the next clip.

    They cannot be reused as they are: a clip's first latent frame holds one video frame, all others hold several.
    """

    latents: Input["Latents"]
    video: VideoShape
    latent_frames: int

    def work(self, grid: LatentGrid) -> Work:
        tail_tokens = grid.tokens_of(replace(self.video, num_frames=grid.frames_in(self.latent_frames)))
        # The decoder is causal, so the whole clip is decoded for its last frames.
        return Work(2, grid.tokens_of(self.video), tail_tokens * grid.channels * FLOAT32_BYTES)


@dataclass(frozen=True)
class EncodeDecodedTail(_Encoding):
    """Encode the tail of a decoded clip as the start of the next clip. `video` is the tail's size."""

    clip: Input["DecodedClip"]
    video: VideoShape


@dataclass(frozen=True)
class EncodeFirstFrame(_Encoding):
    """Encode an image as the start of `video`, with the model's own pipeline. Some models encode the following frames
    as well.

    The prompt embeddings are an input because these pipelines need them before they reach the image. Some models also
    take the `last` frame. VACE takes a control video (`footage`), a `mask` for it, and reference images. The masked
    region is grey, unless `shows_masked`.
    """

    prompt_embeds: Input["PromptEmbeds"]
    picture: InputImage | Input[Video] | Input["Tail"] | None
    video: VideoShape
    last: InputImage | None = None
    footage: Footage | None = None
    mask: InputImage | Footage | None = None
    references: tuple[InputImage, ...] = ()
    shows_masked: bool = False
    start: int = 0  # the frame of `footage` at which `video` begins


@dataclass(frozen=True)
class EncodeAudio(Call["AudioLatents"]):
    """Encode an uploaded audio file or a video's audio track, from second `start` on, for the duration of `video`."""

    stage: ClassVar[str] = "audio_encoder"
    token_cost: ClassVar[float] = AUDIO_TOKEN_COST
    sound: InputAudio | Footage
    start: float
    video: VideoShape

    def work(self, grid: LatentGrid) -> Work:
        tokens = grid.audio_tokens_of(self.video)
        return Work(1, tokens, tokens * AUDIO_LATENT_BYTES)


@dataclass(frozen=True)
class ReadAudio(Call["Waveform"]):
    """Decode an uploaded audio file or a video's audio track, for the duration of `video`. The result gets it
    unchanged.
    """

    stage: ClassVar[str] = "audio_encoder"
    sound: InputAudio | Footage
    video: VideoShape

    def work(self, grid: LatentGrid) -> Work:
        return Work(1, grid.audio_tokens_of(self.video), int(self.video.seconds * WAVEFORM_BYTES_PER_SECOND))
