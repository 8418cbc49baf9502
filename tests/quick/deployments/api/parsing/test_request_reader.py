"""Request bodies become planned requests, whatever form they come in."""

import json

import pytest

from aiprod_components.architectures import make_family
from aiprod_components.pipelines import pipelines_of
from aiprod_components.pipelines.request.guided_request import GuidedRequest
from deployments.service.parsing.body import Body, parse_json
from deployments.service.parsing.request_reader import RequestReader
from testbed.servers.api import FAMILY, READER
from tests.support.bodies import body_for, picture
from tests.support.deployments.api.asking import asked, asked_by_form, data_url
from tests.support.wording import mentions


@pytest.mark.parametrize("pipeline", pipelines_of(FAMILY))
def test_a_request_that_was_read_needs_no_second_validation(pipeline: str) -> None:
    request = READER.read(Body(body_for(pipeline), is_json=True)).request
    assert type(request).model_validate(dict(request), strict=True) == request


def test_a_prompt_is_enough() -> None:
    request = asked().request
    assert isinstance(request, GuidedRequest)
    assert (request.prompt, request.video, request.num_inference_steps) == ("a red ball", FAMILY.video, 30)


def test_a_prompt_that_the_model_may_cut_has_a_warning() -> None:
    """At random weights the text encoder of `aiprod` reads bytes, and an end."""
    reader = RequestReader({"aiprod": make_family("aiprod", weights="random")})
    bodies = [json.dumps({"prompt": "x" * length, "allow_partial": True}) for length in (511, 512)]
    of_longest, (warning,) = [reader.read(parse_json(body.encode())).warnings for body in bodies]
    assert of_longest == () and mentions(warning, f"512 tokens ... 513 ... : {'x' * 40}…")


def test_every_field_in_json() -> None:
    request = asked(
        model="miniature/ti2vid_one_stage",
        size="64x96",
        num_frames=5,
        fps=8,
        num_inference_steps=2,
        guidance_scale=2,
        negative_prompt="blur",
        seed=7,
        input_reference={"image_url": data_url(picture())},
        image_strength=0.5,
    ).request
    assert isinstance(request, GuidedRequest)
    assert (request.pipeline, request.width, request.height, request.num_frames, request.frame_rate) == ("ti2vid_one_stage", 64, 96, 5, 8.0)
    assert (request.num_inference_steps, request.guidance_scale, request.negative_prompt, request.seed) == (2, 2.0, "blur", 7)
    assert request.image is not None and (request.image.picture.data, request.image.strength) == (picture(), 0.5)


def test_a_form_says_the_same_as_json() -> None:
    by_json = asked(size="64x96", num_frames=5, fps=8, seed=7, guidance_scale=1.5, input_reference={"image_url": data_url(picture())})
    numbers = (("size", "64x96"), ("num_frames", "5"), ("fps", "8"), ("seed", "7"), ("guidance_scale", "1.5"))
    for medium in (("input_reference", picture()), ("input_reference[image_url]", data_url(picture()))):
        by_form = asked_by_form(*numbers, medium)
        assert by_form.request == by_json.request and by_form.plan == by_json.plan


def test_a_list_of_texts_in_a_form_is_texts() -> None:
    request = asked_by_form(("num_frames", "65"), ("next_prompts[]", "123"), ("next_prompts[]", "[red] ball")).request
    assert request.next_prompts == ("123", "[red] ball")


def test_groups_and_lists_come_in_a_form_as_json_or_in_brackets() -> None:
    by_json = asked(skip_guidance={"scale": 1.5, "blocks": [2, 3]}, sigmas=[1, 0.5, 0], loras=[{"name": "distilled", "scale": 0.5}], seed=1)
    loras = ("loras", '[{"name": "distilled", "scale": 0.5}]')
    by_form = asked_by_form(("skip_guidance", '{"scale": 1.5, "blocks": [2, 3]}'), ("sigmas", "[1, 0.5, 0]"), loras, ("seed", "1"))
    by_brackets = asked_by_form(
        ("skip_guidance[scale]", "1.5"), ("skip_guidance[blocks]", "[2, 3]"), ("sigmas[]", "1"), ("sigmas[]", "0.5"), ("sigmas[]", "0"),
        loras, ("seed", "1"),
    )  # fmt: skip
    assert by_json.plan == by_form.plan == by_brackets.plan
