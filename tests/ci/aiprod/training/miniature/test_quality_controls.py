"""What follows a control is told from what does not, on true clips."""

import pytest
import torch

from aiprod.training.miniature.quality.controls import COMPARISONS, distance_from_path
from aiprod.training.miniature.world.render import render
from aiprod.training.miniature.world.scenes import Scene, SceneObject


def clip(motion: str, *, start: tuple[float, float] = (0.1, 0.0), shape: str = "triangle"):
    scene = Scene(things=(SceneObject(shape, "red", "big", motion, "slowly", start, 0.0),), background="gray")
    return render([scene], num_frames=33, height=128, width=128, frame_rate=16.0)


def test_a_pose_is_followed_in_place_and_angle():
    truth = clip("spins")
    follows = COMPARISONS["pose"]
    assert follows(truth.frames[0], truth)
    assert not follows(clip("stays still").frames[0], truth), "it does not turn"
    assert not follows(clip("spins", start=(0.15, 0.0)).frames[0], truth), "it is elsewhere"
    assert not follows(clip("stays still", shape="ball").frames[0], truth), "it is round"
    assert not follows(torch.zeros_like(truth.frames[0]), truth), "there is nothing"


def test_the_distance_from_a_path_is_in_pixels_at_64_rows():
    shifted = clip("moves left", start=(0.1, 0.125))
    assert distance_from_path(shifted.frames[0], clip("moves left")) == pytest.approx(8, abs=0.3)  # the judge's own error
