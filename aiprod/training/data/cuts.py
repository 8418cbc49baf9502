"""Detect the scene cuts of a video: frames that differ from the one before far more than motion explains.

Plain differences between frames miss cuts beside fast motion, and take a dropped frame or a jolt of the camera for a cut.
"""

from bisect import bisect_left

import numpy as np
from einops import reduce
from jaxtyping import Int16, UInt8
from numpy.lib.stride_tricks import sliding_window_view
from PIL import Image

WIDTH, HEIGHT = 64, 32  # frames are compared at this size, whatever their aspect ratio
BLOCK, REACH = 8, 4  # block size and search range of the motion compensation, in pixels
MINIMUM = 4.0  # min mean difference of a cut, in 8-bit levels; noise and compression stay below
RATIO = 1.75  # a cut must exceed the nearby differences by this factor; flashing lights raise those too
NEARBY = 4  # frames on each side that count as nearby; animation repeats an image up to four times
NEARBY_SECONDS = 1 / 6  # the same as a duration, which gives more frames at high frame rates
MAX_NEARBY = 40  # cap on those frames, whatever timestamps a file claims


class CutFinder:
    """Finds cuts in the frames that it is given in order. Fades, dissolves and flashes are not cuts."""

    def __init__(self) -> None:
        self._last: np.ndarray | None = None
        self._times = list[float]()
        self._changes = list[float]()

    def see(self, at: float, image: UInt8[np.ndarray, "h w 3"]) -> None:
        """Compare a thumbnail of the frame at this time with the one before."""
        seen = np.asarray(Image.fromarray(image).resize((WIDTH, HEIGHT), Image.Resampling.BOX), np.int16)
        if self._last is not None:
            change = float(np.abs(seen - self._last).mean())
            self._times.append(at)
            # a smaller change cannot matter
            self._changes.append(_unexplained(self._last, seen) if change > MINIMUM / RATIO else change)
        self._last = seen

    def forget(self, *, before: float) -> None:
        """Drop the frames that no cut from this time on depends on."""
        first = max(bisect_left(self._times, before) - MAX_NEARBY, 0)
        del self._times[:first], self._changes[:first]

    @property
    def cuts(self) -> list[float]:
        """The times of the first frames after a cut."""
        period = float(np.median(np.diff(self._times))) if len(self._times) > 1 else 0.0
        reach = max(NEARBY, round(NEARBY_SECONDS / max(period, NEARBY_SECONDS / MAX_NEARBY)))
        changes = np.pad(np.array(self._changes), reach)
        nearby = [offset for offset in range(2 * reach + 1) if offset != reach]
        highest = np.max([changes[offset : offset + len(self._changes)] for offset in nearby], axis=0)
        return [at for at, change, near in zip(self._times, self._changes, highest, strict=True) if change > max(MINIMUM, RATIO * near)]


def _unexplained(before: Int16[np.ndarray, "H W 3"], after: Int16[np.ndarray, "H W 3"]) -> float:
    """Return the mean difference that is left when each block of a frame is compared with the most alike place nearby in the one before."""
    padded = np.pad(before, ((REACH, REACH), (REACH, REACH), (0, 0)), mode="edge")
    moved = sliding_window_view(padded.reshape(len(padded), -1), (HEIGHT, WIDTH * 3))[:, ::3]
    differences = np.abs(moved - after.reshape(HEIGHT, -1))
    rows = reduce(differences, "y x (h block) w -> (y x) h w", "sum", block=BLOCK)
    return float(reduce(rows, "move h (w block) -> move h w", "sum", block=BLOCK * 3).min(axis=0).sum()) / after.size
