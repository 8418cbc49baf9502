"""Split a video's decoded frames into scenes at its cuts, and split each scene into pieces short enough for a training clip.

Frames wait in a temporary file, the "spool", until their piece is complete. So memory does not grow with the length or
the size of clips.
"""

import os
from collections import deque
from collections.abc import Iterator
from dataclasses import dataclass
from typing import BinaryIO

import numpy as np
from jaxtyping import UInt8
from PIL import Image

from aiprod.training.data.cuts import HEIGHT, WIDTH, CutFinder
from aiprod.training.data.defects import is_blank
from aiprod_components.media.archives import Frame, Planes

MAX_GAP_SECONDS = 1.0  # a longer gap between two frames, in seconds, ends a scene
# A piece is complete only when the decoder has passed its end by LOOKAHEAD_SECONDS and by LOOKAHEAD_FRAMES. Detecting a
# cut needs the frames after the cut, and a piece's audio may come later in the file than its frames.
LOOKAHEAD_SECONDS = 1.5
LOOKAHEAD_FRAMES = 4
# Conversion from YUV to RGB (BT.709, limited range): subtract the offsets, then multiply by the matrix.
YUV_OFFSETS = np.array([16, 128, 128], np.float32)
YUV_TO_RGB = np.array([[1.164, 1.164, 1.164], [0.0, -0.213, 2.112], [1.793, -0.533, 0.0]], np.float32)


@dataclass(frozen=True)
class SpooledFrame:
    """Describes a frame that waits in the spool file."""

    at: float  # timestamp in seconds
    slot: int  # position in the spool file, counted in frames
    is_blank: bool


@dataclass(frozen=True)
class Piece:
    """Lists consecutive frames of one scene.

    Get their pixels with `SceneSplitter.read` before you take the next piece, because their slots are then reused.
    """

    frames: list[SpooledFrame]
    begins_scene: bool
    is_full: bool  # the piece has the max length, and its scene continues after it


class SceneSplitter:
    """Divides each scene into pieces of `max_seconds` seconds and a shorter last piece. `spool` is an empty temporary file."""

    def __init__(self, spool: BinaryIO, *, max_seconds: float) -> None:
        self._spool = spool.fileno()
        self._max_seconds = max_seconds
        self._finder = CutFinder()
        self._waiting = deque[SpooledFrame]()  # the frames that belong to no piece yet
        self._free = list[int]()  # slots of the spool file that can be reused
        self._begins_scene = True  # whether the next piece is the first of its scene
        self._shapes: list[tuple[int, ...]] = []  # shapes of a frame's Y, U and V planes

    def add(self, frame: Frame) -> Iterator[Piece]:
        """Take a frame, and yield the pieces that are complete."""
        if self._waiting and frame.at - self._waiting[-1].at > MAX_GAP_SECONDS:
            yield from self.end()
        small = _small_image(frame.planes)
        self._finder.add_frame(frame.at, small)
        self._waiting.append(SpooledFrame(frame.at, self._store(frame.planes), is_blank(small)))
        while len(self._waiting) > LOOKAHEAD_FRAMES and self._is_known(self._waiting[0].at + self._max_seconds):
            yield from self._take()

    def end(self) -> Iterator[Piece]:
        """Yield all that waits. The next frame begins another scene."""
        while self._waiting:
            yield from self._take()
        self._finder = CutFinder()
        self._begins_scene = True

    def read(self, frame: SpooledFrame) -> Planes:
        sizes = [height * width for height, width in self._shapes]
        data = np.frombuffer(os.pread(self._spool, sum(sizes), frame.slot * sum(sizes)), np.uint8)
        y, u, v = (part.reshape(shape) for part, shape in zip(np.split(data, np.cumsum(sizes)[:2]), self._shapes, strict=True))
        return y, u, v

    def _is_known(self, until: float) -> bool:
        return self._waiting[-1].at > until + LOOKAHEAD_SECONDS and self._waiting[-LOOKAHEAD_FRAMES].at > until

    def _store(self, planes: Planes) -> int:
        self._shapes = [plane.shape for plane in planes]
        slot = self._free.pop() if self._free else len(self._waiting)
        data = memoryview(b"".join(plane.tobytes() for plane in planes))
        at = slot * len(data)
        while data:  # the next write raises the error of a full disk
            written = os.pwrite(self._spool, data, at)
            data = data[written:]
            at = at + written
        return slot

    def _take(self) -> Iterator[Piece]:
        begin = self._waiting[0].at
        cut = next((at for at in self._finder.cuts if at > begin), np.inf)
        full = begin + self._max_seconds - 0.002  # containers round times to milliseconds
        frames = list[SpooledFrame]()
        while self._waiting and self._waiting[0].at < min(cut, full):
            frames.append(self._waiting.popleft())
        ends_scene = not self._waiting or self._waiting[0].at >= cut
        yield Piece(frames, self._begins_scene, is_full=not ends_scene)
        self._begins_scene = ends_scene
        self._free += (frame.slot for frame in frames)
        self._finder.forget(before=frames[-1].at)


def _small_image(planes: Planes) -> UInt8[np.ndarray, "h w 3"]:
    """Shrink as `data check` does. With a sharper filter, a coarse encoding's keyframes look like cuts."""
    small = [Image.fromarray(plane).resize((WIDTH, HEIGHT), Image.Resampling.BILINEAR, reducing_gap=3.0) for plane in planes]
    return ((np.stack(list(map(np.asarray, small)), axis=2) - YUV_OFFSETS) @ YUV_TO_RGB).clip(0, 255).astype(np.uint8)
