"""Read a long video file in one pass: its frames as YUV planes, its audio, and reports of damage.

The sandbox decodes the file (`readers/archive_reader.py`), and this process receives the results.
"""

from collections.abc import Iterator
from contextlib import contextmanager
from math import isfinite
from pathlib import Path
from typing import NamedTuple

import numpy as np
from jaxtyping import Float, UInt8

from aiprod_components.media.audio import AudioBlock, cut_audio, receive_block
from aiprod_components.media.films import MAX_SIDE, SAMPLE_RATE, reading
from aiprod_components.media.sandbox.client import Answers, Task, unreadable_file_error

MAX_PADDING = 256  # max bytes of padding after each row of a plane

Plane = UInt8[np.ndarray, "_ _"]
Planes = tuple[Plane, Plane, Plane]  # Y, U and V in limited-range BT.709; U and V have half the width and height


class Frame(NamedTuple):
    """An upright frame, and its timestamp in seconds."""

    planes: Planes
    at: float


class DamageReport(NamedTuple):
    """Says that a track ("video" or "sound") is damaged.

    The report has no timestamp: it is yielded among the frames, at the place of the damage. Damage to the video lasts
    until the next frame that is yielded.
    """

    track: str
    reason: str


class LongVideoReader:
    """An open video file, which yields what the sandbox decodes. Get one from `open_long_video`.

    `task` is the request that was sent to the sandbox, and `answers` receives the sandbox's messages.
    The shorter side of each frame has at most `max_short_side` pixels.

    Two attributes come from the file's header, and are 0 until the first frame is read: `time_base` is the resolution of
    the timestamps in seconds, and `stated_frame_rate` is the number of frames per second.
    """

    def __init__(self, task: Task, answers: Answers, *, max_short_side: int) -> None:
        self.time_base = 0.0
        self.stated_frame_rate = 0.0
        self._task = task
        self._answers = answers
        self._max_short_side = max_short_side
        self._size = (0, 0)  # width and height of the planes that the sandbox sends; 0 until it has reported them
        self._matrix = (1, 0, 0, 1)  # the 2x2 display matrix, which says how to rotate or flip the frames

    def __iter__(self) -> Iterator[Frame | AudioBlock | DamageReport]:
        """Yield frames, blocks of audio and reports of damage, in file order.

        Raises InvalidMediaError if the file has no frame, or if the decoder dies.
        """
        while True:
            # Each message is a frame (`shown` is its timestamp), damage, the frames' format (sent once, first), or
            # audio.
            match header := self._answers.header(self._task):
                case {"end": True}:
                    return
                case {"shown": float(at), "strides": [int(y), int(u), int(v)]} if isfinite(at) and self._size != (0, 0):
                    planes = (self._plane(y, shrink=1), self._plane(u, shrink=2), self._plane(v, shrink=2))
                    yield Frame(planes, at)
                case {"trouble": "video" | "sound" as track, "reason": str(reason)}:
                    yield DamageReport(track, reason)
                case {"size": [int(width), int(height)], "matrix": [[int(a), int(b)], [int(c), int(d)]]} if self._fits(width, height):
                    self._size = (width, height)
                    self._matrix = (a, b, c, d)
                    self.time_base, self.stated_frame_rate = (_number(header.get(name)) for name in ("tick", "stated_rate"))
                case _:
                    yield receive_block(self._task, self._answers, header)

    def cut_audio(self, blocks: list[AudioBlock], *, start: float, seconds: float) -> Float[np.ndarray, "2 N"]:
        """Return `seconds` of stereo samples at SAMPLE_RATE. Raises InvalidMediaError if the blocks differ in channels or rate."""
        samples = cut_audio(blocks, sample_rate=SAMPLE_RATE, start=start, seconds=seconds, task=self._task)
        return samples / np.abs(samples).max(initial=1.0)  # surround channels can add up to more than full scale

    def _fits(self, width: int, height: int) -> bool:
        """Return whether a reported frame size is plausible, and is the first one that was reported."""
        is_even = width % 2 == 0 and height % 2 == 0
        return self._size == (0, 0) and is_even and 0 < min(width, height) <= self._max_short_side + 1 and max(width, height) <= MAX_SIDE

    def _plane(self, stride: int, *, shrink: int) -> Plane:
        """Receive one plane, whose sides are the frame's divided by `shrink`, and turn it upright."""
        width, height = (side // shrink for side in self._size)
        if not width <= stride <= width + MAX_PADDING:
            raise unreadable_file_error(self._task, "it reported an impossible shape")
        padded = np.empty((height, stride), np.uint8)
        self._answers.fill(self._task, padded.reshape(-1).data)
        a, b, c, d = self._matrix
        plane, across, down = (padded[:, :width].T, c, b) if abs(b) > abs(a) else (padded[:, :width], a, d)
        return plane[:: -1 if down < 0 else 1, :: -1 if across < 0 else 1]


@contextmanager
def open_long_video(path: Path, *, max_short_side: int) -> Iterator[LongVideoReader]:
    """Open a video file whose frames' shorter side will have at most `max_short_side` pixels. Raises InvalidMediaError."""
    with reading(path, "read_archive", side=max_short_side) as (task, answers):
        yield LongVideoReader(task, answers, max_short_side=max_short_side)


def _number(value: object) -> float:
    return value if isinstance(value, float) and isfinite(value) and value > 0 else 0.0
