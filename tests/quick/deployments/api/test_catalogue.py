"""Models say what may be asked of them, and plans what a request will take."""

import json
from dataclasses import replace
from typing import Literal

import pytest
from pydantic import Field

from aiprod_components.calls import DecodeVideo, Denoise, Guidance, Sampling
from aiprod_components.errors import InvalidRequestError
from aiprod_components.families.base import Family
from aiprod_components.pipelines import PIPELINES, pipelines_of
from aiprod_components.pipelines.request.mixins import Chunked
from aiprod_components.plan import PlanBuilder
from deployments.service.catalogue import describe_plan, list_models
from deployments.service.parsing.body import parse_json
from deployments.service.parsing.request_reader import RequestReader
from testbed.servers.api import FAMILY, READER
from tests.support.deployments.api.asking import asked


def test_the_models_say_all_that_may_be_asked() -> None:
    (model,) = list_models(READER)["data"]
    assert (model["id"], model["object"], set(model["pipelines"])) == ("miniature", "model", set(pipelines_of(FAMILY)))
    for name, pipeline in model["pipelines"].items():
        fields = pipeline["fields"]["properties"]
        assert {"model", "seconds", "fps", "prompt"} <= set(fields) and not {"height", "width", "frame_rate", "image"} & set(fields)
        assert (fields["fps"]["default"], fields["model"]["default"]) == (16.0, f"miniature/{name}")
        if name != "text_to_audio":
            assert fields["size"]["default"] == "128x128"
            assert ({"input_reference", "image_strength"} <= set(fields)) is (name != "optical_flow")
    required = {name: set(pipeline["fields"]["required"]) for name, pipeline in model["pipelines"].items()}
    assert required["ic_lora"] == {"prompt"}, "tracks may replace the reference video"
    assert required["keyframe_interpolation"] == {"prompt", "keyframes"}
    assert required["retake"] == {"prompt", "reference_video", "from_seconds", "to_seconds"}
    assert required["ti2vid_two_stages"] == required["distilled"] == {"prompt"}
    assert 2.0 in model["abilities"]["upscale"] and model["abilities"]["double_frame_rate"] and not model["abilities"]["enhance_prompt"]
    assert model["limits"]["uploads"]["seconds"] == 600
    assert (model["limits"]["max_frames"], model["grid"], model["licence"]) == (
        241,
        {"time": 4, "space": 16, "channels": 64, "audio_rate": 16.0},
        FAMILY.licence,
    )


class Sketch(Chunked, frozen=True):
    """A pipeline that the reader has never heard of: one step, at a size of its own."""

    pipeline: Literal["sketch"] = "sketch"
    roughness: int = Field(default=3, ge=1, title="How rough")

    @property
    def space_multiple(self) -> int:
        return 1

    def record(self, steps: PlanBuilder, family: Family) -> None:
        (prompt,) = self.encode_texts(steps, self.texts(steps, family))
        draft = steps.add("draft", Denoise(prompt, self.video, Sampling((1.0, 0.0), Guidance(), self.seed)))
        steps.add("video", DecodeVideo((draft,), self.video))


def test_a_new_pipeline_is_asked_for_and_described_without_a_change_here(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setitem(PIPELINES, "sketch", Sketch)
    monkeypatch.setattr(type(FAMILY), "architecture", replace(FAMILY.architecture, pipelines=(*FAMILY.architecture.pipelines, "sketch")))
    reader = RequestReader({"miniature": FAMILY})
    body = {"model": "miniature/sketch", "prompt": "a ball", "roughness": 5}
    assert reader.read(parse_json(json.dumps(body).encode())).request.pipeline == "sketch"
    with pytest.raises(InvalidRequestError, match="roughness"):
        reader.read(parse_json(json.dumps({**body, "roughness": 0}).encode()))
    (model,) = list_models(reader)["data"]
    assert model["pipelines"]["sketch"]["fields"]["properties"]["roughness"]["minimum"] == 1
    assert model["pipelines"]["sketch"]["fields"]["properties"]["roughness"]["title"] == "How rough"


def test_a_plan_says_its_work_before_it_is_done() -> None:
    plan = describe_plan(asked(num_frames=5, size="64x64", num_inference_steps=2, seed=3))
    assert [step["name"] for step in plan["steps"]] == ["prompt", "draft", "doubled", "refined", "sound", "video"] and plan["seed"] == 3
    works = [step["work"] for step in plan["steps"]]
    assert plan["totals"]["network_calls"] == sum(work["network_calls"] for work in works)
    assert plan["totals"]["tokens"] == sum(work["network_calls"] * work["tokens"] for work in works)
    json.dumps(plan)
