"""Videos and images have the colours that a viewer sees, on their way in and out."""

import io
import struct
import zlib
from fractions import Fraction
from pathlib import Path
from typing import cast

import av
import numpy as np
import pytest
import torch
from PIL import Image, ImageCms

from aiprod_components.media.decode import decode_video
from aiprod_components.media.films import read_film, scan_video_file
from aiprod_components.media.footage import read_footage
from aiprod_components.media.images import read_image
from aiprod_components.media.output.encode import encode_chunks, encode_still
from aiprod_components.media.output.previews import encode_preview
from aiprod_components.media.output.thumbnails import thumbnail_and_sheet
from aiprod_components.media.readers.colour_profiles import Primaries, make_profile
from aiprod_components.media.readers.colour_tags import DISPLAY_P3, PRIMARIES
from aiprod_components.media.readers.frame_picker import pick_frames
from aiprod_components.media.readers.image_decoder import decode_image
from aiprod_components.values import Footage, InputImage, VideoShape
from tests.support.components.media.clips import as_file

COLOURS = ((230, 120, 30), (0, 200, 0), (200, 30, 40), (30, 60, 210), (255, 255, 255), (0, 0, 0), (128, 128, 128), (90, 60, 50))
SIDE = 32  # of one patch of colour


def patches(height: int = SIDE) -> torch.Tensor:
    """One frame with the colours side by side."""
    return torch.tensor(COLOURS, dtype=torch.uint8).repeat_interleave(SIDE, 0).expand(1, 1, height, -1, 3).contiguous()


