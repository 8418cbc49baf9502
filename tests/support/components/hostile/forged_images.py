"""Forge images that lie about their size, decompress to gigabytes, or are other formats."""

import io
import struct
import zipfile
import zlib
from collections.abc import Callable
from functools import cache
from typing import Any

import numpy as np
from PIL import Image

# Name -> how the file is made, and a part of the refusal; None where the file is valid.
Forgeries = dict[str, tuple[Callable[[], bytes], str | None]]
SCRIPT = b"<script>alert(1)</script>"


def drawn(format: str, *, width: int = 48, height: int = 32, **options: Any) -> bytes:
    """A valid picture with some detail, so that a changed byte has an effect."""
    noise = np.random.default_rng(0).integers(0, 256, (height // 8, width // 8, 3), np.uint8)
    file = io.BytesIO()
    Image.fromarray(noise).resize((width, height)).save(file, format, **options)
    return file.getvalue()


def chunk(kind: bytes, data: bytes, *, size: int | None = None) -> bytes:
    """A PNG chunk; its stated size may be wrong."""
    return struct.pack(">I", len(data) if size is None else size) + kind + data + struct.pack(">I", zlib.crc32(kind + data))


def png(*chunks: bytes, width: int = 8, height: int = 8) -> bytes:
    header = chunk(b"IHDR", struct.pack(">IIBBBBB", width, height, 8, 2, 0, 0, 0))
    return b"\x89PNG\r\n\x1a\n" + header + b"".join(chunks) + chunk(b"IEND", b"")


@cache
def zeros(size: int) -> bytes:
    """Compressed zeros, a thousandth of their size."""
    packer = zlib.compressobj(9)
    return b"".join([*(packer.compress(bytes(1 << 20)) for _ in range(size >> 20)), packer.flush()])


PIXELS = chunk(b"IDAT", zlib.compress(bytes(25 * 8)))


def with_comment(text: bytes) -> bytes:
    """A JPEG with a comment."""
    data = drawn("JPEG")
    return data[:2] + b"\xff\xfe" + struct.pack(">H", len(text) + 2) + text + data[2:]


def of_size(width: int, height: int, *, data: bytes) -> bytes:
    """A JPEG whose frame header states another size."""
    at = next(data.index(mark) for mark in (b"\xff\xc0", b"\xff\xc2") if mark in data)
    return data[: at + 5] + struct.pack(">HH", height, width) + data[at + 9 :]


def scans(count: int, *, width: int, height: int) -> bytes:
    """A progressive JPEG that repeats its last scan, which covers the whole picture."""
    data = of_size(width, height, data=drawn("JPEG", progressive=True))
    last = data.rindex(b"\xff\xda")
    return data[:last] + data[last:-2] * count + data[-2:]


def canvas(width: int, height: int) -> bytes:
    """A WebP whose canvas is far larger than its frames."""
    data = bytearray(animated("WEBP", frames=2))
    at = data.index(b"VP8X") + 12
    data[at : at + 6] = struct.pack("<I", width - 1)[:3] + struct.pack("<I", height - 1)[:3]
    return bytes(data)


def lossless(width: int, height: int) -> bytes:
    """A lossless WebP whose header states another size."""
    data = bytearray(drawn("WEBP", lossless=True))
    at = data.index(b"VP8L") + 9
    data[at : at + 4] = struct.pack("<I", (width - 1) | (height - 1) << 14)
    return bytes(data)


def animated(format: str, *, frames: int) -> bytes:
    images = [Image.new("RGB", (8, 8), (level * 97 % 256, level * 57 % 256, 0)) for level in range(frames)]
    file = io.BytesIO()
    images[0].save(file, format, save_all=True, append_images=images[1:], duration=20)
    return file.getvalue()


def and_zip() -> bytes:
    """A PNG that is a ZIP archive as well."""
    file = io.BytesIO()
    file.write(drawn("PNG"))
    with zipfile.ZipFile(file, "a") as archive:
        archive.writestr("index.html", SCRIPT)
    return file.getvalue()


def with_exif(offset: int) -> bytes:
    """EXIF data whose directory refers to itself, or to a place outside."""
    tag = struct.pack("<HHII", 0x8769, 4, 1, offset)
    exif = b"Exif\0\0II*\0" + struct.pack("<I", 8) + struct.pack("<H", 1) + tag + struct.pack("<I", 8)
    return drawn("JPEG", exif=exif)


def with_tags(count: int) -> bytes:
    """EXIF data whose tags all point past the end; Pillow may print a warning for each."""
    tags = b"".join(struct.pack("<HHII", number % 65_536, 4, 100, 2**31 + number) for number in range(count))
    return png(chunk(b"eXIf", b"II*\0" + struct.pack("<IH", 8, count) + tags + bytes(4)), PIXELS)


def saved(format: str) -> bytes:
    file = io.BytesIO()
    Image.new("RGB", (8, 8), "red").save(file, format)
    return file.getvalue()


SVG = b'<?xml version="1.0"?><!DOCTYPE svg [<!ENTITY x SYSTEM "file:///nowhere/text">]><svg xmlns="http://www.w3.org/2000/svg">&x;</svg>'
PSD = b"8BPS\0\1" + bytes(6) + struct.pack(">HIIHH", 3, 8, 8, 8, 3) + bytes(12)

# Apart, since the pictures of one request may have as many pixels as two of 8K.
PNGS: Forgeries = {
    "a PNG of 900 million pixels": (lambda: png(PIXELS, width=30_000, height=30_000), "make it smaller"),
    "a PNG of 4 billion a side": (lambda: png(PIXELS, width=2**31 - 1, height=2**31 - 1), "make it smaller"),
    "a PNG of nothing": (lambda: png(PIXELS, width=0, height=0), " image"),
    "a PNG of 8K with one line of it": (lambda: png(PIXELS, width=7680, height=4320), "damaged"),
    "a text of 100 MB in a PNG": (lambda: png(chunk(b"zTXt", b"a\0\0" + zeros(100 << 20)), PIXELS), None),
    "another, in Unicode": (lambda: png(chunk(b"iTXt", b"a\0\1\0\0\0" + zeros(100 << 20)), PIXELS), None),
    "a profile of 100 MB in a PNG": (lambda: png(chunk(b"iCCP", b"a\0\0" + zeros(100 << 20)), PIXELS), None),
    "pixels of 100 MB for 64 places": (lambda: png(chunk(b"IDAT", zeros(100 << 20))), None),
    "a PNG of 100,000 words": (lambda: png(chunk(b"tEXt", b"a\0b") * 100_000, PIXELS), None),
    "a chunk of 4 GB": (lambda: png(chunk(b"IDAT", b"abc", size=2**32 - 1)), "damaged"),
    "a PNG without pixels": (png, "damaged"),
    "an animated PNG of 2000 frames": (lambda: animated("PNG", frames=2000), None),
    "a PNG and an archive": (and_zip, None),
}
OTHERS: Forgeries = {
    "a JPEG of 4 billion pixels": (lambda: of_size(65_500, 65_500, data=drawn("JPEG")), "make it smaller"),
    "a JPEG of 8K with a corner of it": (lambda: of_size(7680, 4320, data=drawn("JPEG")), None),
    "a JPEG of 20,000 scans": (lambda: scans(20_000, width=7680, height=4320), "at most 100 scans"),
    "a JPEG with a script": (lambda: with_comment(SCRIPT), None),
    "a JPEG that begins as a page": (lambda: with_comment(b"<html>" + SCRIPT + b"<!--"), None),
    "an EXIF in a circle": (lambda: with_exif(8), None),
    "an EXIF of 65,000 faults": (lambda: with_tags(65_000), None),
    "an EXIF beyond the end": (lambda: with_exif(2**31), None),
    "a WebP of 268 million pixels": (lambda: canvas(16_383, 16_383), "make it smaller"),
    "a WebP of 169 million pixels": (lambda: canvas(13_000, 13_000), "make it smaller"),
    "a lossless WebP of 268 million pixels": (lambda: lossless(16_383, 16_383), "make it smaller"),
    "a lossless WebP of 4K with a corner of it": (lambda: lossless(3840, 2160), "damaged"),
    "an animated WebP of 1000 frames": (lambda: animated("WEBP", frames=1000), None),
    "an animated GIF of 1000 frames": (lambda: animated("GIF", frames=1000), None),
    "a GIF of 4 billion pixels": (lambda: saved("GIF")[:6] + b"\xff\xff\xff\xff" + saved("GIF")[10:], "make it smaller"),
    "a GIF in a PNG's place": (lambda: b"\x89PNG\r\n\x1a\n" + saved("GIF"), " image"),
    "a TIFF": (lambda: saved("TIFF"), "is not an image"),
    "a BMP": (lambda: saved("BMP"), "is not an image"),
    "an ICO": (lambda: saved("ICO"), "is not an image"),
    "an EPS": (lambda: saved("EPS"), "is not an image"),
    "a PDF": (lambda: saved("PDF"), "is not an image"),
    "a JPEG 2000": (lambda: saved("JPEG2000"), "is not an image"),
    "a PSD": (lambda: PSD, "is not an image"),
    "an SVG that names a file": (lambda: SVG, "is not an image"),
    "a page": (lambda: b"<html>" + SCRIPT, "is not an image"),
}
IMAGES = PNGS | OTHERS
