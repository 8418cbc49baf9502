"""Every model for videos shows a video's motion, whatever its own pipeline needs or refuses."""

import numpy as np
import pytest
from PIL import Image

from aiprod_components.architectures import make_family
from aiprod_components.errors import ConfigError, InvalidRequestError
from aiprod_components.families.stage_weights import with_weights
from aiprod_components.miniature import SHIPPED_WEIGHTS
from aiprod_components.models.checkpoint import save_model
from aiprod_components.models.configs import RAFT_SMALL
from aiprod_components.models.flow.raft import RAFT
from aiprod_components.stages import stages_of
from testbed.models.tiny_diffusers import MODELS, VARIANTS
from tests.support.components.architectures.diffusers.asking import Served, sent_video
from tests.support.parameters import slow_but
from tests.support.small_videos import run_steps
from tests.support.tiny_models import write_model

TEXTURE = Image.fromarray(np.random.default_rng(0).integers(256, size=(16, 32, 3), dtype="uint8")).resize((128, 64))
PAN = sent_video([TEXTURE.crop((left, 0, left + 96, 64)) for left in (0, 2, 4)])  # all moves 2 pixels to the left
ASKED = {"pipeline": "optical_flow", "reference_video": PAN, "size": None, "num_frames": None}


@pytest.mark.parametrize("name", slow_but([*MODELS, *VARIANTS], "wan-2.1", "flux-dev"))
def test_a_model_for_videos_finds_a_pan_and_one_for_images_refuses(name, folder_of):
    served = Served(folder_of(name))
    if served.frames == 1:
        assert "optical_flow" not in stages_of(served.family)
        with pytest.raises(InvalidRequestError, match="makes images; name another model"):
            served.read(**ASKED)
        return
    assert served.reader.schemas["it", "optical_flow"]["required"] == ["reference_video"]
    flow = run_steps(served.read(**ASKED).plan, served.stages)["flow"].forward.float()
    assert flow.shape == (1, 2, 2, 64, 96)
    assert flow.mean(dim=(0, 1, 3, 4)).tolist() == pytest.approx([-2, 0], abs=0.3)


def test_a_video_just_below_the_limit_is_not_rounded_beyond_it(folder_of):
    asked = Served(folder_of("mochi")).read(**ASKED | {"reference_video": sent_video([Image.new("RGB", (640, 636))] * 2)})
    assert (asked.request.width, asked.request.height) == (640, 624)


def test_published_weights_can_be_named_for_videos_alone(folder_of):
    assert Served(folder_of("wan-2.1"), flow_estimator="raft_small").family.flow_estimator.config == RAFT_SMALL
    with pytest.raises(ConfigError, match="flow_estimator is for optical flow"):
        Served(folder_of("flux-schnell"), flow_estimator="raft_small")


def test_weights_in_the_folder_replace_the_shipped_ones(tmp_path):
    folder = write_model("wan-2.1", tmp_path / "wan")
    shipped = with_weights(make_family("it", weights=str(folder)), "optical_flow", SHIPPED_WEIGHTS).fingerprint
    save_model(RAFT(RAFT_SMALL), folder / "raft")
    own = make_family("it", weights=str(folder))
    assert own.load("raft").config == RAFT_SMALL and own.fingerprint != shipped
