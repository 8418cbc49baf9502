"""Decode uploaded pictures to upright sRGB, with limits.

Runs in the sandbox: without torch and NumPy. All of Pillow's plugins that it needs are imported here, at the start.
"""

import copy
import io
import re
import warnings

from PIL import (
    AvifImagePlugin,
    Image,
    ImageColor,
    ImageOps,
    ImagePalette,
    MpoImagePlugin,
    TiffImagePlugin,
    UnidentifiedImageError,
    WebPImagePlugin,
)

from aiprod_components.errors import InvalidMediaError
from aiprod_components.media.colour_profiles import to_srgb
from aiprod_components.media.colour_tags import profile_of

FORMATS = ("PNG", "JPEG", "WEBP", "AVIF", "HEIF", "GIF")
# A phone's photo of 64 megapixels, or its panorama. Beyond the next two limits it is read at half size.
PHOTO_SIDE = 16384
PHOTO_PIXELS = 8192 * 8192
MAX_SIDE = 8192
MAX_PIXELS = 7680 * 4320  # an 8K frame
MAX_PIXELS_TOGETHER = 2 * MAX_PIXELS  # of all pictures of a body
MAX_BYTES = 32_000_000
MAX_SCANS = 100  # in a JPEG: each scan decodes all pixels again; progressive files have about ten

JPEG_START = b"\xff\xd8"
# The marker of a JPEG segment with a length. It excludes escaped bytes in the pixel data, and markers without a length.
SEGMENT = re.compile(rb"\xff([^\x00\x01\xd0-\xd7\xff])")
SCAN, END = b"\xda", b"\xd9"

# Primaries and transfer curve of a PNG (its chunk cICP) or an AVIF file, which Pillow passes over: HDR pictures have them, and no profile.
COLOUR_TAGS = re.compile(rb"(?:\0\0\0\x04cICP|colrnclx\0)(.)\0?(.)", re.DOTALL)
TAGS_WITHIN = 1_000_000  # bytes: they come before the pixels

# Pillow imports its plugins when it first meets their format, and `copy` with an animated GIF. In the sandbox that is too late, since
# no file can be opened there.
Image.preinit()  # PNG, JPEG and GIF
AvifImagePlugin.DEFAULT_MAX_THREADS = 1  # the sandbox allows no other threads
PARTS = (copy, ImageColor, ImagePalette, MpoImagePlugin, TiffImagePlugin, WebPImagePlugin)


def load_heic() -> None:
    """Teach Pillow HEIC. Only processes that get such a file load its libraries."""
    from pillow_heif import register_heif_opener

    register_heif_opener(decode_threads=0, thumbnails=False, depth_images=False, aux_images=False)


