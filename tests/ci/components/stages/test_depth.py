"""Control `depth` finds depth with the operator's model, here a tiny one with random weights."""

from dataclasses import replace
from pathlib import Path

import pytest
import torch
from transformers import (
    DPTConfig,
    DPTForDepthEstimation,
    DPTImageProcessorPil,
)

from aiprod.training.miniature.dataset import scenes_from_seeds
from aiprod.training.miniature.world.render import render
from aiprod.training.miniature.world.scenes import SceneMix
from aiprod_components.architectures import make_family
from aiprod_components.calls import EncodeFootage
from aiprod_components.errors import CheckpointError, InvalidRequestError
from aiprod_components.local import NoProgress
from aiprod_components.media.output.encode import encode_mp4
from aiprod_components.models.depth_model import OPTIONAL_WEIGHTS
from aiprod_components.pipelines import parse_request
from aiprod_components.tensors import Frames
from aiprod_components.values import Footage, VideoShape
from tests.support.bodies import footage
from tests.support.components.models.estimators import write_depth_estimator
from tests.support.components.pipelines.planning import needed
from tests.support.components.stages.controls import read_control

CALL = EncodeFootage(Footage(footage()), 0, VideoShape(3, 64, 64, 16.0), "depth")
CPU = torch.device("cpu")


@pytest.fixture(scope="module")
def folder(tmp_path_factory: pytest.TempPathFactory) -> Path:
    return write_depth_estimator(tmp_path_factory.mktemp("glpn"))


@pytest.fixture(scope="module")
def published(tmp_path_factory: pytest.TempPathFactory) -> Path:
    """A DPT as Intel/dpt-large is published: a pickle, without the weights that its first fusion layer has no use for."""
    torch.manual_seed(0)
    sizes = {"hidden_size": 16, "num_hidden_layers": 4, "num_attention_heads": 2, "intermediate_size": 16, "fusion_hidden_size": 8}
    config = DPTConfig(**sizes, image_size=32, backbone_out_indices=[0, 1, 2, 3], neck_hidden_sizes=[8, 8, 8, 8])
    place = tmp_path_factory.mktemp("dpt")
    config.save_pretrained(place)
    weights = DPTForDepthEstimation(config).state_dict()
    torch.save({name: weight for name, weight in weights.items() if OPTIONAL_WEIGHTS not in name}, place / "pytorch_model.bin")
    DPTImageProcessorPil(size={"height": 32, "width": 32}).save_pretrained(place)
    return place


def test_depth_is_shown_as_greys_from_black_to_white(folder: Path):
    shown = read_control(CALL, NoProgress(), family=make_family("miniature", depth_estimator=str(folder)), device=CPU)
    assert shown.shape == (1, 3, 64, 64, 3)
    assert (shown.min(), shown.max()) == (0, 255) and torch.equal(shown[..., 0], shown[..., 2])


def test_a_model_is_taken_without_the_weights_that_it_never_uses(published: Path):
    shown = read_control(CALL, NoProgress(), family=make_family("miniature", depth_estimator=str(published)), device=CPU)
    assert shown.shape == (1, 3, 64, 64, 3)


def test_a_folder_without_such_a_model_is_named(tmp_path: Path):
    with pytest.raises(CheckpointError, match="is not a depth estimation model"):
        read_control(CALL, NoProgress(), family=make_family("miniature", depth_estimator=str(tmp_path)), device=CPU)


def test_the_things_of_the_miniature_are_found_without_a_model():
    for scene in scenes_from_seeds(range(4), mix=SceneMix(patterns=0.5)):
        truth, small = (render([scene], num_frames=3, height=side, width=side, frame_rate=16) for side in (128, 64))
        call = replace(CALL, footage=Footage(encode_mp4(Frames(truth.frames, 16.0))))
        near, true = read_control(call, NoProgress(), family=make_family("miniature"), device=CPU)[..., 0] > 127, small.depth < 1
        assert (near & true).sum() / (near | true).sum() > 0.85  # all but some pixels of the edge


def test_other_families_need_a_model():
    family = replace(make_family("miniature"), has_flat_world=False)
    with pytest.raises(InvalidRequestError, match="name the folder of one as depth_estimator"):
        parse_request({"prompt": "a ball", "control": "depth", **needed()["ic_lora"]}, family=family).plan(family)