def off(pixels: np.ndarray, truth: tuple[tuple[int, int, int], ...] = COLOURS) -> int:
    """Return by how many levels the patches of a frame miss their colours at most, measured in the middle of each."""
    height, width, _ = pixels.shape
    side = width // len(truth)
    return int(np.abs(pixels[height // 2, side // 2 :: side].astype(int) - truth).max())


@pytest.mark.parametrize("height", [SIDE, 704, 1088])
def test_a_video_says_how_its_colours_are_coded_and_is_coded_so(height: int):
    data = encode_chunks([patches(height)], frame_rate=24.0)
    with av.open(io.BytesIO(data), "r") as container:
        coded = container.streams.video[0].codec_context
        assert (coded.colorspace, coded.color_primaries, coded.color_trc, coded.color_range) == (1, 1, 1, 1)
        planes = next(container.decode(video=0)).to_ndarray().astype(float)
    width = SIDE * len(COLOURS)
    luma, chroma = planes[height // 2, SIDE // 2 :: SIDE], planes[height:].reshape(2, height // 2, width // 2)
    blue, red = chroma[:, height // 4, SIDE // 4 :: SIDE // 2]
    # ITU-R BT.709: red and blue weigh 0.2126 and 0.0722 in the luma.
    y, u, v = (luma - 16) / 219, (blue - 128) / 224, (red - 128) / 224
    r, b = y + 1.5748 * v, y + 1.8556 * u
    g = (y - 0.2126 * r - 0.0722 * b) / 0.7152
    assert np.abs(255 * np.stack([r, g, b], 1).clip(0, 1) - COLOURS).max() <= 2.5


def test_all_that_is_shown_of_a_video_has_its_colours():
    frame = patches()
    video = encode_chunks([frame], frame_rate=24.0)
    assert off(decode_video(video)[0].numpy()) <= 2
    assert off(first_frame(video, width=8 * SIDE)) <= 2
    still = encode_still(frame[0, 0], format="png")
    for image in (
        *thumbnail_and_sheet(video, "video/mp4"),
        *thumbnail_and_sheet(still, "image/png"),
        encode_preview(frame[0]),
    ):
        assert off(np.array(Image.open(io.BytesIO(image)).convert("RGB"))) <= 5  # lossy WebP and JPEG


def light(levels: np.ndarray) -> np.ndarray:
    """Linear light of sRGB levels."""
    signal = levels / 255
    return np.where(signal <= 0.04045, signal / 12.92, ((signal + 0.055) / 1.055) ** 2.4)


def srgb(light: np.ndarray) -> np.ndarray:
    return np.where(light <= 0.0031308, 12.92 * light, 1.055 * light ** (1 / 2.4) - 0.055)


def hlg(light: np.ndarray) -> np.ndarray:
    """ITU-R BT.2100, with the white of a page at a signal of 75 %."""
    scene = 0.265 * light
    return np.where(scene <= 1 / 12, np.sqrt(3 * scene), 0.17883277 * np.log(np.maximum(12 * scene - 0.28466892, 1e-9)) + 0.55991073)


def pq(light: np.ndarray) -> np.ndarray:
    """SMPTE ST 2084, with the white of a page at 203 nits."""
    power = (0.0203 * light) ** 0.1593017578125
    return ((0.8359375 + 18.8515625 * power) / (1 + 18.6875 * power)) ** 78.84375


# Linear sRGB -> linear BT.2020 (ITU-R BT.2087).
BT2020 = np.array([[0.6274, 0.3293, 0.0433], [0.0691, 0.9195, 0.0114], [0.0164, 0.0880, 0.8956]])
# Matrix -> the weights of red and blue in the luma, and FFmpeg's number.
MATRICES = {"601": (0.299, 0.114, 6), "709": (0.2126, 0.0722, 1), "2020": (0.2627, 0.0593, 9)}
# Below the white of a page, where HDR is not compressed.
SEEN = ((230, 120, 30), (0, 200, 0), (200, 30, 40), (30, 60, 210), (0, 0, 0), (128, 128, 128), (90, 60, 50), (225, 225, 225))


def clip(signal: np.ndarray, *, matrix: str, tags: tuple[int, int] | None, full: bool = False, height: int = 64) -> bytes:
    """A frame of 10 bits with these colours side by side, as a camera codes it. `tags`: primaries and transfer, None for no tags at all."""
    red, blue, number = MATRICES[matrix]
    y = signal @ (red, 1 - red - blue, blue)
    u, v = (signal[:, 2] - y) / (2 - 2 * blue), (signal[:, 0] - y) / (2 - 2 * red)
    planes = (1023 * y, 512 + 1023 * u, 512 + 1023 * v) if full else (64 + 876 * y, 512 + 896 * u, 512 + 896 * v)
    width = SIDE * len(signal)
    file = io.BytesIO()
    with av.open(file, "w", format="mp4") as container:
        stream = container.add_stream("libx264", rate=24, options={"qp": "0"})
        stream.width, stream.height, stream.pix_fmt = width, height, "yuv420p10le"
        frame = av.VideoFrame(width, height, "yuv420p10le")
        for plane, levels in zip(frame.planes, planes, strict=True):
            row = levels.round().clip(0, 1023).astype("<u2").repeat(plane.width // len(signal))
            plane.update(np.pad(row, (0, plane.line_size // 2 - len(row)))[None].repeat(plane.height, 0).tobytes())
        if tags is not None:
            coded = stream.codec_context
            coded.colorspace, coded.color_range = number, 2 if full else 1
            coded.color_primaries, coded.color_trc = tags
            frame.colorspace, frame.color_range = number, 2 if full else 1
        container.mux(stream.encode(frame))
        container.mux(stream.encode(None))
    return file.getvalue()


LIGHT = light(np.array(SEEN, float))
WIDE = LIGHT @ BT2020.T
CLIPS = {
    "an HLG clip of a phone": clip(hlg(WIDE), matrix="2020", tags=(9, 18)),
    "an HDR10 clip": clip(pq(WIDE), matrix="2020", tags=(9, 16)),
    "BT.2020 without HDR": clip(srgb(WIDE), matrix="2020", tags=(9, 14)),
    "BT.709": clip(srgb(LIGHT), matrix="709", tags=(1, 1)),
    "BT.709 in the full range": clip(srgb(LIGHT), matrix="709", tags=(1, 1), full=True),
    "BT.601": clip(srgb(LIGHT), matrix="601", tags=(6, 6)),
    "HD without tags": clip(srgb(LIGHT), matrix="709", tags=None, height=720),
    "small without tags": clip(srgb(LIGHT), matrix="601", tags=None),
}


@pytest.mark.parametrize("kind", CLIPS)
def test_a_video_is_read_in_the_colours_that_viewers_see(kind: str):
    frame = first_frame(CLIPS[kind], width=SIDE * len(SEEN))
    assert off(frame, SEEN) <= 4, frame[SIDE // 2, SIDE // 2 :: SIDE].tolist()


def first_frame(data: bytes, *, width: int) -> np.ndarray:
    """Read it in this process, which is quicker than in the sandbox."""
    ((image, _),) = pick_frames(data, field="a", num_frames=1, period=Fraction(1, 24), size=(width, SIDE))
    return np.array(image)


def test_the_sandbox_can_convert_colours():
    """Whatever it imports late would fail there."""
    film = Footage(CLIPS["an HLG clip of a phone"])
    assert off(read_footage(film, num_frames=1, height=SIDE, width=SIDE * len(SEEN), frame_rate=24.0)[0, 0], SEEN) <= 4
    photo = InputImage(as_file(Image.new("RGB", (8, 8), (96, 196, 72)), "AVIF", icc_profile=rgb_profile(PRIMARIES[DISPLAY_P3])))
    assert read_image(photo, height=8, width=8)[0, 0, 4, 4].astype(int).tolist() == pytest.approx([30, 200, 40], abs=9)


@pytest.mark.parametrize("codec", ["libvpx", "libvpx-vp9"])
def test_what_is_transparent_in_a_video_is_white_as_in_an_image(codec: str, tmp_path: Path):
    """Such videos have decoders of their own, which the sandbox must allow."""
    pixels = np.zeros((SIDE, 3 * SIDE, 4), np.uint8)
    pixels[:, SIDE:] = (200, 0, 0, 128)
    pixels[:, 2 * SIDE :, 3] = 255
    file = tmp_path / "video.webm"
    with av.open(str(file), "w") as container:
        stream = container.add_stream(codec, rate=24, options={"auto-alt-ref": "0"})
        stream.width, stream.height, stream.pix_fmt = 3 * SIDE, SIDE, "yuva420p"
        container.mux(stream.encode(av.VideoFrame.from_ndarray(pixels, format="rgba")))
        container.mux(stream.encode(None))
    frames = [
        read_footage(Footage(file.read_bytes()), num_frames=1, height=SIDE, width=3 * SIDE, frame_rate=24.0)[0, 0],
        read_film(file, VideoShape(1, SIDE, 3 * SIDE, 24.0))[0],
    ]
    scan_video_file(file, thumbnail_side=3 * SIDE, on_frame=lambda at, image: frames.append(image))
    assert [off(frame, ((255, 255, 255), (227, 127, 127), (200, 0, 0))) <= 8 for frame in frames] == [True] * 3


def hdr_image(format: str) -> bytes:
    """PQ and BT.2020, said as each format says it."""
    row = (255 * pq(WIDE)).round().astype(np.uint8).repeat(SIDE, 0)
    data = as_file(Image.fromarray(row[None].repeat(SIDE, 0)), format, quality=100)
    if format == "PNG":
        chunk = b"cICP" + bytes((9, 16, 0, 1))
        return data[:33] + struct.pack(">I", 4) + chunk + struct.pack(">I", zlib.crc32(chunk)) + data[33:]  # after its header
    assert b"colrnclx\0\1\0\r" in data
    return data.replace(b"colrnclx\0\1\0\r", b"colrnclx\0\x09\0\x10")


@pytest.mark.parametrize("format", ["PNG", "AVIF"])
def test_an_hdr_image_is_read_in_the_colours_that_viewers_see(format: str):
    """PQ has few levels in 8 bits, and 0 in a bright colour may lie between two of them."""
    assert off(np.array(decode_image(hdr_image(format), field="a")), SEEN) <= 16


def test_light_above_white_keeps_its_shape():
    steps = np.array([0.8, 1.0, 1.5, 2.5, 3.7])[:, None].repeat(3, 1)
    data = clip(hlg(steps), matrix="2020", tags=(9, 18))
    frame = first_frame(data, width=SIDE * len(steps))
    levels = frame[SIDE // 2, SIDE // 2 :: SIDE, 1].astype(int)
    assert (np.diff(levels) >= 1).all() and levels[1] >= 240


ADOBE_RGB = ((0.60974, 0.31111, 0.01947), (0.20528, 0.62567, 0.06087), (0.14919, 0.06322, 0.74457))
SRGB = ((0.43607, 0.22249, 0.01392), (0.38515, 0.71687, 0.09708), (0.14307, 0.06061, 0.71410))


def profile(space: bytes, tags: dict[bytes, bytes], connection: bytes = b"XYZ ") -> bytes:
    """An ICC profile of version 2."""
    at, index, body = 132 + 12 * len(tags), struct.pack(">I", len(tags)), b""
    for name, data in tags.items():
        index += struct.pack(">4sII", name, at + len(body), len(data))
        body += data + bytes(-len(data) % 4)
    kind = b"prtr" if space == b"CMYK" else b"mntr"
    head = struct.pack(">I4xI4s4s4s12x4s28x3i", at + len(body), 0x02400000, kind, space, connection, b"acsp", 63190, 65536, 54061)
    return head.ljust(128, b"\0") + index + body


def xyz(colour: tuple[float, float, float]) -> bytes:
    return struct.pack(">4sI3i", b"XYZ ", 0, *(round(65_536 * part) for part in colour))


def gamma(value: float) -> bytes:
    return struct.pack(">4sIIH", b"curv", 0, 1, round(256 * value))


def rgb_profile(primaries: Primaries) -> bytes:
    return make_profile(primaries, lambda signal: signal**2.2)


def ink_profile() -> bytes:
    """For four inks, of which only cyan has a colour: Lab 55, -37, -50 as on coated paper. The others print black."""
    grid = b""
    for inks in range(16):  # cyan is the slowest
        grid += bytes({0: (255, 128, 128), 8: (140, 91, 78)}.get(inks, (0, 128, 128)))
    identity = bytes(range(256))
    table = struct.pack(">4sIBBBB9i", b"mft1", 0, 4, 3, 2, 0, 65536, 0, 0, 0, 65536, 0, 0, 0, 65536)
    return profile(b"CMYK", {b"wtpt": xyz((0.9642, 1, 0.8249)), b"A2B0": table + 4 * identity + grid + 3 * identity}, b"Lab ")


def shown(image: Image.Image, icc: bytes, format: str = "PNG") -> list[int]:
    return list(cast(tuple[int, ...], decode_image(as_file(image, format, icc_profile=icc), field="a").getpixel((4, 4))))


@pytest.mark.parametrize("name", ["Display P3", "Adobe RGB"])
def test_a_photo_with_a_profile_has_the_colours_that_viewers_show(name: str):
    primaries = {"Display P3": PRIMARIES[DISPLAY_P3], "Adobe RGB": ADOBE_RGB}[name]
    icc = rgb_profile(primaries)
    for colour in SEEN:
        stored = (np.linalg.inv(np.array(primaries).T) @ np.array(SRGB).T @ light(np.array(colour, float))).clip(0, 1) ** (1 / 2.2)
        image = Image.new("RGB", (8, 8), tuple(int(part) for part in (255 * stored).round()))
        assert shown(image, icc) == pytest.approx(colour, abs=9 if 0 in colour else 3)  # 0 may lie between two levels
        image.putalpha(128)
        assert shown(image, icc) == pytest.approx([(part + 255) / 2 for part in colour], abs=6)


@pytest.mark.parametrize("mode", ["L", "LA", "I;16"])
def test_a_gray_image_is_read_by_its_profile(mode: str):
    bright = profile(b"GRAY", {b"wtpt": xyz((0.9642, 1, 0.8249)), b"kTRC": gamma(1.0)})
    image = Image.fromarray(np.full((8, 8), 55 * 257, np.uint16)) if mode == "I;16" else Image.new("L", (8, 8), 55).convert(mode)
    assert shown(image, bright) == pytest.approx([128] * 3, abs=2)


def test_inks_are_read_by_their_profile():
    cyan = Image.new("CMYK", (8, 8), (255, 0, 0, 0))
    assert shown(cyan, ink_profile(), "JPEG") == pytest.approx([0, 146, 213], abs=12)


def test_a_profile_that_changes_nothing_or_does_not_fit_leaves_the_pixels_alone():
    image = Image.new("RGB", (8, 8), (200, 30, 40))
    standard = ImageCms.ImageCmsProfile(ImageCms.createProfile("sRGB")).tobytes()
    for icc in (standard, b"no profile", ink_profile(), rgb_profile(ADOBE_RGB)[:200]):
        assert shown(image, icc) == [200, 30, 40]
