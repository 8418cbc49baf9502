"""Define the basic value types: video shapes, latent grids, uploaded files and finished videos.

Planning uses them, so this module does not import torch.
"""

import hashlib
import math
from dataclasses import dataclass, field
from fractions import Fraction
from functools import cached_property

from aiprod_components.errors import InvalidRequestError

# Each of these frame rates has an NTSC variant that is slower by the factor 1000/1001. For example, 30 has 29.97.
NTSC = (24, 30, 48, 60, 120)
PLACEHOLDER = b"made "  # begins the data of an upload that is a placeholder; no file of an accepted format begins so
Track = tuple[tuple[int, float, float], ...]  # an object's path through a video, as points (frame, x, y) with x and y in pixels


@dataclass(frozen=True)
class VideoShape:
    """The size of a video: frames, pixels, frames per second."""

    num_frames: int
    height: int
    width: int
    frame_rate: float

    @property
    def pixels(self) -> int:
        """The number of pixels in all frames together."""
        return self.num_frames * self.height * self.width

    @property
    def seconds(self) -> float:
        return self.num_frames / self.frame_rate

    def describe(self) -> str:
        return f"{self.width}x{self.height}, {self.num_frames} frame{'s' if self.num_frames > 1 else ''}"


@dataclass(frozen=True)
class LatentGrid:
    """The geometry of a model's latent space.

    `time` and `space` are the VAE's compression factors: one latent covers `time` frames of `space` x `space` pixels.
    `audio_rate` is the number of audio latents per second, or 0 for a model without audio.
    """

    time: int
    space: int
    channels: int
    audio_rate: float = 0.0

    def shape_of(self, video: VideoShape) -> tuple[int, int, int, int]:
        """Return channels, latent frames, latent height and latent width of a video."""
        return (self.channels, (video.num_frames - 1) // self.time + 1, video.height // self.space, video.width // self.space)

    def latent_frame(self, frame: int) -> int:
        """Return the index of the latent frame that holds a video frame.

        The first latent frame holds one video frame, and each later one holds `time` frames.
        """
        return 0 if frame == 0 else (frame - 1) // self.time + 1

    def frames_in(self, latent_frames: int) -> int:
        """Return how many video frames a number of latent frames has."""
        return (latent_frames - 1) * self.time + 1

    def tokens_of(self, video: VideoShape) -> int:
        _, frames, height, width = self.shape_of(video)
        return frames * height * width

    def audio_tokens_of(self, video: VideoShape) -> int:
        """Return how many audio latents a video has: at least one in families with audio."""
        return max(round(video.seconds * self.audio_rate), 1) if self.audio_rate else 0

    def audio_latent(self, frame: int, *, frame_rate: float) -> int:
        """Return the audio latent that begins nearest to a video frame."""
        return round(frame / frame_rate * self.audio_rate)

    def check(self, video: VideoShape, *, space_multiple: int) -> None:
        """Raise InvalidRequestError, naming the nearest valid value, when a side or the number of frames does not fit the grid."""
        rest = self.frames_in(1)
        if (video.num_frames - rest) % self.time:
            nearest = round((video.num_frames - rest) / self.time) * self.time + rest
            raise InvalidRequestError(
                f"num_frames must be {rest} + a multiple of {self.time}, got {video.num_frames}; nearest is {nearest}", field="num_frames"
            )
        for side, value in (("height", video.height), ("width", video.width)):
            if value % space_multiple:
                nearest = max(round(value / space_multiple), 1) * space_multiple
                raise InvalidRequestError(
                    f"{side} must be a multiple of {space_multiple} for this pipeline, got {value}; nearest is {nearest}", field=side
                )


@dataclass(frozen=True, kw_only=True)
class ClipGrid(LatentGrid):
    """The latent space of a VAE that encodes clips of `time` frames into `clip_latents` each. A video is whole clips and a rest."""

    clip_latents: int
    rest_frames: int
    rest_latents: int

    def shape_of(self, video: VideoShape) -> tuple[int, int, int, int]:
        channels, _, height, width = super().shape_of(video)
        return channels, video.num_frames // self.time * self.clip_latents + self.rest_latents, height, width

    def frames_in(self, latent_frames: int) -> int:
        """Return the length of the shortest video that has so many latent frames."""
        clips = math.ceil((latent_frames - self.rest_latents) / self.clip_latents)
        return clips * self.time + self.rest_frames


@dataclass(frozen=True)
class Upload:
    """A file as it was uploaded, identified by the hash of its content."""

    data: bytes

    @cached_property
    def digest(self) -> str:
        return hashlib.sha256(self.data).hexdigest()

    @property
    def is_placeholder(self) -> bool:
        """Whether it stands for a file that is yet to be made. Planning may then read its shape, but not its content."""
        return self.data.startswith(PLACEHOLDER)

    def __repr__(self) -> str:
        return f"{type(self).__name__}({len(self.data)} bytes, sha256 {self.digest[:12]})"


@dataclass(frozen=True, repr=False)
class InputImage(Upload):
    """An encoded still image. `aspect` is its upright width over its height, set once the file has been checked."""

    aspect: float | None = field(default=None, compare=False)
    is_animated: bool = field(default=False, compare=False)  # only its first frame is read


@dataclass(frozen=True)
class FootageShape:
    """The size of a video as it is shown (upright, with square pixels), its length in seconds and its frame rate.

    `sound_seconds` is 0 if it has no readable audio. One of its `sound_tracks` is read, which has `sound_channels`.
    `crowded_frames` follow another frame too closely to be shown at `frame_rate`. Stored requests hold these names.
    """

    width: int
    height: int
    seconds: float
    frame_rate: float
    sound_seconds: float = 0.0
    sound_tracks: int = 0
    sound_channels: int = 0
    crowded_frames: int = 0

    def frames_at(self, frame_rate: float) -> int:
        """Return how many frames of a video at this rate it covers; one frame period may be missing."""
        return int(self.seconds * exact_rate(frame_rate) + 1e-6) + 1


def footage_shape(video: VideoShape, *, has_audio: bool) -> FootageShape:
    """Describe a video that AIPROD encodes, without reading its file."""
    audio = (video.seconds, 1, 2) if has_audio else (0.0, 0, 0)  # seconds, tracks and channels
    return FootageShape(video.width, video.height, video.seconds, video.frame_rate, *audio)


@dataclass(frozen=True, repr=False)
class Footage(Upload):
    """An encoded video. `shape` is set once the file has been checked."""

    shape: FootageShape | None = field(default=None, compare=False)

    @property
    def aspect(self) -> float | None:
        return None if self.shape is None else self.shape.width / self.shape.height


@dataclass(frozen=True, repr=False)
class InputAudio(Upload):
    """An encoded audio file. `seconds` and `tracks`, of which one is read, are set once the file has been checked."""

    seconds: float | None = field(default=None, compare=False)
    tracks: int = field(default=1, compare=False)


class UnenhancedPrompt(str):
    """A prompt that a language model could not enhance. `warning` tells its client why."""

    warning: str = ""


class Loss(str):
    """A warning that part of a request's `field` is not used, ending with advice. A new request must allow it, or is
    refused.
    """

    field: str

    def __new__(cls, text: str, field: str = "") -> "Loss":
        loss = super().__new__(cls, text)
        loss.field = field
        return loss


AUDIO_TYPES = {"m4a": "audio/mp4", "wav": "audio/wav"}  # media type of each audio container
NPY = "npy"  # the container of raw frames: a NumPy file, without audio
NPY_TYPE = "application/x-npy"
MAX_NPY_BYTES = 1_000_000_000  # the decoder, the moderator and the ingress each hold the whole file in memory


@dataclass(frozen=True)
class Finding:
    """What the technical check noticed: its kind, where it begins, and a sentence on it."""

    kind: str
    at_seconds: float
    text: str


@dataclass(frozen=True)
class Video:
    """An encoded result: a video (mp4, npy), an image (PNG, WebP), or audio (m4a, wav), whose width and height are 0.

    The digest hashes the raw frames, or the samples of an audio file. `findings` come from the technical check (None:
    it did not run). `quality` is the score of its draft (None: it was not scored). `thumbnails` are the thumbnail and
    the sprite sheet (None: they were not made from the raw frames).
    """

    data: bytes
    shape: VideoShape
    frames_digest: str
    media_type: str = "video/mp4"
    findings: tuple[Finding, ...] | None = None
    quality: float | None = None
    thumbnails: tuple[bytes, bytes] | None = field(default=None, repr=False)


def check_npy_size(video: VideoShape) -> None:
    """Raise InvalidRequestError if a video is too large to be delivered as raw frames."""
    if (raw_bytes := 3 * video.pixels) > MAX_NPY_BYTES:
        problem = f"output_format npy would take {raw_bytes / 1e9:.2f} GB, and the limit is {MAX_NPY_BYTES / 1e9:g} GB"
        raise InvalidRequestError(problem, field="output_format", hint="ask for a shorter or smaller video, or for mp4")


def exact_rate(frame_rate: float) -> Fraction:
    """Return the frame rate as containers store it: 23.976 is 24000/1001, and so is 23.98, as editors round it."""
    ntsc = [Fraction(1000 * whole, 1001) for whole in NTSC]
    return next((rate for rate in ntsc if abs(rate - frame_rate) < 0.005), Fraction(frame_rate).limit_denominator(1001))
