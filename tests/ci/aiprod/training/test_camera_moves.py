"""Moving crops show what the rendered world's camera of that name shows."""

import pytest
import torch

from aiprod.training.miniature.world.render import render
from aiprod.training.miniature.world.scenes import CAMERAS, Scene, SceneObject
from aiprod.training.pretrain.camera_moves import CameraMotion, camera_motion, simulate_move, still_spans
from aiprod_components.families.cameras import CAMERA_MOVES


@pytest.mark.parametrize("move", CAMERA_MOVES)
def test_a_spot_moves_as_under_that_camera(move):
    frames = torch.zeros(5, 96, 128, 3, dtype=torch.uint8)
    frames[:, 40:56, 56:72] = 255
    moved = simulate_move(frames, move)[..., 0].float()
    assert moved.shape == (5, 48, 64)
    area = moved.sum(dim=(1, 2))
    path = torch.stack([moved.sum(dim=1) @ torch.arange(64.0) / area, moved.sum(dim=2) @ torch.arange(48.0) / area, (area / 255).sqrt()])
    assert (path[:, -1] - path[:, 0]).round().sign().tolist() == torch.tensor(CAMERAS[move.replace("_", " ")]).sign().tolist()


@pytest.mark.parametrize("camera", CAMERAS)
def test_the_cameras_motion_is_found_beside_a_thing_that_moves(camera):
    scene = Scene((SceneObject("ball", "red", "big", "moves right", "quickly", (-0.1, 0.1)),), "gray", camera=camera)
    flow = render([scene], num_frames=5, height=33, width=33, frame_rate=4.0).flow[0]
    assert camera_motion(flow) == pytest.approx(CAMERAS[camera], abs=0.03)


@pytest.mark.parametrize(("distances", "used"), [([0.05, -0.4, 0, 0.3, 0.02], [0.05, 0, 0.02]), ([0.9, 0.2, 0.5], [0.2]), ([], [])])
def test_only_the_spans_with_a_still_camera_are_cropped_or_else_the_calmest(distances, used):
    assert still_spans(distances, lambda distance: CameraMotion(0, distance, 0)) == used
