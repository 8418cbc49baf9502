"""The shipped LoRAs move the camera as they are asked to."""

import pytest

from aiprod.training.miniature.quality.cameras import background_shows_move
from aiprod.training.miniature.quality.examiner import Examiner
from aiprod.training.miniature.world.scenes import CAMERAS, Scene, SceneObject
from aiprod_components.architectures import make_family
from tests.support.parameters import slow_but

SCENE = Scene((SceneObject("ball", "red", "big", "stays still", "slowly", (0.0, 0.0)),), "teal", "dots")


@pytest.mark.parametrize("camera", slow_but(list(CAMERAS), "dolly left"))
def test_the_ground_moves_as_under_this_camera_and_no_other(camera):
    sample = Examiner(make_family("miniature")).generate_and_judge(SCENE, 0, pipeline="distilled", camera=camera.replace(" ", "_"))
    assert [each for each in CAMERAS if background_shows_move(sample, each)] == [camera]
