"""Pixels outrank metadata: what cannot be used of it is skipped, and missing pixels are refused."""

import io
import random
import struct
import zlib

import numpy as np
import pytest
from PIL import ExifTags, Image, ImageOps, PngImagePlugin

from aiprod_components.errors import InvalidMediaError
from aiprod_components.media.readers.colour_profiles import make_profile
from aiprod_components.media.readers.colour_tags import BT709, PRIMARIES
from aiprod_components.media.readers.image_decoder import decode_image, load_heic
from aiprod_components.media.readers.image_metadata import split_metadata
from tests.support.components.hostile.forged_images import chunk, drawn
from tests.support.components.media.clips import as_file

FORMATS = ("PNG", "JPEG", "WEBP", "AVIF", "HEIF")
LINEAR = make_profile(PRIMARIES[BT709], lambda signal: signal)  # level 55 is 128 in sRGB
PQ_TAGS = chunk(b"cICP", bytes((9, 16, 0, 1)))
PNG, JPEG = drawn("PNG"), drawn("JPEG")
GREY = Image.new("RGB", (16, 16), (55, 55, 55))


@pytest.fixture(autouse=True, scope="module")
def heic():
    load_heic()


def read(data):
    return np.array(decode_image(data, field="image"))


def by_pillow(data):
    return np.array(ImageOps.exif_transpose(Image.open(io.BytesIO(data))).convert("RGB"))


def in_png(chunks, png=PNG):
    return png[:33] + chunks + png[33:]


def in_jpeg(marker, content):
    return JPEG[:2] + struct.pack(">BBH", 0xFF, marker, len(content) + 2) + content + JPEG[2:]


def exif_of(orientation):
    exif = Image.Exif()
    exif[ExifTags.Base.Orientation] = orientation
    exif[ExifTags.Base.Make] = "a camera"
    return exif.tobytes()


SPOILT = {
    "a text of 2 MB": (in_png(chunk(b"zTXt", b"workflow\0\0" + zlib.compress(bytes(2_000_000)))), PNG),
    "a profile that is not compressed": (in_png(chunk(b"iCCP", b"monitor\0\7abc")), PNG),
    "a text with a wrong checksum": (in_png(chunk(b"tEXt", b"a\0b")[:-1] + b"?"), PNG),
    "a text called exif": (in_png(chunk(b"tEXt", b"exif\0by mistake")), PNG),
    "a text called transparency": (in_png(chunk(b"tEXt", b"transparency\0none")), PNG),
    "a short resolution": (in_png(chunk(b"pHYs", b"\1")), PNG),
    "no EXIF in a PNG": (in_png(chunk(b"eXIf", b"garbage")), PNG),
    "a PNG that ends in a text": (PNG[:-12] + chunk(b"tEXt", b"a\0" + bytes(99))[:40], PNG),
    "tags after a PNG": (PNG + PQ_TAGS, PNG),
    "tags in a text": (in_png(chunk(b"tEXt", b"a\0" + PQ_TAGS)), PNG),
    "tags after a JPEG": (JPEG + b"\0\0\0\x13colrnclx\0\x09\0\x10\0\x09\0", JPEG),
    "no EXIF in a JPEG": (in_jpeg(0xE1, b"Exif\0\0garbage"), JPEG),
    "a short profile": (in_jpeg(0xE2, b"ICC_PROFILE\0"), JPEG),
    "a short JFIF": (in_jpeg(0xE0, b"JFIF\0"), JPEG),
    "a short block of Photoshop": (in_jpeg(0xED, b"Photoshop 3.0\08BIM\4\4"), JPEG),
    "a WebP that ends in its EXIF": (drawn("WEBP", exif=exif_of(1))[:-20], drawn("WEBP")),
}


@pytest.mark.parametrize("name", SPOILT)
def test_metadata_that_cannot_be_used_changes_no_pixel(name):
    spoilt, plain = SPOILT[name]
    assert np.array_equal(read(spoilt), by_pillow(plain))


@pytest.mark.parametrize("format", ["AVIF", "HEIF"])
def test_a_phones_photo_with_damaged_exif_is_still_turned(format):
    data = drawn(format, exif=exif_of(6))
    assert b"MM\0*" in data
    assert np.array_equal(read(data.replace(b"MM\0*", b"????")), by_pillow(data))


