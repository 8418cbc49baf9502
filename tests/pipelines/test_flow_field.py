"""A video follows a flow that its request gives in numbers."""

import json

import pytest
from torch.nn.functional import avg_pool2d

from aiprod_components.errors import InvalidRequestError
from aiprod_components.families import make_family
from aiprod_components.miniature.judge import read_clip
from aiprod_components.miniature.render import render
from aiprod_components.miniature.world import Scene, Thing
from aiprod_components.pipelines import parse_request
from aiprod_components.pipelines.storage import dump_request, load_request
from aiprod_components.training.quality import Examiner
from tests.pipelines.planning import needed

FAMILY = make_family("miniature")
FLOW = [[[[1, 0]]]] * 32


def test_a_thing_follows_the_flow_against_its_prompt():
    scene = Scene((Thing("ball", "red", "big", "moves right", "slowly", (-0.2, 0.1)),), "navy")
    truth = render([scene], num_frames=33, height=128, width=128, frame_rate=16)
    flow = avg_pool2d(truth.flow[0], 4).permute(0, 2, 3, 1).tolist()
    frames = Examiner(FAMILY).frames({"prompt": "a big red ball moves left on a navy background", "seed": 0, "flow": flow})
    missed = read_clip(frames, frame_rate=16).things[0].track - truth.positions[0, :, 0]
    assert missed.norm(dim=1).mean() < 4  # the goal for controls: 2 pixels at 64 rows


def test_a_stored_flow_gives_the_same_plan():
    request = parse_request({"prompt": "a ball", "flow": FLOW * 2, "num_frames": 65}, family=FAMILY)
    stored = json.loads(json.dumps(dump_request(request)[0]))
    assert load_request(stored, media=bytes, family=FAMILY).plan(FAMILY) == request.plan(FAMILY)


@pytest.mark.parametrize(
    ("fields", "said"),
    [
        ({"flow": [[[[float("nan"), 0]]]] * 32}, "finite"),
        ({"flow": FLOW[:5]}, "32 for this video, got 5"),
        ({"flow": [*FLOW[1:], [[[1, 0], [1, 0]]]]}, "grids of one size"),
        ({"flow": [[]] * 32}, "at least 1x1"),
        ({"flow": [[[[0, 0]] * 33] * 32] * 32}, "at most 32768 vectors"),
        ({"flow": FLOW, "control": "canny"}, "control is canny"),
        ({"flow": FLOW, **needed()["ic_lora"]}, "leave one out"),
    ],
)
def test_a_flow_that_does_not_fit_is_refused(fields, said):
    with pytest.raises(InvalidRequestError, match=said) as refused:
        parse_request({"prompt": "a ball", **fields}, family=FAMILY).plan(FAMILY)
    assert refused.value.field.startswith("flow") and len(refused.value.message) < 300
