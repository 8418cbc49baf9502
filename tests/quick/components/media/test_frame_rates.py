"""A clip has the rate that it was recorded at, and all of its frames."""

import random
from fractions import Fraction

import pytest

from aiprod_components.media.frame_rates import measure_rate
from aiprod_components.media.readers.video_probe import measure_video
from tests.support.components.media.clips import encoded, gray

RATES = [Fraction(rate) for rate in ("8", "25/2", "16", "24000/1001", "24", "25", "30000/1001", "30", "50", "60000/1001", "60", "120")]


@pytest.mark.parametrize("tick", [1 / 1000, 1 / 600, 1 / 90_000])
def test_rounded_times_and_dropped_frames_leave_the_rate_as_it_is(tick):
    source = random.Random(0)
    for rate in RATES * 5:
        start, count = source.random(), source.randint(5, 9) * round(rate)
        times = [round((start + number / rate) / tick) * tick for number in range(count) if source.random() > 0.1]
        assert measure_rate(times, stated=(len(times) - 1) / (times[-1] - times[0]), tick=tick) == rate


def test_the_jitter_of_a_recording_leaves_the_rate_as_it_is():
    source = random.Random(0)
    for count in (30, 90, 300):
        times = [number / 30 + source.uniform(-0.004, 0.004) for number in range(count) if number != 7]
        assert measure_rate(times, stated=1000.0, tick=1 / 1000) == 30


def test_a_phone_that_halves_its_rate_in_the_dark_has_the_higher_one():
    assert measure_rate([number / 30 for number in range(90) if number < 8 or number % 2], stated=16.0, tick=1 / 90_000) == 30


def test_frames_that_follow_no_rate_get_their_mean():
    source = random.Random(0)
    times = sorted([0.0, 10.0, *(number / 10 + source.uniform(-0.04, 0.04) for number in range(1, 100))])
    assert measure_rate(times, stated=0.0, tick=1 / 1000) == 10


@pytest.mark.parametrize("container", ["mp4", "mkv"])
@pytest.mark.parametrize(("rate", "count"), [("24", 1), ("24", 25), ("24000/1001", 9), ("25/2", 3), ("30000/1001", 17), ("60", 41)])
def test_a_file_has_its_rate_and_all_its_frames(container, rate, count, tmp_path):
    data = encoded(gray([40] * count, height=16, width=16), tmp_path, container=container, rate=Fraction(rate))
    shape = measure_video(data, field="a")
    assert (shape.frame_rate, shape.frames_at(shape.frame_rate) - 1) == (float(Fraction(rate)), count)
