"""Define the calls that make a film of its shots.

Each shot is encoded as a segment of the film, and the segments are joined without being encoded again. So no call holds the raw
frames of more than two shots, and the segments of unchanged shots come from the result cache.
"""

from dataclasses import dataclass
from typing import TYPE_CHECKING, ClassVar

from aiprod_components.calls.costs import PIXELS_PER_MP4_BYTE, TINY_DECODER_TOKEN_COST
from aiprod_components.calls.decoding import DecodeVideo
from aiprod_components.plan import Call, Input, Work
from aiprod_components.values import Footage, InputAudio, LatentGrid, Video, VideoShape

if TYPE_CHECKING:  # so that planning does not load torch
    from aiprod_components.tensors import EncodedFile, Frames


@dataclass(frozen=True)
class ShotFrames:
    """The frames of one shot: `source`, fitted to the size, rate and length of `video`.

    If the shot continues another, `follows` is that shot's last frame, to which its colours are matched.
    """

    source: Input["Frames"] | Footage
    video: VideoShape
    follows: Input["EncodedFile"] | None = None


@dataclass(frozen=True)
class ShotAudio:
    """The audio of one shot, as `encoding` would give it to the shot alone. Times are in seconds.

    It begins at `start` of the film. It fades in and out while it overlaps its neighbours.
    """

    encoding: DecodeVideo
    start: float
    fade_in: float
    fade_out: float


@dataclass(frozen=True)
class FilmCall[T](Call[T]):
    """A call in which no network runs, so the decoder's replica does it on the CPU. `video` is the shape of its result."""

    stage: ClassVar[str] = "vae_decoder"
    token_cost: ClassVar[float] = TINY_DECODER_TOKEN_COST  # the smallest of the decoders' costs
    video: VideoShape

    def work(self, grid: LatentGrid) -> Work:
        return Work(1, max(grid.tokens_of(self.video), 1), self.video.pixels // PIXELS_PER_MP4_BYTE)


@dataclass(frozen=True)
class TakeLastFrame(FilmCall["EncodedFile"]):
    """Return a shot's last frame as a PNG, without a watermark."""

    shot: ShotFrames


@dataclass(frozen=True)
class EncodeSegment(FilmCall["EncodedFile"]):
    """Watermark and encode a shot's frames from `start` on. The last `fade_frames` are blended with the first of `next_shot`."""

    shot: ShotFrames
    start: int
    next_shot: ShotFrames | None = None
    fade_frames: int = 0


@dataclass(frozen=True)
class JoinSegments(FilmCall[Video]):
    """Join segments of so many frames (`lengths`) into one mp4, with the mix of the shots' audio and the music."""

    segments: tuple[Input["EncodedFile"], ...]
    lengths: tuple[int, ...]
    audio: tuple[ShotAudio, ...]
    music: InputAudio | None
    music_volume: float

    def work(self, grid: LatentGrid) -> Work:
        return Work(1, len(self.segments), self.video.pixels // PIXELS_PER_MP4_BYTE)  # copying packets takes almost no time