@pytest.mark.parametrize("format", FORMATS)
@pytest.mark.parametrize("orientation", [2, 5, 6])
def test_usable_exif_turns_an_image_as_pillow_does(format, orientation):
    data = drawn(format, exif=exif_of(orientation))
    assert np.array_equal(read(data), by_pillow(data))


def test_the_orientation_is_also_found_in_xmp_and_in_imagemagicks_text():
    xmp, exif = PngImagePlugin.PngInfo(), PngImagePlugin.PngInfo()
    xmp.add_itxt("XML:com.adobe.xmp", '<x tiff:Orientation="8"/>', zip=True)
    exif.add_text("Raw profile type exif", f"\nexif\n      50\n{exif_of(8).hex()}\n", zip=True)
    for data in (drawn("PNG", pnginfo=xmp), drawn("PNG", pnginfo=exif), drawn("JPEG", xmp=b"<tiff:Orientation>8</tiff:Orientation>")):
        assert read(data).shape == (48, 32, 3) and np.array_equal(read(data), by_pillow(data))


@pytest.mark.parametrize("format", FORMATS)
def test_a_profile_of_any_size_is_used(format):
    padded = LINEAR + bytes(1_500_000)
    large = struct.pack(">I", len(padded)) + padded[4:]
    assert np.abs(read(as_file(GREY, format, icc_profile=large)).astype(int) - 128).max() <= 3


@pytest.mark.parametrize("tile_size", [0, 64])
def test_a_heic_photo_is_read_by_its_tags(tile_size):
    tags = {"color_primaries": 1, "transfer_characteristics": 8, "matrix_coefficients": 6, "full_range_flag": 1}
    data = as_file(GREY.resize((128, 128)), "HEIF", tile_size=tile_size, **tags)
    assert np.abs(read(data).astype(int) - 128).max() <= 3


@pytest.mark.parametrize(
    ("primaries", "matrix"), [(1, np.eye(3)), (12, [[0.8225, 0.1775, 0], [0.0332, 0.9668, 0], [0.0171, 0.0724, 0.9105]])]
)
def test_hdr_keeps_the_primaries_that_it_is_tagged_with(primaries, matrix):
    """The matrix leads from BT.709 to Display P3; the curve is that of HLG in ITU-R BT.2100."""
    skin = np.array([200, 140, 110])
    light = 0.265 * np.array(matrix) @ ((skin / 255 + 0.055) / 1.055) ** 2.4
    signal = np.where(light <= 1 / 12, np.sqrt(3 * light), 0.17883277 * np.log(np.maximum(12 * light - 0.28466892, 1e-9)) + 0.55991073)
    plain = as_file(Image.fromarray(np.full((8, 8, 3), (255 * signal).round(), np.uint8)))
    assert np.abs(read(in_png(chunk(b"cICP", bytes((primaries, 18, 0, 1))), plain)) - skin).max() <= 2


@pytest.mark.parametrize("options", [{}, {"progressive": True}, {"restart_marker_blocks": 1}], ids=["plain", "progressive", "restarts"])
def test_a_jpeg_may_lack_its_end_marker_and_no_pixel(options):
    data = drawn("JPEG", **options)
    whole = by_pillow(data)
    assert all(np.array_equal(read(cut), whole) for cut in (data[:-1], data[:-2], data[:-2] + bytes(500)))
    for length in range(data.index(b"\xff\xda"), len(data) - 2):
        try:
            assert np.array_equal(read(data[:length]), whole), f"{length} of {len(data)} bytes"
        except InvalidMediaError:
            continue


@pytest.mark.parametrize("format", [*FORMATS, "GIF"])
def test_a_file_that_lacks_pixels_is_refused(format):
    with pytest.raises(InvalidMediaError):
        read(drawn(format)[:-60])


@pytest.mark.parametrize("format", FORMATS)
def test_metadata_is_split_from_any_bytes_without_an_error(format):
    source, data = random.Random(0), drawn(format, exif=exif_of(6), icc_profile=LINEAR[:200])
    for _ in range(300):
        harmed = bytearray(data[: source.choice([len(data), source.randrange(20, len(data))])])
        for _ in range(4):
            harmed[source.randrange(12, min(len(harmed), 700))] = source.choice([0, 1, 255, source.randrange(256)])
        bare, _ = split_metadata(bytes(harmed))
        assert len(bare) <= len(harmed) + 12  # a PNG gets its last chunk
