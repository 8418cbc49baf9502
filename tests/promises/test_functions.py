"""Call the functions of `aiprod_components` as programs written for earlier releases do."""

import pytest
from pydantic import BaseModel, ValidationError

from aiprod_components.errors import InvalidRequestError
from aiprod_components.families import make_family
from aiprod_components.pipelines import build_request, choose_pipeline, explain
from aiprod_components.pipelines.field_types import LoraChoice


def test_make_family_takes_every_keyword_of_the_first_release(tmp_path) -> None:
    unset = dict.fromkeys(("variant", "precision", "compile", "attention", "offload", "tiling"))
    family = make_family("miniature", weights=None, loras=str(tmp_path), cache=0.9, **unset)
    assert family.lora_folder == tmp_path
    assert "cache 0.9" in family.warning


def test_build_request_adds_the_defaults_to_validated_fields() -> None:
    family = make_family("miniature")
    loras = (LoraChoice(name="distilled", scale=0.5),)
    request = build_request("ti2vid_one_stage", {"prompt": "a ball", "loras": loras}, family=family)
    assert request.pipeline == "ti2vid_one_stage"
    assert request.loras == loras
    assert request.num_frames == family.video.num_frames


def test_build_request_names_a_missing_field() -> None:
    with pytest.raises(InvalidRequestError, match="prompt is required"):
        build_request("distilled", {}, family=make_family("miniature"))


def test_explain_names_the_field_and_its_value() -> None:
    class Request(BaseModel):
        seed: int

    with pytest.raises(ValidationError) as caught:
        Request(seed="many")
    explained = explain(caught.value, known=["seed"])
    assert explained.field == "seed"
    assert "got 'many'" in str(explained)


def test_choose_pipeline_needs_no_families() -> None:
    assert choose_pipeline("miniature") == ("miniature", "ti2vid_two_stages")
