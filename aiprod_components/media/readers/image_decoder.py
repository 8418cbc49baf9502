"""Decode uploaded images to upright sRGB, within limits on their size.

This code runs in the sandbox, so it imports neither torch nor NumPy. It imports all Pillow plugins that it needs up front.
The parameter `field` is the request field that holds the image, and is named in error messages.
"""

import copy
import io
import re
import warnings
from collections.abc import Iterator
from contextlib import contextmanager, suppress

from PIL import (
    AvifImagePlugin,
    Image,
    ImageChops,
    ImageColor,
    ImagePalette,
    TiffImagePlugin,
    UnidentifiedImageError,
    WebPImagePlugin,
)

from aiprod_components.errors import InvalidMediaError, UndecodableError
from aiprod_components.media.readers.colour_profiles import to_srgb
from aiprod_components.media.readers.image_metadata import Metadata, orientation_of, split_metadata
from aiprod_components.media.readers.jpeg_segments import JPEG_START, complete_jpeg, count_scans

FORMATS = ("PNG", "JPEG", "WEBP", "AVIF", "HEIF", "GIF")
# The largest accepted image, in pixels per side and in total: a phone's 64-megapixel photo or panorama.
MAX_PHOTO_SIDE = 16384
MAX_PHOTO_PIXELS = 8192 * 8192
# An accepted image that exceeds MAX_SIDE or MAX_PIXELS is shrunk to half its width and height.
MAX_SIDE = 8192
MAX_PIXELS = 7680 * 4320  # an 8K frame
MAX_PIXELS_TOGETHER = 2 * MAX_PIXELS  # for all images of one request
MAX_BYTES = 32_000_000  # of one image file
# A progressive JPEG refines its image in about ten passes, called scans. Each scan makes the decoder process all pixels again.
MAX_SCANS = 100

# For each EXIF orientation, the transpose that makes the image upright.
EXIF_TRANSPOSES = {
    2: Image.Transpose.FLIP_LEFT_RIGHT,
    3: Image.Transpose.ROTATE_180,
    4: Image.Transpose.FLIP_TOP_BOTTOM,
    5: Image.Transpose.TRANSPOSE,
    6: Image.Transpose.ROTATE_270,
    7: Image.Transpose.TRANSVERSE,
    8: Image.Transpose.ROTATE_90,
}

# Pillow imports a plugin only when it first meets its format, and the module `copy` when it meets an animated GIF. In
# the sandbox that is too late, since no file can be opened there. So load them all now.
Image.preinit()  # PNG, JPEG and GIF
AvifImagePlugin.DEFAULT_MAX_THREADS = 1  # the sandbox allows no other threads
# These modules are listed so that their imports do not count as unused.
PRELOADED_MODULES = (copy, ImageColor, ImagePalette, TiffImagePlugin, WebPImagePlugin)


def load_heic() -> None:
    """Register Pillow's HEIC plugin. A sandbox process calls this only if it is to decode a HEIC file, to load fewer libraries."""
    from pillow_heif import register_heif_opener

    register_heif_opener(decode_threads=0, thumbnails=False, depth_images=False, aux_images=False)


def decode_image(data: bytes, *, field: str, max_pixels: int = MAX_PIXELS) -> Image.Image:
    """Decode an image. Raises InvalidMediaError or MemoryError.

    If the result would have more than `max_pixels` pixels, the image is refused before it is decoded.
    """
    with _refusing_damage(field):
        image, metadata = _decode_upright(data, field=field, max_pixels=max_pixels)
        if image.mode in ("RGB", "RGBA") and "transparency" not in image.info:
            image = _halve_if_large(image)  # before its colours are converted, which takes longer
        return _halve_if_large(_as_rgb(image, profile=metadata.profile or image.info.get("icc_profile")))


def decode_mask(data: bytes, *, field: str, height: int, width: int) -> tuple[Image.Image, bool]:
    """Return an image as `fit_mask` does, and whether further frames follow it. Raises what `decode_image` raises."""
    with _refusing_damage(field):
        image, metadata = _decode_upright(data, field=field, max_pixels=MAX_PIXELS)
        mask = fit_mask(image, height=height, width=width)
        with suppress(Exception):  # Pillow reads on to find out
            return mask, metadata.is_animated or getattr(image, "is_animated", False)
        return mask, True


def is_animated(data: bytes) -> bool:
    """Return whether further frames follow the first of a PNG, WebP, AVIF or GIF that `decode_image` has read."""
    bare, metadata = split_metadata(data)
    with suppress(Exception):  # the second image of a JPEG or a HEIC is a preview or a depth map
        formats = ("PNG", "WEBP", "AVIF", "GIF")
        return metadata.is_animated or getattr(Image.open(io.BytesIO(bare), formats=formats), "is_animated", False)
    return False


def _decode_upright(data: bytes, *, field: str, max_pixels: int) -> tuple[Image.Image, Metadata]:
    """Return the pixels in the file's own mode and colours."""
    if not data:
        raise InvalidMediaError.about(field, "is empty", hint=f"use one of {', '.join(FORMATS)}")
    if len(data) > MAX_BYTES:
        raise InvalidMediaError.about(field, f"must be at most {MAX_BYTES} bytes, got {len(data)}")
    bare, metadata = split_metadata(data)
    is_jpeg = bare.startswith(JPEG_START)
    if is_jpeg and (count := count_scans(bare)) > MAX_SCANS:
        raise InvalidMediaError.about(field, f"must have at most {MAX_SCANS} scans, got {count}", hint="save it again as PNG or JPEG")
    image, *others = (_load(file, field=field, max_pixels=max_pixels) for file in (complete_jpeg(bare) if is_jpeg else [bare]))
    if any(other.tobytes() != image.tobytes() for other in others):
        raise ValueError("it ends before its last pixels")
    exif = metadata.exif or image.info.get("exif", b"")  # Pillow states the orientation of an AVIF so
    turn = EXIF_TRANSPOSES.get(orientation_of(exif=exif, xmp=metadata.xmp))
    return image if turn is None else image.transpose(turn), metadata


