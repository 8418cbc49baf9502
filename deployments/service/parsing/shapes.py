"""Convert the fields `aspect_ratio` and `resolution` of a request's body to the nearest size that a pipeline can make."""

import math
import re
from dataclasses import dataclass, replace

from aiprod_components.errors import InvalidRequestError, shown
from aiprod_components.pipelines.request.nearest_sizes import ASPECT_TOLERANCE, Size, Sizes, nearest
from deployments.service.parsing.body import Body

SHAPE_FIELDS = ("aspect_ratio", "resolution")
RATIO = re.compile(r"(\d{1,5}(?:\.\d{1,5})?) ?: ?(\d{1,5}(?:\.\d{1,5})?)", re.ASCII)  # an aspect ratio, such as 16:9
RESOLUTION = re.compile(r"([1-9]\d{1,3})p", re.ASCII)  # a resolution such as 720p, which gives the shorter side in pixels
NAMED_RESOLUTIONS = {"1k": 1024, "2k": 1440, "4k": 2160}  # the shorter side in pixels

FieldChange = tuple[str, str, str]  # a field's name, the value that was asked for, and the value that is used instead


@dataclass(frozen=True)
class Shape:
    """Holds the aspect ratio and the resolution that a request asks for. Each is None if the request leaves it open."""

    aspect: float | None  # width divided by height
    short_side: int | None  # in pixels
    sent: dict[str, str]  # both fields as the client wrote them, for messages

    def nearest_size(self, sizes: Sizes, *, default: Size) -> Size:
        """Return the (width, height) among the pipeline's `sizes` that is nearest to this shape.

        Without an aspect ratio, the aspect ratio of `default` is used. Without a resolution, the area of `default` is used.
        """
        aspect = self.aspect or default[0] / default[1]
        if self.short_side is None:
            return sizes.shaped(aspect, area=math.prod(default))
        width = round(self.short_side * max(aspect, 1))
        height = round(self.short_side / min(aspect, 1))
        rounded = nearest(width, sizes.widths), nearest(height, sizes.heights)
        if sizes.covers(width, height) and sizes.covers(*rounded):
            return rounded
        # The requested size is beyond the pipeline's limits, or rounding has given it too many pixels.
        # Limiting each side alone would distort the aspect ratio, so both sides are chosen together.
        return sizes.nearest(width, height)

    def changes(self, size: Size, *, resolution_tolerance: float = 0.0) -> list[FieldChange]:
        """Compare `size` with the requested aspect ratio and resolution, and return a `FieldChange` for each one that differs.

        The aspect ratio may be off by ASPECT_TOLERANCE, and the shorter side by `resolution_tolerance`. Both are fractions.
        """
        width, height = size
        missed: list[str] = []
        if self.aspect and not math.isclose(width, self.aspect * height, rel_tol=ASPECT_TOLERANCE):
            missed.append("aspect_ratio")
        if self.short_side and not math.isclose(min(size), self.short_side, rel_tol=resolution_tolerance):
            missed.append("resolution")
        return [(field, self.sent[field], f"{width}x{height}") for field in missed]

    def check_agrees(self, size: Size) -> None:
        """Raise InvalidRequestError if the request's field `size` contradicts its aspect ratio or its resolution."""
        for field, asked, given in self.changes(size, resolution_tolerance=ASPECT_TOLERANCE):
            raise InvalidRequestError(f"{field} {asked} and size {given} disagree; leave one out", field=field)


def split_shape(body: Body) -> tuple[Shape | None, Body]:
    """Return the shape that a body asks for, and the body without it. Raises InvalidRequestError."""
    sent = {name: str(body.fields.get(name, "auto")).strip() for name in SHAPE_FIELDS}
    rest = {name: value for name, value in body.fields.items() if name not in SHAPE_FIELDS}
    shape = Shape(_read_aspect(sent["aspect_ratio"]), _read_resolution(sent["resolution"]), sent)
    requested = shape if shape.aspect or shape.short_side else None
    return requested, replace(body, fields=rest)


def _read_aspect(text: str) -> float | None:
    if text.lower() == "auto":
        return None
    sides = RATIO.fullmatch(text)
    if sides is None or not float(sides[1]) or not float(sides[2]):
        message = f'aspect_ratio must be WIDTH:HEIGHT, such as "16:9", got {shown(text)}'
        raise InvalidRequestError(message, field="aspect_ratio")
    return float(sides[1]) / float(sides[2])


def _read_resolution(text: str) -> int | None:
    if text.lower() == "auto":
        return None
    if lines := RESOLUTION.fullmatch(text.lower()):
        return int(lines[1])
    if text.lower() not in NAMED_RESOLUTIONS:
        message = f'resolution must be the shorter side, such as "720p", or 1K, 2K or 4K, got {shown(text)}'
        raise InvalidRequestError(f"{message}; send WIDTHxHEIGHT as size", field="resolution")
    return NAMED_RESOLUTIONS[text.lower()]
