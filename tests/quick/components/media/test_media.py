"""Uploaded images are checked and decoded; videos are encoded as browsers play them."""

import io
import struct
import zlib
from fractions import Fraction

import av
import numpy as np
import pytest
import torch
from PIL import Image

from aiprod_components.errors import InvalidMediaError
from aiprod_components.media.decode import decode_video
from aiprod_components.media.frames import to_bytes, to_unit
from aiprod_components.media.images import check_image, read_image
from aiprod_components.media.output.encode import encode_mp4
from aiprod_components.media.readers.image_decoder import MAX_PIXELS_TOGETHER
from aiprod_components.media.uploads import check_media
from aiprod_components.tensors import Frames
from aiprod_components.values import InputImage, exact_rate
from tests.support.components.media.clips import as_file

pytestmark = pytest.mark.usefixtures("no_sandbox")


def said_to_be(width: int, height: int) -> bytes:
    """A small PNG whose header says another size."""
    data = bytearray(as_file(Image.new("1", (8, 8))))
    data[16:24] = struct.pack(">II", width, height)
    data[29:33] = struct.pack(">I", zlib.crc32(data[12:29]))
    return bytes(data)


def with_holes(image: Image.Image) -> Image.Image:
    """Make its first colour transparent."""
    image.info["transparency"] = 0
    return image


def test_a_video_is_h264_with_its_index_at_the_start():
    ramp = torch.linspace(0, 255, 64).to(torch.uint8)
    pixels = torch.stack([ramp.roll(2 * t).expand(48, 64) for t in range(9)])[..., None].repeat(1, 1, 1, 3)
    data = encode_mp4(Frames(pixels[None], 16.0))
    with av.open(io.BytesIO(data)) as container:
        stream = container.streams.video[0]
        assert (stream.codec_context.name, stream.codec_context.pix_fmt) == ("h264", "yuv420p")
        assert (stream.frames, stream.average_rate, stream.width, stream.height) == (9, 16, 64, 48)
    assert data.index(b"moov") < data.index(b"mdat")
    assert (decode_video(data).float() - pixels.float()).abs().mean() < 3


def test_equal_frames_give_equal_files():
    """x264's defaults fail this on processors with AVX-512, at widths that are no multiple of 128."""
    texture = torch.randint(0, 256, (96, 96, 3), dtype=torch.uint8, generator=torch.Generator().manual_seed(0))
    frames = Frames(torch.stack([texture.roll(3 * t, dims=1) for t in range(17)])[None], 16.0)
    files = set[bytes]()
    for filling in range(0, 256, 51):
        _ = [bytes([filling]) * 2**power for power in range(8, 20) for _ in range(8)]  # memory that the encoder gets next
        del _
        files.add(encode_mp4(frames))
    assert len(files) == 1


@pytest.mark.parametrize(("rate", "exact"), [(23.976, "24000/1001"), (29.97, "30000/1001"), (24.0, "24"), (12.5, "25/2")])
def test_ntsc_frame_rates_are_stored_exactly(rate: float, exact: str):
    assert exact_rate(rate) == Fraction(exact)


def test_bytes_survive_the_conversion_to_floats_and_back():
    pixels = torch.randint(0, 256, (1, 2, 3, 5, 3), dtype=torch.uint8)
    torch.testing.assert_close(to_bytes(to_unit(pixels)), pixels)


@pytest.mark.parametrize("format", ["PNG", "JPEG", "WEBP", "AVIF", "GIF"])
def test_an_image_is_cropped_to_its_middle_and_resized(format: str):
    image = Image.new("RGB", (300, 100), "red")
    image.paste("blue", (100, 0, 200, 100))
    frame = read_image(check_image(as_file(image, format), field="image"), height=32, width=32)
    assert frame.shape == (1, 1, 32, 32, 3)
    assert frame[0, 0, 16, 16, 2] > 200 and frame[..., 0].mean() < 30


