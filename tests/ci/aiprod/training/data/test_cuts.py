"""Cuts are found in real footage, also where it is fast, dark or jerky, and nothing else is taken for one."""

import random
from functools import cache
from itertools import accumulate, pairwise

import numpy as np
import pytest
from PIL import Image
from typer.testing import CliRunner

from aiprod.cli.main import app
from aiprod.training.data.check import check_clips
from aiprod.training.data.cuts import CutFinder
from aiprod.training.data.rows import Row
from aiprod_components.media.films import scan_video_file
from aiprod_components.values import VideoShape
from tests.support.footage import CLIPS, footage

BIKES = [30, 76, 137, 187, 242]  # the first frames of its shots, as they are seen; the other clips have one shot each


@cache
def frames_of(name):
    frames = []
    scan_video_file(footage(name), thumbnail_side=64, on_frame=lambda at, image: frames.append(image))
    return np.array(frames)


def cuts_in(frames, rate=25):
    finder = CutFinder()
    for number, frame in enumerate(frames):
        finder.add_frame(number / rate, frame)
    return [round(at * rate) for at in finder.cuts]


@pytest.mark.parametrize("name", CLIPS)
def test_all_cuts_of_real_clips_are_found_and_no_other(name):
    assert cuts_in(frames_of(name)) == (BIKES if name == "bikes" else [])


def test_twelve_images_a_second_in_a_film_of_sixty_frames_are_no_cuts():
    assert cuts_in(np.repeat(frames_of("bikes")[110:170:2], 5, axis=0), rate=60) == [70]


def test_the_check_notes_the_same_cuts():
    (clip,) = check_clips([Row("bikes.mp4", footage("bikes"), "bikes")], [VideoShape(250, 32, 64, 25.0)])
    assert clip.notes == (f"has a cut at {', '.join(f'{frame / 25:.2f}' for frame in BIKES)} s; `aiprod data split` divides it there",)


CHANGES = {
    "as they are": lambda shot: shot,
    "twice as fast": lambda shot: shot[::2],
    "each picture three times": lambda shot: np.repeat(shot[::3], 3, axis=0),
    "with dropped frames": lambda shot: np.delete(shot, slice(7, None, 11), axis=0),
    "dark": lambda shot: shot // 3,
}


@pytest.mark.parametrize("change", CHANGES)
def test_shots_that_are_joined_anew_are_told_apart(change):
    shots = [frames_of("bikes")[begin:end] for begin, end in pairwise([0, *BIKES])] + [frames_of(name) for name in CLIPS[1:3]]
    rng, parts = random.Random(1), []
    for shot in map(CHANGES[change], shots * 3):
        begin = rng.randint(0, len(shot) - 14)
        parts.append([np.asarray(Image.fromarray(frame).resize((64, 36))) for frame in shot[begin : begin + 14]])
    found, joints = set(cuts_in(frame for part in parts for frame in part)), set(accumulate(map(len, parts[:-1])))
    # At eight pictures a second, a car that passes close by changes as much as a cut.
    assert found <= joints and len(joints - found) <= (change == "each picture three times")


def test_splitting_names_the_scene_that_it_leaves_out_and_a_next_command_that_can_be_pasted(tmp_path):
    result = CliRunner().invoke(app, ["data", "split", str(footage("bikes")), "-o", str(tmp_path / "my clips"), "--side", "16"])
    assert "left out, as shorter than 0.5 s: the scene at 9.68 s" in result.stderr
    assert f"5 clips of 6 scenes; next: aiprod data caption '{tmp_path}/my clips'" in result.stderr
