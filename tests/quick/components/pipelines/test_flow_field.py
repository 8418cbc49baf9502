"""A video follows a flow that its request gives in numbers."""

import base64
import io
import json
import random

import numpy as np
import pytest
from torch.nn.functional import avg_pool2d

from aiprod.training.miniature.judge.reader import read_clip
from aiprod.training.miniature.quality.examiner import Examiner
from aiprod.training.miniature.world.render import render
from aiprod.training.miniature.world.scenes import Scene, SceneObject
from aiprod_components.architectures import make_family
from aiprod_components.errors import InvalidRequestError
from aiprod_components.media.flow_files import read_flow
from aiprod_components.pipelines import parse_request
from aiprod_components.pipelines.request.storage import dump_request, load_request
from tests.support.components.pipelines.planning import needed

FAMILY = make_family("miniature")


def saved(flow):
    np.save(file := io.BytesIO(), flow)
    return base64.b64encode(file.getvalue()).decode()


FLOW = saved(np.ones((32, 1, 1, 2)))


@pytest.mark.slow
def test_a_thing_follows_the_flow_against_its_prompt():
    scene = Scene((SceneObject("ball", "red", "big", "moves right", "slowly", (-0.2, 0.1)),), "navy")
    truth = render([scene], num_frames=33, height=128, width=128, frame_rate=16)
    flow = saved(avg_pool2d(truth.flow[0], 4).permute(0, 2, 3, 1).numpy())
    frames = Examiner(FAMILY).frames({"prompt": "a big red ball moves left on a navy background", "seed": 0, "flow": flow})
    missed = read_clip(frames, frame_rate=16).things[0].track - truth.positions[0, :, 0]
    assert missed.norm(dim=1).mean() < 4  # the goal for controls: 2 pixels at 64 rows


@pytest.mark.parametrize(("dtype", "order"), [("<f2", "C"), (">f8", "F"), ("i1", "C")])
def test_numbers_of_any_kind_and_order_are_read(dtype, order):
    flow = np.arange(48).reshape(2, 3, 4, 2)
    assert (read_flow(saved(flow.astype(dtype, order=order))) == flow).all()


@pytest.mark.filterwarnings("ignore")
def test_a_damaged_header_is_refused_or_harmless():
    rng = random.Random(0)
    for _ in range(300):
        file = bytearray(base64.b64decode(FLOW))
        file[rng.randrange(80)] = rng.randrange(128)
        try:
            outcome = read_flow(base64.b64encode(file).decode()).shape
        except ValueError as error:
            outcome = str(error)[:4]
        assert outcome in ((32, 1, 1, 2), "must")


def test_a_stored_flow_gives_the_same_plan():
    request = parse_request({"prompt": "a ball", "flow": saved(np.ones((64, 1, 1, 2))), "num_frames": 65}, family=FAMILY)
    stored = json.loads(json.dumps(dump_request(request)[0]))
    assert load_request(stored, media=bytes, family=FAMILY).plan(FAMILY) == request.plan(FAMILY)


@pytest.mark.parametrize(
    ("fields", "said"),
    [
        ({"flow": saved(np.full((32, 1, 1, 2), np.nan))}, "finite"),
        ({"flow": saved(np.ones((5, 1, 1, 2)))}, "32 for this video, got 5"),
        ({"flow": saved(np.ones((32, 2, 4, 4)))}, "frames, rows, columns, 2"),
        ({"flow": saved(np.array([{}]))}, "numpy.save"),
        ({"flow": saved(np.ones((32, 32, 32, 2)))}, "at most 400000"),
        ({"flow": FLOW, "control": "canny"}, "control is canny"),
        ({"flow": FLOW, **needed()["ic_lora"]}, "leave one out"),
    ],
)
def test_a_flow_that_does_not_fit_is_refused(fields, said):
    with pytest.raises(InvalidRequestError, match=said) as refused:
        parse_request({"prompt": "a ball", **fields}, family=FAMILY).plan(FAMILY)
    assert refused.value.field.startswith("flow") and len(refused.value.message) < 300