def _load(data: bytes, *, field: str, max_pixels: int) -> Image.Image:
    image = Image.open(io.BytesIO(data), formats=[name for name in FORMATS if name in Image.OPEN])
    if max(image.size) > MAX_PHOTO_SIDE or image.width * image.height > MAX_PHOTO_PIXELS:
        raise _too_large(field, f"{image.width}x{image.height}")
    if image.width * image.height / _reduction(image) ** 2 > max_pixels:
        raise InvalidMediaError(
            f"{field}: a request's images must have at most {MAX_PIXELS_TOGETHER} pixels together", field=field, hint="make them smaller"
        )
    if _reduction(image) > 1:
        image.draft(None, (max(image.width // 2, 1), max(image.height // 2, 1)))  # JPEG alone can
    image.load()
    return image


@contextmanager
def _refusing_damage(field: str) -> Iterator[None]:
    """Turn what Pillow raises into InvalidMediaError."""
    try:
        # Pillow warns of errors in EXIF, and of sizes below our limits, which are checked before any pixel is decoded.
        with warnings.catch_warnings(action="ignore"):
            yield
    except InvalidMediaError, MemoryError:
        raise
    except AttributeError, ImportError, NameError, TypeError:  # errors of programs, not of files
        raise
    except UnidentifiedImageError as error:
        raise UndecodableError.about(field, "is not an image", hint=f"use one of {', '.join(FORMATS)}") from error
    except Image.DecompressionBombError as error:
        pixels = re.search(r"\d+ pixels", str(error))  # the exception has no width and height
        raise _too_large(field, pixels[0] if pixels else "many more") from error
    except Exception as error:  # Pillow's decoders raise all kinds of exceptions on damaged files
        raise UndecodableError.about(field, f"is a damaged image ({error})", hint="save it again as PNG or JPEG") from error


def fit_image(image: Image.Image, *, height: int, width: int, pixel_aspect: float = 1.0) -> Image.Image:
    """Crop an image or a frame of a video to its middle and resize it. `pixel_aspect`: how much wider than high its pixels are.

    All uploads are resized alike: bilinear, antialiased when they shrink, which is how LTX-2's own pipelines prepare them.
    """
    box = _middle(image, ratio=width / height / pixel_aspect)
    return image.resize((width, height), Image.Resampling.BILINEAR, box=box)


def fit_mask(image: Image.Image, *, height: int, width: int, pixel_aspect: float = 1.0) -> Image.Image:
    """Crop and resize like `fit_image`, but mix no pixels. Returns mode LA: the brightest channel as it is stored, and alpha."""
    small = image.resize((width, height), Image.Resampling.NEAREST, box=_middle(image, ratio=width / height / pixel_aspect))
    if small.mode.startswith("I"):  # 16 bits, rounded up: 1 must not become 0
        return small.convert("I").point(lambda level: level * (1 / 257) + 0.998).convert("L").convert("LA")
    red, green, blue, alpha = small.convert("RGBA").split()
    return Image.merge("LA", (ImageChops.lighter(ImageChops.lighter(red, green), blue), alpha))


def _middle(image: Image.Image, *, ratio: float) -> tuple[float, float, float, float]:
    """Return the largest box in the middle that has this width over height."""
    across, down = min(image.width, image.height * ratio), min(image.height, image.width / ratio)
    left, top = (image.width - across) / 2, (image.height - down) / 2
    return left, top, left + across, top + down


def _reduction(image: Image.Image) -> int:
    return 2 if max(image.size) > MAX_SIDE or image.width * image.height > MAX_PIXELS else 1


def _halve_if_large(image: Image.Image) -> Image.Image:
    factor = _reduction(image)
    return image.reduce(factor) if factor > 1 else image


def _too_large(field: str, size: str) -> InvalidMediaError:
    limits = f"at most {MAX_PHOTO_SIDE} pixels a side and {MAX_PHOTO_PIXELS} in all"
    return InvalidMediaError.about(field, f"must be {limits}, got {size}", hint="make it smaller")


def _as_rgb(image: Image.Image, *, profile: bytes | None) -> Image.Image:
    """Convert to sRGB, with transparency on white."""
    alpha = None
    if image.mode.startswith("I"):  # 16-bit gray, which Pillow's own conversion would clip at 255
        # 1 / 257 is inexact in floats: adding a thousandth keeps exact multiples from being rounded down.
        image = image.convert("I").point(lambda level: level * (1 / 257) + 0.001).convert("L")
    elif image.has_transparency_data:
        is_gray = image.mode == "LA"
        image = image.convert("RGBA")
        alpha = image.getchannel("A")
        image = image.convert("L" if is_gray else "RGB")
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
    """Return an image in RGBA as it looks on white."""
    return Image.alpha_composite(Image.new("RGBA", image.size, "white"), image).convert("RGB")
