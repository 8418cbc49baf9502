"""Detect defects of a clip that a model should not learn: black bars, and blank frames."""

from typing import NamedTuple

import numpy as np
from jaxtyping import UInt8

# A "line" is a row or a column of pixels. A pixel is "lit" if it is brighter than a black bar in at least one frame.
# A bar may be this much brighter than pure black, in 8-bit levels, because of noise and compression.
MAX_BAR_BRIGHTNESS = 18
MIN_BLACK_FRACTION = 0.98  # a line can be part of a bar only if at least this fraction of its pixels is not lit
# Where a bar ends and the image begins, at least this fraction of a line must be lit. This distinguishes bars from a subject on
# a black background, which lights fewer pixels there.
MIN_LIT_EDGE_FRACTION = 0.5
MIN_BARS_FRACTION = 0.02  # min thickness of two opposite bars together, as a fraction of the frame's height or width
# The image between two bars must fill this fraction of the height or width. A portrait video in a wide frame fills 0.32.
MIN_CONTENT_FRACTION = 0.3
MAX_BLANK_CONTRAST = 12  # max difference between the darkest and the brightest pixel of a blank frame


class Bars(NamedTuple):
    """Counts the black lines at each border."""

    top: int = 0
    bottom: int = 0
    left: int = 0
    right: int = 0


class DefectFinder:
    """Finds defects in the thumbnails of a clip's frames."""

    def __init__(self) -> None:
        self.is_blank = True  # whether every frame so far has only one colour
        self._brightest: np.ndarray | None = None  # each pixel's max over the frames so far

    def add_frame(self, image: UInt8[np.ndarray, "h w 3"]) -> None:
        """Add the next frame."""
        self.is_blank = self.is_blank and is_blank(image)
        self._brightest = image if self._brightest is None else np.maximum(self._brightest, image)

    @property
    def has_bars(self) -> bool:
        # `max(axis=2)` takes each pixel's brightest colour channel. `any` asks whether some border has a bar.
        return self._brightest is not None and any(find_bars(self._brightest.max(axis=2)))


def find_bars(brightest: UInt8[np.ndarray, "H W"], *, black: int = 0) -> Bars:
    """Find a clip's black bars, given each pixel's max brightness over all frames.

    Bars come in opposite pairs of about equal thickness, and end in a sharp edge. `black` is the brightness of pure
    black.
    """
    is_lit = brightest > black + MAX_BAR_BRIGHTNESS
    top, bottom = _black_borders(is_lit)
    left, right = _black_borders(is_lit.T)
    rows = slice(top, len(is_lit) - bottom)
    columns = slice(left, is_lit.shape[1] - right)
    if _are_bars(top, bottom, is_lit[rows, columns]) and _are_bars(left, right, is_lit[rows, columns].T):
        return Bars(top, bottom, left, right)
    # The edge of one pair alone runs along the whole frame.
    if _are_bars(top, bottom, is_lit[rows]):
        return Bars(top=top, bottom=bottom)
    return Bars(left=left, right=right) if _are_bars(left, right, is_lit[:, columns].T) else Bars()


def is_blank(image: UInt8[np.ndarray, "h w 3"]) -> bool:
    """Return whether a thumbnail of a frame has one colour."""
    return bool(np.ptp(image.reshape(-1, 3), axis=0).max() <= MAX_BLANK_CONTRAST)


def _black_borders(is_lit: np.ndarray) -> tuple[int, int]:
    lit = np.flatnonzero(is_lit.mean(axis=1) > 1 - MIN_BLACK_FRACTION)
    return (int(lit[0]), len(is_lit) - 1 - int(lit[-1])) if lit.size else (0, 0)


def _are_bars(first: int, last: int, inside: np.ndarray) -> bool:
    side = first + len(inside) + last
    is_pair = min(first, last) > 0 and abs(first - last) <= 2 + (first + last) / 8
    if not is_pair or first + last < MIN_BARS_FRACTION * side or len(inside) < max(MIN_CONTENT_FRACTION * side, 4) or not inside.size:
        return False
    return bool(min(inside[1].mean(), inside[-2].mean()) >= MIN_LIT_EDGE_FRACTION)  # the outermost lines may be blurred into the bars
