"""Find what a model should not learn of a clip's frames: black bars, and the absence of any picture."""

from typing import NamedTuple

import numpy as np
from jaxtyping import UInt8

BLACK = 18  # levels of 255 above black, up to which noise and compression lift a bar
BAR_SHARE = 0.98  # of a line's pixels that are black in every frame
EDGE_SHARE = 0.5  # of the picture's first line that is brighter in some frame; around a subject on a black ground it is less
THINNEST = 0.02  # of a side, for both bars together
MIN_LEFT = 0.3  # of a side; an upright video in a wide frame has 0.32
BLANK = 12  # levels between the darkest and the brightest place of a frame that shows nothing


class Bars(NamedTuple):
    """The lines of black at each border."""

    top: int = 0
    bottom: int = 0
    left: int = 0
    right: int = 0


class DefectFinder:
    """Sees small pictures of a clip's frames."""

    def __init__(self) -> None:
        self.is_blank = True
        self._brightest: np.ndarray | None = None

    def see(self, image: UInt8[np.ndarray, "h w 3"]) -> None:
        self.is_blank = self.is_blank and is_blank(image)
        self._brightest = image if self._brightest is None else np.maximum(self._brightest, image)

    @property
    def has_bars(self) -> bool:
        return self._brightest is not None and any(find_bars(self._brightest.max(axis=2)))


def find_bars(brightest: UInt8[np.ndarray, "H W"], *, black: int = 0) -> Bars:
    """Find the bars of a clip by each pixel's highest brightness. They come in pairs of about equal width, and end in a sharp edge."""
    is_lit = brightest > black + BLACK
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
    """Return whether a small picture of a frame has one colour."""
    return bool(np.ptp(image.reshape(-1, 3), axis=0).max() <= BLANK)


def _black_borders(is_lit: np.ndarray) -> tuple[int, int]:
    lit = np.flatnonzero(is_lit.mean(axis=1) > 1 - BAR_SHARE)
    return (int(lit[0]), len(is_lit) - 1 - int(lit[-1])) if lit.size else (0, 0)


def _are_bars(first: int, last: int, inside: np.ndarray) -> bool:
    side = first + len(inside) + last
    is_pair = min(first, last) > 0 and abs(first - last) <= 2 + (first + last) / 8
    if not is_pair or first + last < THINNEST * side or len(inside) < max(MIN_LEFT * side, 4) or not inside.size:
        return False
    return bool(min(inside[1].mean(), inside[-2].mean()) >= EDGE_SHARE)  # the outermost lines may be blurred into the bars
