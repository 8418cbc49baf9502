"""Convert images to sRGB by their ICC profile.

The child process that decodes uploads (`media/sandbox/`) uses this module too, so it must import neither torch nor NumPy.
"""

import io
import struct
from collections.abc import Callable
from typing import Any, cast

from PIL import Image, ImageChops, ImageCms

Xyz = tuple[float, float, float]  # a colour in CIE XYZ
Primaries = tuple[Xyz, Xyz, Xyz]  # red, green and blue

SRGB = ImageCms.ImageCmsProfile(ImageCms.createProfile("sRGB"))
# The Pillow mode that each ICC colour space applies to. Viewers ignore a profile that does not match the image's mode.
MODES = {"GRAY": "L", "RGB": "RGB", "CMYK": "CMYK"}
D50: Xyz = (0.9642, 1.0, 0.8249)  # the white point of ICC profiles
CURVE_POINTS = 1024  # samples of the tone curve in a profile that `make_profile` writes
# A test image with all 216 colours whose channels are each one of 0, 51, 102, 153, 204 and 255. A profile counts
# as sRGB if converting this image changes no channel by more than 1.
# Pixel number `index` is written with three digits in base 6. Those digits, times 51, are its red, green and blue.
TEST_COLOURS = Image.frombytes("RGB", (216, 1), bytes(51 * (index // step % 6) for index in range(216) for step in (36, 6, 1)))


def to_srgb(image: Image.Image, icc: bytes) -> Image.Image:
    """Convert an image of mode L, RGB or CMYK from its profile `icc` to sRGB.

    The image is returned unchanged if the profile is sRGB, damaged, or for another mode.
    """
    try:
        profile = ImageCms.ImageCmsProfile(io.BytesIO(icc))
        if MODES.get(cast(Any, profile.profile).xcolor_space.strip()) != image.mode:
            return image
        transform = ImageCms.buildTransform(profile, SRGB, image.mode, "RGB")
        if image.mode == "RGB" and _largest_change(transform) <= 1:
            return image
        return ImageCms.applyTransform(image, transform) or image
    except ImageCms.PyCMSError, OSError, ValueError:
        return image


def _largest_change(transform: ImageCms.ImageCmsTransform) -> int:
    changed = ImageCms.applyTransform(TEST_COLOURS, transform) or TEST_COLOURS
    return max(high for _, high in ImageChops.difference(TEST_COLOURS, changed).getextrema())  # type: ignore[misc]


def make_profile(primaries: Primaries, tone_curve: Callable[[float], float]) -> bytes:
    """Return an RGB profile in the format ICC.1:2001-04.

    `tone_curve` applies to all three channels. It maps a stored value to linear light, both from 0 to 1.
    """
    levels = [round(65_535 * min(tone_curve(point / (CURVE_POINTS - 1)), 1.0)) for point in range(CURVE_POINTS)]
    curve = struct.pack(f">4sII{CURVE_POINTS}H", b"curv", 0, CURVE_POINTS, *levels)
    tags = {b"wtpt": _xyz(D50)}
    for name, primary in zip((b"r", b"g", b"b"), primaries, strict=True):
        tags |= {name + b"XYZ": _xyz(primary), name + b"TRC": curve}
    # The tags' data follows a header of 128 bytes, the tag count (4 bytes), and a table with 12 bytes for each tag.
    at = 128 + 4 + 12 * len(tags)
    index = struct.pack(">I", len(tags))
    for name, data in tags.items():
        index += struct.pack(">4sII", name, at, len(data))
        at += len(data)
    start = struct.pack(">I4sI4s4s4s12s4s28s", at, b"", 0x02400000, b"mntr", b"RGB ", b"XYZ ", b"", b"acsp", b"")
    return (start + _xyz(D50)[8:]).ljust(128, b"\0") + index + b"".join(tags.values())


def _xyz(colour: Xyz) -> bytes:
    return struct.pack(">4sI3i", b"XYZ ", 0, *(round(part * 65_536) for part in colour))
