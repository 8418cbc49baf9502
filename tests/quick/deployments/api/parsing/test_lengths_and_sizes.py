"""Lengths and sizes become the nearest that the model can make, or are refused with one that it can."""

import json
import re
from dataclasses import replace
from typing import Any

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from aiprod_components.architectures import make_family
from aiprod_components.errors import InvalidRequestError
from aiprod_components.families.base import RANDOM_WEIGHTS, Limits
from aiprod_components.values import VideoShape
from deployments.service.catalogue import describe_plan
from deployments.service.parsing.body import Body
from deployments.service.parsing.request_reader import RequestReader
from testbed.servers.api import FAMILY
from tests.support.bodies import footage, picture
from tests.support.deployments.api.asking import asked, asked_by_form, data_url
from tests.support.wording import mentions

AIPROD = make_family("aiprod", weights=RANDOM_WEIGHTS)
# The limits of ltx2, which needs files.
LONG = replace(AIPROD, name="long", limits=Limits(3601, 64, 3840, 3840 * 2176, 100, 4000, max_seconds=60.1))
SEVERAL = RequestReader({family.name: family for family in (FAMILY, AIPROD, LONG)})


@pytest.mark.parametrize(
    ("fields", "video", "warning"),
    [
        ({"num_frames": 120}, (121, 128, 128), "num_frames: 120 became 121,"),
        ({"num_frames": 240}, (241, 128, 128), "num_frames: 240 became 241,"),
        ({"size": "186x100"}, (33, 192, 96), "size: 186x100 became 192x96,"),
        (
            {"size": "250x100", "input_reference": {"image_url": data_url(picture(50, 20, colour="gray"))}},
            (33, 256, 96),
            "size: 250x100 became 256x96,",
        ),
        ({"seconds": 1.9, "fps": 10}, (21, 128, 128), "seconds: 1.9 became 2.1,"),
        (
            {"num_frames": 30, "keyframes": [{"frame": 29, "image_url": data_url(picture(30, 30, colour="gray"))}]},
            (33, 128, 128),
            "num_frames: 30 became 33",
        ),
    ],
    ids=str,
)
def test_what_is_off_the_grid_becomes_the_nearest_and_is_said(fields: dict[str, Any], video: tuple[int, int, int], warning: str) -> None:
    planned = asked(**fields)
    assert (planned.request.num_frames, planned.request.width, planned.request.height) == video
    assert len(planned.warnings) == 1 and planned.warnings[0].startswith(warning)


@pytest.mark.parametrize(
    ("fields", "draft", "enough"),
    [
        ({"size": "64x64"}, "32x32", 96),
        ({"size": "128x64", "pipeline": "distilled"}, "64x32", 96),
        ({"size": "128x128", "upscale": 4}, "32x32", 192),
        ({"size": "32x32", "pipeline": "ti2vid_one_stage"}, "32x32", 48),
    ],
    ids=str,
)
def test_a_draft_too_small_for_the_miniature_is_said_with_a_size_that_works(fields: dict[str, Any], draft: str, enough: int) -> None:
    (warning,) = asked(**fields).warnings
    assert mentions(warning, f"{fields['size']} empty ... {draft} ... {enough} or more")
    assert asked(**fields | {"size": f"{enough}x{enough}"}).warnings == ()


@pytest.mark.parametrize(
    ("fields", "best"),
    [
        ({"pipeline": "ti2vid_one_stage"}, "64x64"),
        ({"pipeline": "ti2vid_one_stage", "size": "32x256"}, "64x64"),
        ({"size": "256x256"}, "128x128"),
    ],
    ids=str,
)
def test_a_draft_too_large_for_the_miniature_is_said_with_a_size_that_works(fields: dict[str, Any], best: str) -> None:
    (warning,) = asked(**fields).warnings
    assert "bends or repeats" in warning and f"ask for {best}" in warning
    assert asked(**fields | {"size": best}).warnings == ()


@pytest.mark.parametrize("frames", range(17, 21))
def test_the_length_that_is_taken_from_a_control_clip_is_accepted(frames: int) -> None:
    clip = {"video_url": data_url(footage(num_frames=frames))}
    assert asked(reference_video=clip, control="canny", reference_shows="control").request.num_frames == (17 if frames == 17 else 21)


