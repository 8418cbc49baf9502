"""Uploaded videos become frames of the requested size and rate."""

from fractions import Fraction
from pathlib import Path

import numpy as np
import pytest

from aiprod_components.errors import InvalidMediaError
from aiprod_components.media.footage import check_footage, check_length, probe_footage, read_footage
from aiprod_components.values import Footage
from tests.support.components.media.clips import CODECS, corner, encoded, gray

pytestmark = pytest.mark.usefixtures("no_sandbox")

FIELD = "reference_video"


def levels(frames: np.ndarray) -> list[int]:
    return frames[0, :, 24, 32, 0].tolist()


@pytest.mark.parametrize("container", CODECS)
def test_footage_is_measured_and_decoded_in_every_container(container: str, tmp_path: Path):
    sent = [20 + 10 * step for step in range(20)]
    footage = check_footage(encoded(gray(sent), tmp_path, container=container), field=FIELD)
    shape = probe_footage(footage)
    assert (shape.width, shape.height) == (64, 48)
    assert shape.seconds == pytest.approx(20 / 24, abs=0.05) and shape.frame_rate == pytest.approx(24, abs=0.5)
    frames = read_footage(footage, num_frames=20, height=48, width=64, frame_rate=24.0)
    assert frames.shape == (1, 20, 48, 64, 3)
    assert max(abs(got - level) for got, level in zip(levels(frames), sent, strict=True)) <= 4


@pytest.mark.parametrize(
    ("rate", "asked", "nearest"),
    [
        (24, 12.0, [0, 2, 4, 6, 8]),
        (12, 24.0, [0, 0, 1, 1, 2, 2, 3]),
        (30, 24.0, [0, 1, 2, 4, 5, 6]),
        (24, 16.0, [0, 1, 3, 4, 6, 7]),
    ],
)
def test_each_output_time_gets_the_nearest_frame(rate: int, asked: float, nearest: list[int], tmp_path: Path):
    data = encoded(gray([20 + 20 * step for step in range(10)]), tmp_path, rate=Fraction(rate))
    frames = read_footage(Footage(data), num_frames=len(nearest), height=48, width=64, frame_rate=asked)
    assert [round((level - 20) / 20) for level in levels(frames)] == nearest


@pytest.mark.parametrize("container", ["mp4", "mkv"])
def test_frames_of_a_phone_stay_as_long_as_they_were_shown(container: str, tmp_path: Path):
    """Its frame rate varies with the light."""
    data = encoded(gray([20, 40, 60, 80, 100]), tmp_path, container=container, times=[0, 33, 66, 250, 400])
    frames = read_footage(Footage(data), num_frames=5, height=48, width=64, frame_rate=10.0)
    assert levels(frames) == pytest.approx([20, 60, 80, 80, 100], abs=3)


@pytest.mark.parametrize(
    ("turned", "bright"),
    [
        ((0, False), (0, 0)),
        ((90, False), (1, 0)),
        ((180, False), (1, 1)),
        ((270, False), (0, 1)),
        ((0, True), (0, 1)),
        ((180, True), (1, 0)),
    ],
)
def test_rotated_and_mirrored_footage_comes_out_upright(turned: tuple[int, bool], bright: tuple[int, int], tmp_path: Path):
    footage = check_footage(encoded(corner(), tmp_path, turned=turned), field=FIELD)
    shape = probe_footage(footage)
    assert (shape.width, shape.height) == ((48, 64) if turned[0] % 180 else (64, 48))
    frame = read_footage(footage, num_frames=1, height=shape.height, width=shape.width, frame_rate=24.0)[0, 0, ..., 0]
    quarters = frame[shape.height // 4 :: shape.height // 2, shape.width // 4 :: shape.width // 2] > 128
    assert np.argwhere(quarters).tolist() == [list(bright)]


def test_a_frame_of_another_aspect_is_cropped_to_its_middle(tmp_path: Path):
    pixels = np.full((1, 64, 192, 3), 200, np.uint8)
    pixels[:, :, 64:128] = 20
    for turned in (0, 90):
        film = Footage(encoded(pixels, tmp_path, turned=(turned, False)))
        assert read_footage(film, num_frames=1, height=32, width=32, frame_rate=24.0).max() <= 60  # the edge between them is blurred
    wide = Footage(encoded(pixels, tmp_path, aspect=Fraction(1, 3)))  # shown as a square
    assert read_footage(wide, num_frames=1, height=32, width=32, frame_rate=24.0)[0, 0, 16, [4, 16, 28], 0].tolist() == pytest.approx(
        [200, 20, 200], abs=4
    )


def test_footage_may_be_short_by_one_frame_and_no_more(tmp_path: Path):
    footage = Footage(encoded(gray([40] * 24), tmp_path))
    assert read_footage(footage, num_frames=25, height=48, width=64, frame_rate=24.0).shape[1] == 25
    with pytest.raises(InvalidMediaError, match=r"1\.08 s.*num_frames 26.*got 1\.00 s.*most 25") as caught:
        read_footage(footage, num_frames=26, height=48, width=64, frame_rate=24.0)
    assert caught.value.field == FIELD
    check_length(probe_footage(footage), num_frames=13, frame_rate=12.0, field=FIELD)
    with pytest.raises(InvalidMediaError, match="num_frames at most 13"):
        check_length(probe_footage(footage), num_frames=14, frame_rate=12.0, field=FIELD)
