"""Control `pose` finds a person with the operator's model, here a tiny one with random weights."""

import pytest
import torch
from transformers import VitPoseBackboneConfig, VitPoseConfig, VitPoseForPoseEstimation, VitPoseImageProcessorPil

from aiprod_components.errors import CheckpointError
from aiprod_components.families import make_family
from aiprod_components.local import NoProgress
from aiprod_components.media.control_pictures import draw_skeletons
from aiprod_components.models.lora import read_lora, save_lora
from aiprod_components.pipelines import parse_request
from aiprod_components.stages.reference import read_control
from aiprod_components.values import Footage
from tests.bodies import footage
from tests.pipelines.planning import calls_of


def estimator(folder, *, score, joints=17, experts=1):
    torch.manual_seed(0)
    sizes = {"hidden_size": 16, "num_hidden_layers": 1, "num_attention_heads": 2, "num_experts": experts, "part_features": 4}
    model = VitPoseForPoseEstimation(VitPoseConfig(backbone_config=VitPoseBackboneConfig(**sizes, out_indices=[1]), num_labels=joints))
    torch.nn.init.constant_(model.head.conv.bias, score)
    model.save_pretrained(folder)
    VitPoseImageProcessorPil().save_pretrained(folder)
    return str(folder)


@pytest.fixture
def shown(tmp_path):
    """Returns what stage 1 sees of a video. The LoRA for edges stands in for one for poses."""
    file = tmp_path / "loras" / "pose.safetensors"
    save_lora(read_lora(make_family("miniature").lora("canny").path), file, metadata={"control": "pose"})

    def show(folder, **fields):
        family = make_family("miniature", loras=str(file.parent), pose_estimator=folder)
        record = {"prompt": "a dancer", "control": "pose", "num_frames": 5, "reference_video": {"footage": Footage(footage())}, **fields}
        call = calls_of(parse_request(record, family=family).plan(family))["reference"]
        return read_control(call, NoProgress(), family=family, device=torch.device("cpu"))

    return show


@pytest.mark.parametrize("experts", [1, 2])
def test_a_person_is_shown_as_lines_on_black(shown, tmp_path, experts):
    assert 0 < (shown(estimator(tmp_path, score=1, experts=experts)) > 0).float().mean() < 0.3


def test_frames_without_a_person_are_black(shown, tmp_path):
    assert not shown(estimator(tmp_path, score=-5)).any()


def test_without_a_model_the_video_is_taken_for_poses(shown):
    assert shown(None)[0, 0, 18:30, 10:22].min() > 150  # its bright square


def test_a_model_of_other_joints_is_refused(shown, tmp_path):
    with pytest.raises(CheckpointError, match="finds 5 joints"):
        shown(estimator(tmp_path, score=1, joints=5))


def test_shoulders_are_joined_at_a_neck_in_the_colours_of_openpose():
    joints = torch.full((1, 17, 2), torch.nan)
    joints[0, 5], joints[0, 6] = torch.tensor([200.0, 100.0]), torch.tensor([40.0, 100.0])
    row = draw_skeletons(joints, height=256, width=256)[0, 0, 100]
    assert row[[20, 80, 120, 160]].tolist() == [[0, 0, 0], [153, 0, 0], [255, 85, 0], [153, 51, 0]]
