"""Colours tell direction and speed on a scale that does not depend on the clip."""

import colorsys

import pytest
import torch

from aiprod_components.media.flow_images import FULL_SPEED, draw_flow

RATE, HEIGHT = 16.0, 64
FULL = FULL_SPEED * HEIGHT / RATE  # pixels from frame to frame


def colour_of(right: float, down: float, *, height: int = HEIGHT, frame_rate: float = RATE) -> list[int]:
    flow = torch.tensor([right, down], dtype=torch.float32).reshape(1, 1, 2, 1, 1).expand(1, 1, 2, height, 4)
    return draw_flow(flow, frame_rate=frame_rate)[0, 0, 0, 0].tolist()


@pytest.mark.parametrize(("way", "degrees"), [((1, 0), 0), ((0, 1), 90), ((-1, 0), 180), ((0, -1), 270)])
def test_the_hue_is_the_direction(way: tuple[int, int], degrees: int):
    hue, saturation, value = colorsys.rgb_to_hsv(*(level / 255 for level in colour_of(*(FULL * part for part in way))))
    assert (hue * 360 == pytest.approx(degrees, abs=1)) and saturation == value == 1


def test_the_brightness_is_the_square_root_of_the_speed_up_to_the_full_one():
    assert colour_of(0, 0) == [0, 0, 0]
    assert colour_of(FULL / 4, 0) == [128, 0, 0]
    assert colour_of(FULL, 0) == colour_of(9 * FULL, 0) == [255, 0, 0]


def test_the_same_speed_looks_the_same_at_any_size_and_frame_rate():
    assert colour_of(2, 1) == colour_of(4, 2, height=2 * HEIGHT) == colour_of(1, 0.5, frame_rate=2 * RATE)


def test_hidden_pixels_are_white():
    hidden = torch.tensor([True, False]).reshape(1, 1, 1, 2)
    assert draw_flow(torch.zeros(1, 1, 2, 1, 2), frame_rate=RATE, occluded=hidden)[0, 0, 0].tolist() == [[255] * 3, [0] * 3]
