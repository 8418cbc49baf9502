"""Find the supported length or size that is nearest to a requested one, or to the aspect ratio of an upload."""

import math
from bisect import bisect_right
from collections.abc import Iterable, Iterator, Sequence
from dataclasses import dataclass
from itertools import product

Size = tuple[int, int]  # width and height

SAME_SHAPE = 0.05  # aspect ratios count as equal if their logarithms differ by at most this
SHAPE_WEIGHT = 2  # cropping 1 % of an upload is as bad as losing 2 % of the area
LARGE_CROP = 0.15  # a crop counts as large from this fraction of the width or height
MAX_GROWTH = 3  # max factor by which an area may grow if it is too small for any size of the upload's shape
# OpenAI's clients offer only these sizes, so they get the nearest supported size even if they exceed a model's limits.
OPENAI_SIZES = {
    *((1280, 720), (1536, 1024), (1792, 1024)),
    *((720, 1280), (1024, 1536), (1024, 1792)),
    *((256, 256), (512, 512), (1024, 1024)),
}


def nearest(value: float, choices: Iterable[int]) -> int:
    """Return the choice that is nearest to a value; in a tie, the larger one."""
    return min(choices, key=lambda choice: (abs(choice - value), -choice))


@dataclass(frozen=True)
class Sizes:
    """The frame sizes that a model's pipeline supports. Widths and heights are in ascending order."""

    widths: Sequence[int]
    heights: Sequence[int]
    max_pixels: int

    def covers(self, width: int, height: int) -> bool:
        """Return whether a size is between the smallest and the largest, on the grid or not."""
        return (
            self.widths[0] <= width <= self.widths[-1]
            and self.heights[0] <= height <= self.heights[-1]
            and width * height <= self.max_pixels
        )

    def nearest(self, width: int, height: int) -> Size:
        """Return the nearest size of about this aspect ratio, or else one with the nearest aspect ratio."""

        def distance(size: Size) -> tuple[float, float]:
            shape = _apart(size[0] / size[1], width / height)
            return max(shape, SAME_SHAPE), _apart(math.prod(size), width * height)

        pairs = product(self.widths, self.heights)
        return min((size for size in pairs if math.prod(size) <= self.max_pixels), key=distance)

    def shaped(self, aspect: float, *, area: int) -> Size:
        """Return the size that best fills an area with this width over height.

        It exceeds the area, for which the GPU's memory was planned, only if all sizes do, or all in it need a large crop.
        """

        def loss(size: Size) -> float:
            return SHAPE_WEIGHT * _apart(size[0] / size[1], aspect) + _apart(math.prod(size), area)

        def uncropped(sizes: Iterable[Size]) -> list[Size]:
            return [size for size in sizes if math.exp(-_apart(size[0] / size[1], aspect)) >= 1 - LARGE_CROP]

        within = list(self._around(aspect, area))
        if fitting := uncropped(within):
            return min(fitting, key=loss)
        if larger := uncropped(self._around(aspect, min(MAX_GROWTH * area, self.max_pixels))):
            return min(larger, key=math.prod)
        return min(within, key=loss, default=(self.widths[0], self.heights[0]))

    def _around(self, aspect: float, area: int) -> Iterator[Size]:
        """Yield each width with the heights just below and above its ideal one, as far as they fit into the area."""
        for width in self.widths:
            above = bisect_right(self.heights, min(width / aspect, area / width))
            for height in self.heights[max(above - 1, 0) : above + 1]:
                if width * height <= area:
                    yield width, height


def _apart(one: float, other: float) -> float:
    return abs(math.log(one / other))