def test_a_rotated_image_comes_out_upright():
    image = Image.new("RGB", (40, 20), "black")
    image.paste("white", (0, 0, 20, 20))
    exif = Image.Exif()
    exif[0x0112] = 6  # turned by 90 degrees: left becomes top
    frame = read_image(InputImage(as_file(image, exif=exif)), height=40, width=20)
    assert frame[0, 0, 5, 10, 0] > 200 and frame[0, 0, 35, 10, 0] < 50


@pytest.mark.parametrize(
    ("image", "shown"),
    [
        (Image.fromarray(np.full((8, 8), 40_000, dtype=np.uint16)), (156, 156, 156)),
        (Image.new("RGBA", (8, 8), (200, 0, 0, 0)), (255, 255, 255)),
        (Image.new("LA", (8, 8), (80, 255)), (80, 80, 80)),
        (Image.new("CMYK", (8, 8), (0, 255, 255, 0)), (255, 0, 0)),
        (with_holes(Image.new("P", (8, 8))), (255, 255, 255)),
    ],
    ids=["16 bits", "transparent", "gray with alpha", "four inks", "a transparent colour of few"],
)
def test_every_pixel_format_becomes_the_colour_it_shows(image: Image.Image, shown: tuple[int, int, int]):
    data = as_file(image, {"CMYK": "JPEG", "P": "GIF"}.get(image.mode, "PNG"))
    pixel = read_image(check_image(data, field="image"), height=8, width=8)[0, 0, 4, 4]
    assert np.abs(pixel.astype(int) - shown).max() <= 2


@pytest.mark.parametrize(
    ("data", "way_out"),
    [
        (b"", "is empty; use one of PNG"),
        (b"\0\0\0\x24ftypheic\0\0\0\0mif1heic", "not an image"),
        (b"just some text", r"not an image.*PNG"),
        (as_file(Image.effect_noise((64, 64), 50))[:-300], "damaged"),
        (as_file(Image.new("L", (30_000, 10))), "at most 16384 pixels a side"),
        (said_to_be(16_000, 16_000), "make it smaller"),
        (as_file(Image.new("L", (8, 8)), "BMP"), r"not an image.*PNG"),
    ],
)
def test_a_file_that_is_no_valid_image_is_refused_with_advice(data: bytes, way_out: str):
    with pytest.raises(InvalidMediaError, match=way_out) as caught:
        check_image(data, field="input_reference")
    assert caught.value.field == "input_reference"


def test_equal_images_are_read_once_and_all_together_are_limited():
    large, other, third = (as_file(Image.new("L", (width, 4000), level)) for width, level in ((8000, 0), (8000, 7), (4000, 9)))
    copies = {f"b{index}": bytes(bytearray(large)) for index in range(9)}
    seen = check_media(images={"a": large, **copies, "c": other}, footage={}).images
    assert all(seen[name] is seen["a"] for name in copies) and seen["c"] == InputImage(other)
    with pytest.raises(InvalidMediaError, match=f"d: .*at most {MAX_PIXELS_TOGETHER} pixels together") as caught:
        check_media(images={"a": large, **copies, "c": other, "d": third}, footage={})
    assert caught.value.field == "d"


def test_each_16_bit_level_becomes_its_8_bit_level():
    levels = np.arange(65_536, dtype=np.uint16).reshape(256, 256)
    frame = read_image(InputImage(as_file(Image.fromarray(levels))), height=256, width=256)
    assert (frame[0, 0] == (levels // 257)[..., None]).all()


def test_the_first_image_of_a_file_with_several_is_used():
    red, blue = (Image.new("RGB", (16, 16), colour) for colour in ("red", "blue"))
    data = as_file(red, "MPO", save_all=True, append_images=[blue])
    assert read_image(InputImage(data), height=16, width=16)[0, 0, 8, 8].tolist()[0] > 200