def decode_picture(data: bytes, *, field: str, most: int = MAX_PIXELS) -> Image.Image:
    """Decode a picture of at most `most` pixels; a larger one is refused unread. Raises InvalidMediaError, or MemoryError at the limit."""
    if not data:
        raise InvalidMediaError(f"{field} is empty; send one of {', '.join(FORMATS)}", field=field)
    if len(data) > MAX_BYTES:
        raise InvalidMediaError(f"{field} must be at most {MAX_BYTES} bytes, got {len(data)}", field=field)
    if data.startswith(JPEG_START) and (count := _scans(data)) > MAX_SCANS:
        raise InvalidMediaError(f"{field} must have at most {MAX_SCANS} scans, got {count}; save it again as PNG or JPEG", field=field)
    try:
        with warnings.catch_warnings():
            # Pillow's own warning comes at a lower size than our limits, which are checked below, before any pixel is decoded.
            warnings.simplefilter("ignore", Image.DecompressionBombWarning)
            image = Image.open(io.BytesIO(data), formats=[name for name in FORMATS if name in Image.OPEN])
        if max(image.size) > PHOTO_SIDE or image.width * image.height > PHOTO_PIXELS:
            raise _too_large(field, f"{image.width}x{image.height}")
        if image.width * image.height / _reduction(image) ** 2 > most:
            raise InvalidMediaError(
                f"{field}: a request's pictures must have at most {MAX_PIXELS_TOGETHER} pixels together; make them smaller", field=field
            )
        profile = image.info.get("icc_profile") or _tagged_profile(data)
        if _reduction(image) > 1:
            image.draft(None, (max(image.width // 2, 1), max(image.height // 2, 1)))  # JPEG alone can
        ImageOps.exif_transpose(image, in_place=True)
        if image.mode in ("RGB", "RGBA") and "transparency" not in image.info:
            image = _reduced(image)  # before its colours are converted, which takes longer
        return _reduced(_as_rgb(image, profile=profile))
    except (InvalidMediaError, MemoryError):
        raise
    except UnidentifiedImageError as error:
        raise InvalidMediaError(f"{field} is not a picture; send one of {', '.join(FORMATS)}", field=field) from error
    except Image.DecompressionBombError as error:
        pixels = re.search(r"\d+ pixels", str(error))  # the exception has no width and height
        raise _too_large(field, pixels[0] if pixels else "many more") from error
    except Exception as error:  # Pillow's decoders raise all kinds of exceptions on damaged files
        raise InvalidMediaError(f"{field} is a damaged picture ({error}); save it again as PNG or JPEG", field=field) from error


def fit_picture(image: Image.Image, *, height: int, width: int, stretch: float = 1.0) -> Image.Image:
    """Crop a picture or a frame of a video to its middle and resize it. `stretch`: how much wider than high its pixels are.

    All uploads are resized alike: bilinear, antialiased when they shrink, which is how LTX-2's own pipelines prepare them.
    """
    ratio = width / height / stretch
    across, down = min(image.width, image.height * ratio), min(image.height, image.width / ratio)
    left, top = (image.width - across) / 2, (image.height - down) / 2
    return image.resize((width, height), Image.Resampling.BILINEAR, box=(left, top, left + across, top + down))


def _reduction(image: Image.Image) -> int:
    return 2 if max(image.size) > MAX_SIDE or image.width * image.height > MAX_PIXELS else 1


def _reduced(image: Image.Image) -> Image.Image:
    factor = _reduction(image)
    return image.reduce(factor) if factor > 1 else image


def _scans(data: bytes) -> int:
    """Count the scans of a JPEG up to its end marker; cameras append other data after it."""
    count, at = 0, len(JPEG_START)
    while (segment := SEGMENT.search(data, at)) and segment[1] != END:
        count += segment[1] == SCAN
        at = segment.end() + int.from_bytes(data[segment.end() : segment.end() + 2])
    return count


def _too_large(field: str, size: str) -> InvalidMediaError:
    limits = f"at most {PHOTO_SIDE} pixels a side and {PHOTO_PIXELS} in all"
    return InvalidMediaError(f"{field} must be {limits}, got {size}; make it smaller", field=field)


def _tagged_profile(data: bytes) -> bytes | None:
    tags = COLOUR_TAGS.search(data, 0, TAGS_WITHIN)
    return None if tags is None else profile_of(tags[1][0], tags[2][0])


def _as_rgb(image: Image.Image, *, profile: bytes | None) -> Image.Image:
    """Convert to sRGB, with transparency on white."""
    alpha = None
    if image.mode.startswith("I"):  # 16-bit gray, which Pillow's own conversion would clip at 255
        # 1 / 257 is inexact in floats: adding a thousandth keeps exact multiples from being rounded down.
        image = image.convert("I").point(lambda level: level * (1 / 257) + 0.001).convert("L")
    elif image.has_transparency_data:
        is_gray, image = image.mode == "LA", image.convert("RGBA")
        alpha, image = image.getchannel("A"), image.convert("L" if is_gray else "RGB")
    elif image.mode not in ("L", "CMYK"):
        image = image.convert("RGB")
    if profile:
        image = to_srgb(image, profile)
    image = image.convert("RGB")
    if alpha is None:
        return image
    image.putalpha(alpha)
    return on_white(image)


def on_white(image: Image.Image) -> Image.Image:
    """Return a picture in RGBA as it looks on white."""
    return Image.alpha_composite(Image.new("RGBA", image.size, "white"), image).convert("RGB")
