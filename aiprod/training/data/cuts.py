"""Detect the scene cuts of a video: frames that differ from the one before far more than motion explains.

Comparing frames pixel by pixel would miss cuts next to fast motion. It would also mistake a dropped frame or a jolt of the
camera for a cut. So motion is compensated: each block of pixels is compared with its best match in the previous frame.
"""

from bisect import bisect_left

import numpy as np
from einops import reduce
from jaxtyping import Int16, UInt8
from numpy.lib.stride_tricks import sliding_window_view
from PIL import Image

WIDTH, HEIGHT = 64, 32  # frames are compared at this size, whatever their aspect ratio
BLOCK = 8  # side of a block in motion compensation, in pixels
SEARCH_RANGE = 4  # max shift of a block in motion compensation, in pixels
MIN_CUT_DIFFERENCE = 4.0  # min mean difference of a cut, in 8-bit levels; noise and compression stay below
CUT_RATIO = 1.75  # a cut's difference must exceed those of nearby frames by this factor, which rules out flashing lights
MIN_NEARBY = 4  # min number of frames on each side that count as nearby; animation repeats an image up to four times
NEARBY_SECONDS = 1 / 6  # frames within this time count as nearby too, which matters at high frame rates
MAX_NEARBY = 40  # max number of nearby frames on each side, whatever timestamps a file claims


class CutFinder:
    """Finds cuts in the frames that it is given in order. Fades, dissolves and flashes are not cuts."""

    def __init__(self) -> None:
        self._last: np.ndarray | None = None  # the previous frame, downscaled
        self._times = list[float]()  # timestamp of each frame after the first, in seconds
        self._changes = list[float]()  # for each of `_times`, the mean difference from the frame before

    def add_frame(self, seconds: float, image: UInt8[np.ndarray, "h w 3"]) -> None:
        """Add the frame with the timestamp `seconds`, and measure how much it differs from the previous frame."""
        small = np.asarray(Image.fromarray(image).resize((WIDTH, HEIGHT), Image.Resampling.BOX), np.int16)
        if self._last is not None:
            change = float(np.abs(small - self._last).mean())
            self._times.append(seconds)
            # Motion compensation can only lower a change, and is skipped where the change is too small to matter.
            # Such a change is no cut. Nor can it hide a nearby cut, since even the weakest cut is CUT_RATIO times as large.
            can_matter = change > MIN_CUT_DIFFERENCE / CUT_RATIO
            self._changes.append(_motion_residual(self._last, small) if can_matter else change)
        self._last = small

    def forget(self, *, before: float) -> None:
        """Drop old measurements. The cuts from the time `before` on, in seconds, can still be found."""
        first = max(bisect_left(self._times, before) - MAX_NEARBY, 0)
        del self._times[:first], self._changes[:first]

    @property
    def cuts(self) -> list[float]:
        """For each cut, the time of the first frame after it."""
        frame_seconds = float(np.median(np.diff(self._times))) if len(self._times) > 1 else 0.0
        min_frame_seconds = NEARBY_SECONDS / MAX_NEARBY  # with shorter frames, more than MAX_NEARBY would count as nearby
        frames_in_nearby_seconds = round(NEARBY_SECONDS / max(frame_seconds, min_frame_seconds))
        nearby_frames = max(MIN_NEARBY, frames_in_nearby_seconds)
        # For each frame, find the largest change among the nearby frames on both sides, without the frame itself.
        changes = np.pad(np.array(self._changes), nearby_frames)
        offsets = [offset for offset in range(2 * nearby_frames + 1) if offset != nearby_frames]
        nearby_maxima = np.max([changes[offset : offset + len(self._changes)] for offset in offsets], axis=0)
        return [
            seconds
            for seconds, change, nearby_max in zip(self._times, self._changes, nearby_maxima, strict=True)
            if change > max(MIN_CUT_DIFFERENCE, CUT_RATIO * nearby_max)
        ]


def _motion_residual(before: Int16[np.ndarray, "H W 3"], after: Int16[np.ndarray, "H W 3"]) -> float:
    """Return the mean difference between two frames, when each block is compared with its best match nearby in the previous frame."""
    padded = np.pad(before, ((SEARCH_RANGE, SEARCH_RANGE), (SEARCH_RANGE, SEARCH_RANGE), (0, 0)), mode="edge")
    moved = sliding_window_view(padded.reshape(len(padded), -1), (HEIGHT, WIDTH * 3))[:, ::3]
    differences = np.abs(moved - after.reshape(HEIGHT, -1))
    rows = reduce(differences, "y x (h block) w -> (y x) h w", "sum", block=BLOCK)
    return float(reduce(rows, "move h (w block) -> move h w", "sum", block=BLOCK * 3).min(axis=0).sum()) / after.size
