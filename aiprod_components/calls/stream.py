"""Define the call that makes one part of a video's stream, so that playback can start before the video is finished.

A long video is generated in chunks. Each chunk becomes one "part": a short piece of mp4.
"""

from dataclasses import dataclass, replace
from typing import ClassVar

from aiprod_components.calls import PIXELS_PER_MP4_BYTE, TINY_DECODER_TOKEN_COST, VAE_TOKEN_COST, DecodeVideo
from aiprod_components.plan import Call, Work
from aiprod_components.values import LatentGrid


@dataclass(frozen=True)
class StreamPart:
    """A fragmented mp4 that plays on its own. All parts of a video have the same header, so their fragments can be
    concatenated.
    """

    number: int  # the part's index in the video, from 0
    data: bytes  # the mp4 header, followed by this part's fragment
    header_bytes: int  # the length of that header

    @property
    def added(self) -> bytes:
        """The bytes to append to the stream. Only the first part includes the header."""
        start = self.header_bytes if self.number else 0
        return self.data[start:]


@dataclass(frozen=True)
class EncodePart(Call[StreamPart]):
    """Encode one chunk's frames as a part of the stream. The chunk is decoded first, unless an earlier step did that.

    - `number`: the part's index.
    - `chunk`: the call that describes how to decode the chunk.
    - `start`: the index of the part's first frame in the whole video.
    - `repeated`: how many of the chunk's first frames overlap the previous chunk. They are left out.
    - `audio_start`: the time in the whole video, in seconds, at which the chunk's audio begins.
    """

    stage: ClassVar[str] = "vae_decoder"
    token_cost: ClassVar[float] = VAE_TOKEN_COST
    number: int
    chunk: DecodeVideo
    start: int
    repeated: int
    audio_start: float
    is_last: bool

    def work(self, grid: LatentGrid) -> Work:
        mp4_bytes = self.chunk.video.pixels // PIXELS_PER_MP4_BYTE
        encoding = Work(0, 0, mp4_bytes)  # encoding takes no network calls and no tokens
        # A chunk that is decoded already needs no pass through the VAE.
        return encoding if self.chunk.decoded else replace(encoding, network_calls=1, tokens=self.chunk.work(grid).tokens)


@dataclass(frozen=True)
class EncodeTinyPart(EncodePart):
    """Encode a part whose `chunk` is a `DecodeTiny`."""

    token_cost: ClassVar[float] = TINY_DECODER_TOKEN_COST

    @property
    def left_out(self) -> str | None:
        return self.chunk.left_out
