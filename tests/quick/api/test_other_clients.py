"""What people and other servers' clients write means the same here."""

import base64
from typing import Any

import pytest

from deployments.service.catalogue import list_models
from testbed.servers.api import READER
from tests.support.api.asking import asked, asked_by_form, data_url
from tests.support.bodies import picture


@pytest.mark.parametrize("nothing", [None, "", " \n"], ids=["null", "empty", "blank"])
def test_a_field_that_is_null_or_blank_is_not_given(nothing: str | None) -> None:
    (model,) = list_models(READER)["data"]
    names = {name for pipeline in model["pipelines"].values() for name in pipeline["fields"]["properties"]} - {"prompt"}
    planned = asked(**{**dict.fromkeys(names, nothing), "seed": 3})
    assert planned.plan == asked(seed=3).plan
    assert asked_by_form(("seed", "3"), *((name, nothing or "") for name in names - {"seed"})).plan == planned.plan


def test_an_empty_file_and_a_blank_part_of_an_object_are_not_given() -> None:
    assert asked_by_form(("input_reference", b""), ("seed", "3")).plan == asked(seed=3).plan
    assert asked(input_reference={"image_url": None}, skip_guidance={"scale": None}, seed=3).plan == asked(seed=3).plan


# What people and other servers' clients write -> what it means here.
SAME: dict[str, tuple[dict[str, Any], dict[str, Any]]] = {
    "width and height": ({"width": 64, "height": 96.0}, {"size": "64x96"}),
    "a star": ({"size": "64*96"}, {"size": "64x96"}),
    "a capital and spaces": ({"size": " 64 X 96"}, {"size": "64x96"}),
    "whole numbers with a point": ({"num_frames": 17.0, "seed": 7.0}, {"num_frames": 17, "seed": 7}),
    "a mark before the prompt": ({"prompt": "\ufeffa red ball"}, {"prompt": "a red ball"}),
    "a picture as a data URL": ({"input_reference": data_url(picture())}, {"input_reference": {"image_url": data_url(picture())}}),
    "a picture in bare base64": (
        {"input_reference": base64.encodebytes(picture()).decode()},
        {"input_reference": {"image_url": data_url(picture())}},
    ),
    "a picture as a part of a chat": (
        {"input_reference": {"type": "image_url", "image_url": {"url": data_url(picture())}}},
        {"input_reference": {"image_url": data_url(picture())}},
    ),
    "a keyframe as a part of a chat": (
        {"keyframes": [{"frame": 4, "type": "image_url", "image_url": {"url": data_url(picture())}}]},
        {"keyframes": [{"frame": 4, "image_url": data_url(picture())}]},
    ),
    "bare base64 in its object": (
        {"input_reference": {"image_url": base64.b64encode(picture()).decode()}},
        {"input_reference": {"image_url": data_url(picture())}},
    ),
}


@pytest.mark.parametrize("case", SAME)
def test_what_others_write_means_the_same(case: str) -> None:
    written, meant = SAME[case]
    assert asked(**{"seed": 7, **written}).plan == asked(**{"seed": 7, **meant}).plan


def test_a_seed_of_minus_one_is_any() -> None:
    assert asked(seed=-1).request.seed != asked(seed=-1).request.seed
    assert asked_by_form(("seed", "-1")).request.seed >= 0