def test_a_small_draft_of_other_weights_is_not_remarked_on() -> None:
    assert SEVERAL.read(Body({"prompt": "a red ball", "model": "aiprod", "size": "64x64"}, is_json=True)).warnings == ()


def refusal(fields: dict[str, Any]) -> InvalidRequestError | None:
    try:
        SEVERAL.read(Body({"prompt": "a red ball", **fields}, is_json=True))
    except InvalidRequestError as error:
        return error
    return None


SIDES = st.integers(1, 5000)
SHAPES = st.fixed_dictionaries(
    {"fps": st.integers(1, 120), "strict": st.booleans(), "size": st.builds("{}x{}".format, SIDES, SIDES)},
    optional={"upscale": st.sampled_from([2, 1.5, 4])},
)
LENGTHS = st.one_of(
    st.fixed_dictionaries({"num_frames": st.integers(-1, 5000)}),
    st.fixed_dictionaries({"seconds": st.floats(0.01, 300).map(lambda s: round(s, 2))}),
)


@settings(max_examples=40, deadline=None, derandomize=True)
@given(SHAPES, LENGTHS, st.sampled_from(list(SEVERAL.families)))
def test_every_advice_on_length_and_size_works(shape: dict[str, Any], length: dict[str, Any], model: str) -> None:
    fields = {"model": model, **shape, **length}
    for _ in range(2):  # both the size and the length may need one
        if (error := refusal(fields)) is not None:
            advice = re.findall(r"(?:nearest(?: of this shape)? is|at most) ([\d.x]+)", error.message)
            assert advice and error.field in fields, error.message
            # The last one: a size may have a limit in pixels before it.
            fields[error.field] = advice[-1] if error.field == "size" else json.loads(advice[-1])
    assert refusal(fields) is None, fields


@pytest.mark.parametrize(("seconds", "frames"), [(2, 33), ("2", 33), ("2.1", 33), (0.01, 1), (1, 17), (4.0625, 65), (15.06, 241)])
def test_seconds_are_the_nearest_number_of_frames(seconds: float | str, frames: int) -> None:
    planned = asked(seconds=seconds, strict=True)
    assert (planned.request.num_frames, planned.warnings) == (frames, ())


def test_a_plan_says_the_exact_length_that_seconds_become() -> None:
    plan = describe_plan(asked(seconds="5"))
    assert (plan["seconds"], plan["num_frames"], plan["fps"], plan["warnings"]) == ("5.0625", 81, 16.0, [])


def test_a_reference_may_have_another_aspect() -> None:
    request = asked_by_form(("size", "64x64"), ("reference_video", footage(96, 64, num_frames=33))).request
    assert (request.width, request.height) == (64, 64)


@pytest.mark.parametrize(("source", "size"), [((64, 96), (64, 96)), ((320, 640), (128, 256)), ((1280, 32), (256, 32))])
def test_a_retake_has_the_size_of_its_video_or_the_largest_of_its_aspect(source: tuple[int, int], size: tuple[int, int]) -> None:
    span = (("pipeline", "retake"), ("from_seconds", "0"), ("to_seconds", "0.25"))
    request = asked_by_form(("reference_video", footage(*source)), ("allow_partial", "true"), *span).request
    assert (request.width, request.height) == size


def test_a_span_in_a_form_means_a_retake_of_the_size_and_length_that_the_video_has() -> None:
    span = (("from_seconds", "0.25"), ("to_seconds", "0.5"))
    retake = asked_by_form(("reference_video", footage(96, 64, num_frames=17)), *span)
    assert (retake.request.pipeline, retake.request.video) == ("retake", VideoShape(17, 64, 96, 16.0))
    inherited = (("size", "96x64"), ("num_frames", "9"), ("fps", "16.0"))  # as an edit of a finished video says
    assert asked_by_form(("reference_video", footage(96, 64, num_frames=17)), *span, *inherited).request.video == VideoShape(
        9, 64, 96, 16.0
    )
    with pytest.raises(InvalidRequestError, match=r"to_seconds must be at most 1\.06"):
        asked_by_form(("reference_video", footage(96, 64, num_frames=17)), span[0], ("to_seconds", "3"))
