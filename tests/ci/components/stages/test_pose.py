"""Control `pose` finds a person with the operator's model, here a tiny one with random weights."""

from dataclasses import replace

import pytest
import torch

from aiprod.training.miniature.control_clips import CONTROL_RENDERERS
from aiprod.training.miniature.world.render import render
from aiprod.training.miniature.world.scenes import Scene, SceneObject
from aiprod_components.architectures import make_family
from aiprod_components.errors import CheckpointError
from aiprod_components.local import NoProgress
from aiprod_components.media.control_images import draw_pose_of, draw_skeletons, segment_main_object
from aiprod_components.media.output.encode import encode_mp4
from aiprod_components.pipelines import parse_request
from aiprod_components.tensors import Frames
from aiprod_components.values import Footage
from tests.support.bodies import footage
from tests.support.components.models.estimators import write_pose_estimator
from tests.support.components.pipelines.planning import calls_of
from tests.support.components.stages.controls import read_control


@pytest.fixture
def shown():
    """Returns what stage 1 sees of a video, in a family that is not of flat things."""

    def show(folder, **fields):
        family = replace(make_family("miniature", pose_estimator=folder), has_flat_world=False)
        record = {"prompt": "a dancer", "control": "pose", "num_frames": 5, "reference_video": {"footage": Footage(footage())}, **fields}
        call = calls_of(parse_request(record, family=family).plan(family))["reference"]
        return read_control(call, NoProgress(), family=family, device=torch.device("cpu"))

    return show


@pytest.mark.parametrize("experts", [1, 2])
def test_a_person_is_shown_as_lines_on_black(shown, tmp_path, experts):
    assert 0 < (shown(write_pose_estimator(tmp_path, score=1, experts=experts)) > 0).float().mean() < 0.3


def test_frames_without_a_person_are_black(shown, tmp_path):
    assert not shown(write_pose_estimator(tmp_path, score=-5)).any()


def test_without_a_model_the_video_is_taken_for_poses(shown):
    assert shown(None)[0, 0, 18:30, 10:22].min() > 150  # its bright square


@pytest.mark.parametrize(
    ("shape", "motion"),
    [("triangle", "spins"), ("ring", "orbits"), *(pytest.param(shape, "spins", marks=pytest.mark.slow) for shape in ("square", "star"))],
)
def test_the_pose_of_a_flat_thing_is_found_without_a_model(shape, motion):
    scene = Scene((SceneObject(shape, "red", "big", motion, "quickly", (0.05, 0.0), 0.0),), "navy")
    truth, small = (render([scene], num_frames=33, height=side, width=side, frame_rate=16) for side in (128, 64))
    family, video = make_family("miniature"), {"footage": Footage(encode_mp4(Frames(truth.frames, 16.0)))}
    request = parse_request({"prompt": "a ball", "control": "pose", "reference_video": video}, family=family)
    call = calls_of(request.plan(family))["reference"]
    found = read_control(call, NoProgress(), family=family, device=torch.device("cpu"))[..., 0] > 127
    true = CONTROL_RENDERERS["pose"](small, 16.0)[..., 0] > 127
    assert (found & true).sum() / (found | true).sum() > 0.8  # the lines are three pixels wide


def test_of_two_things_the_larger_one_has_the_pose():
    things = (
        SceneObject("ball", "red", "small", "stays still", "slowly", (-0.25, 0.0)),
        SceneObject("star", "blue", "big", "spins", "slowly", (0.2, 0.0)),
    )
    clip = render([Scene(things, "gray")], num_frames=5, height=64, width=64, frame_rate=16)
    found, star = segment_main_object(clip.frames), clip.masks[0, :, 1]
    assert (found & star).sum() / (found | star).sum() > 0.9


def test_frames_without_a_thing_have_no_pose():
    thing = torch.zeros(3, 32, 32, dtype=torch.bool)
    assert not draw_pose_of(thing).any()
    thing[1, 9, 9] = True
    assert draw_pose_of(thing)[0].flatten(1).any(dim=1).tolist() == [False, True, False]


def test_a_model_of_other_joints_is_refused(shown, tmp_path):
    with pytest.raises(CheckpointError, match="finds 5 joints"):
        shown(write_pose_estimator(tmp_path, score=1, joints=5))


def test_shoulders_are_joined_at_a_neck_in_the_colours_of_openpose():
    joints = torch.full((1, 17, 2), torch.nan)
    joints[0, 5], joints[0, 6] = torch.tensor([200.0, 100.0]), torch.tensor([40.0, 100.0])
    row = draw_skeletons(joints, height=256, width=256)[0, 0, 100]
    assert row[[20, 80, 120, 160]].tolist() == [[0, 0, 0], [153, 0, 0], [255, 85, 0], [153, 51, 0]]
