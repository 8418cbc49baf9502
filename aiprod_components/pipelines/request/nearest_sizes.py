"""Find the supported length or size that is nearest to a requested one, or to the aspect ratio of an upload."""

import math
from bisect import bisect_right
from collections.abc import Iterable, Iterator, Sequence
from dataclasses import dataclass
from itertools import product

Size = tuple[int, int]  # width and height

ASPECT_TOLERANCE = 0.05  # aspect ratios count as equal if their logarithms differ by at most this, or about 5 %
# The next three constants apply when a video's size is chosen to suit an uploaded image or video. The size should have
# the upload's aspect ratio, so that little is cropped. Its area (width x height) should be close to a target, but not above.
SHAPE_WEIGHT = 2  # cropping 1 % of the upload is as bad as an area that is 2 % below the target
LARGE_CROP = 0.15  # a crop is large if it removes more than this fraction of the width or height
MAX_GROWTH = 3  # as an exception, the area may be up to this many times the target, if that avoids a large crop
# OpenAI's clients offer only these sizes. If a model's limits exclude such a size, the request is not refused, but gets
# the nearest supported size.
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
        """Return whether a size is within the supported range, whether or not it is one of the supported sizes."""
        return (
            self.widths[0] <= width <= self.widths[-1]
            and self.heights[0] <= height <= self.heights[-1]
            and width * height <= self.max_pixels
        )

    def nearest(self, width: int, height: int) -> Size:
        """Return the supported size that is most like `width` x `height`.

        Among the sizes with about the same aspect ratio, the nearest area wins. If there is no such size, the nearest
        aspect ratio wins.
        """

        def distance(size: Size) -> tuple[float, float]:
            shape = _log_distance(size[0] / size[1], width / height)
            return max(shape, ASPECT_TOLERANCE), _log_distance(math.prod(size), width * height)

        pairs = product(self.widths, self.heights)
        return min((size for size in pairs if math.prod(size) <= self.max_pixels), key=distance)

    def shaped(self, aspect: float, *, area: int) -> Size:
        """Return the size that comes closest to `area` pixels and to the ratio `aspect` (width over height).

        GPU memory was planned for `area`, so the result is larger only if all sizes are, or if all smaller ones need a large crop.
        """

        def loss(size: Size) -> float:
            return SHAPE_WEIGHT * _log_distance(size[0] / size[1], aspect) + _log_distance(math.prod(size), area)

        def uncropped(sizes: Iterable[Size]) -> list[Size]:
            return [size for size in sizes if math.exp(-_log_distance(size[0] / size[1], aspect)) >= 1 - LARGE_CROP]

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


def _log_distance(one: float, other: float) -> float:
    """Return how far apart two positive numbers are, as the absolute logarithm of their ratio."""
    return abs(math.log(one / other))


def cropped_fraction(relative_aspect: float) -> float:
    """Return the fraction of an image that cropping removes. `relative_aspect` is its aspect ratio over that of the frame."""
    return 1 - min(relative_aspect, 1 / relative_aspect)
