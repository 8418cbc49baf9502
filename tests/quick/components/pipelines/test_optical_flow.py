"""Plans of optical_flow, and what it refuses."""

from typing import Any

import pytest

from aiprod_components.architectures import make_family
from aiprod_components.calls import DrawFlow, EstimateFlow
from aiprod_components.errors import InvalidRequestError
from aiprod_components.pipelines import optical_flow as pipeline
from aiprod_components.pipelines import parse_request
from aiprod_components.pipelines.request.derived import extend_request, remix_request
from aiprod_components.pipelines.request.video_request import VideoRequest
from aiprod_components.plan import identify
from aiprod_components.values import VideoShape
from tests.support.components.pipelines.planning import filmed
from tests.support.flow_weights import with_flow
from tests.support.wording import mentions

FAMILY = with_flow(make_family("miniature"))
CLIP = filmed(96, 64, num_frames=20)


def request_of(**record: Any) -> VideoRequest:
    return parse_request({"pipeline": "optical_flow", "reference_video": {"footage": CLIP}, **record}, family=FAMILY)


def calls_of(**record: Any) -> list[Any]:
    return [step.call for step in request_of(**record).plan(FAMILY).steps]


def test_a_video_alone_is_enough_and_its_flow_has_its_size_and_length():
    assert request_of().video == VideoShape(20, 64, 96, 16.0)
    estimate, draw = calls_of()
    assert isinstance(estimate, EstimateFlow) and isinstance(draw, DrawFlow)
    assert (estimate.start, estimate.video, estimate.both_ways, draw.video) == (0, request_of().video, False, request_of().video)
    assert calls_of(mark_hidden=True)[0].both_ways


def test_a_flow_that_crops_its_video_says_so():
    assert request_of().warnings_for(FAMILY) == request_of(width=48, height=32).warnings_for(FAMILY) == []
    (warning,) = request_of(reference_video={"footage": filmed(100, 64, num_frames=3)}).warnings_for(FAMILY)
    assert mentions(warning, "96x64 ... middle ... 100x64")


def test_a_long_video_is_estimated_in_parts_that_share_a_frame(monkeypatch: pytest.MonkeyPatch):
    monkeypatch.setattr(pipeline, "PIXELS_AT_ONCE", 8 * 64 * 96)
    *parts, draw = calls_of()
    assert [(part.start, part.video.num_frames) for part in parts] == [(0, 9), (8, 9), (16, 4)]
    assert [ref.step for ref in draw.flows] == ["flow", "flow_2", "flow_3"]


@pytest.mark.parametrize(
    ("record", "field", "way_out"),
    [
        ({"num_frames": 1}, "num_frames", "must be 2 or more"),
        ({"num_frames": 22}, "reference_video", "ask for num_frames at most 21"),
        ({"width": 100}, "width", "nearest is 96"),
        ({"reference_video": {"footage": CLIP, "strength": 0.5}}, "reference_video", "strength 0.5 changes nothing"),
        ({"enhance_prompt": True}, "enhance_prompt", "not a field of this pipeline"),
        ({"reference_video": None}, "reference_video", "reference_video"),
    ],
)
def test_what_cannot_be_done_is_refused_with_a_way_out(record: dict[str, Any], field: str, way_out: str):
    with pytest.raises(InvalidRequestError, match=way_out) as caught:
        request_of(**record).plan(FAMILY)
    assert caught.value.field == field


def test_another_title_gives_the_same_video_and_it_cannot_be_extended():
    request = request_of(prompt="a walk")
    other = remix_request(request, prompt="a run")
    assert identify(request.plan(FAMILY), fingerprint="") == identify(other.plan(FAMILY), fingerprint="")
    with pytest.raises(InvalidRequestError, match="optical_flow cannot be extended"):
        extend_request(request, prompt="a run", num_frames=24, family=FAMILY)


def test_a_request_may_say_mp4_as_the_command_line_does_for_its_output() -> None:
    assert calls_of(output_format="mp4") == calls_of()
