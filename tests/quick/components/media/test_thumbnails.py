"""Thumbnails and sprite sheets of finished videos."""

import io

import numpy as np
import pytest
import torch
from PIL import Image

from aiprod_components.media.output.encode import encode_mp4, encode_still
from aiprod_components.media.output.thumbnails import SHEET_SIDE, Thumbnails, join_thumbnails, thumbnail_and_sheet
from aiprod_components.tensors import Frames


def climbing(count: int, *, height: int = 64, width: int = 96) -> bytes:
    """A video whose gray level rises by four from frame to frame."""
    levels = (20 + 4 * torch.arange(count)).to(torch.uint8)
    return encode_mp4(Frames(levels[None, :, None, None, None].expand(1, count, height, width, 3).contiguous(), 16.0))


def opened(data: bytes) -> Image.Image:
    return Image.open(io.BytesIO(data))


def thumbnail(data: bytes, media_type: str) -> Image.Image:
    return opened(thumbnail_and_sheet(data, media_type)[0])


def spritesheet(data: bytes, media_type: str) -> Image.Image:
    return opened(thumbnail_and_sheet(data, media_type)[1])


def cells(sheet: Image.Image, *, across: int, down: int) -> list[int]:
    """Return the number of the frame that each cell of a sheet shows."""
    width, height = sheet.width // across, sheet.height // down
    centres = [(x * width + width // 2, y * height + height // 2) for y in range(down) for x in range(across)]
    return [round((int(np.asarray(sheet)[y, x, 0]) - 20) / 4) for x, y in centres]


def test_a_thumbnail_is_the_first_frame_at_most_640_pixels_wide():
    assert thumbnail(climbing(2), "video/mp4").size == (96, 64)
    image = thumbnail(climbing(5, height=64, width=1280), "video/mp4")
    assert (image.format, image.size) == ("WEBP", (640, 32))
    assert abs(image.convert("RGB").getpixel((300, 16))[0] - 20) <= 3  # type: ignore[index]


def test_a_sheet_shows_25_frames_from_the_first_to_the_last():
    sheet = spritesheet(climbing(49), "video/mp4")
    assert (sheet.format, sheet.size) == ("JPEG", (5 * 96, 5 * 64))
    assert cells(sheet, across=5, down=5) == list(range(0, 49, 2))


@pytest.mark.parametrize(("count", "across", "down"), [(1, 1, 1), (2, 2, 1), (9, 3, 3), (11, 4, 3)])
def test_a_short_video_has_a_cell_for_each_frame(count: int, across: int, down: int):
    sheet = spritesheet(climbing(count), "video/mp4")
    assert sheet.size == (across * 96, down * 64)
    assert cells(sheet, across=across, down=down)[:count] == list(range(count))


@pytest.mark.parametrize(("height", "width"), [(64, 1280), (1280, 64), (720, 1280)])
def test_the_size_of_a_sheet_is_limited_for_any_aspect_ratio(height: int, width: int):
    sheet = spritesheet(climbing(25, height=height, width=width), "video/mp4")
    assert sheet.width <= 5 * 160 and sheet.height <= SHEET_SIDE
    assert sheet.width / sheet.height == pytest.approx(width / height, rel=0.05)


@pytest.mark.parametrize("format", ["png", "webp"])
def test_a_still_has_a_thumbnail_and_a_sheet_of_one_cell(format: str):
    data = encode_still(torch.full((700, 1400, 3), 90, dtype=torch.uint8), format=format)  # type: ignore[arg-type]
    assert thumbnail(data, f"image/{format}").size == (640, 320)
    assert spritesheet(data, f"image/{format}").size == (160, 80)


def test_a_sheet_needs_only_a_few_frames_in_memory(monkeypatch: pytest.MonkeyPatch):
    """Even for a long video."""
    alive, most = 0, 0

    class Counted(Image.Image):
        def __init__(self) -> None:
            nonlocal alive, most
            super().__init__()
            alive += 1
            most = max(most, alive)

        def __del__(self) -> None:
            nonlocal alive
            alive -= 1

    data = climbing(49)
    monkeypatch.setattr(Image, "Image", Counted)
    assert spritesheet(data, "video/mp4").size == (480, 320)
    assert 0 < most < 10


def test_the_sheets_of_a_films_segments_join_to_that_of_the_film():
    levels = np.arange(0, 250, 2, dtype=np.uint8)  # frame n has the level 2 n
    parts = []
    for part in np.split(levels, [3, 100]):
        own = Thumbnails(len(part))
        own.add_frames(np.tile(part[:, None, None, None], (1, 16, 32, 3)))
        parts.append(own.files())
    thumbnail, sheet = join_thumbnails(parts, lengths=[3, 97, 25])
    cells = np.asarray(Image.open(io.BytesIO(sheet))).reshape(5, 16, 5, 32, 3).mean(axis=(1, 3, 4)).flatten()
    assert thumbnail == parts[0][0]
    assert cells == pytest.approx(np.linspace(0, 248, 25), abs=6)  # the long segment's sheet has every fourth frame
