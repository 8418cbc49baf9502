"""What people and other servers' clients write means the same here."""

import base64
import json
from contextlib import suppress
from pathlib import Path
from typing import Any

import pytest

from aiprod_components.errors import InvalidRequestError
from deployments.service.catalogue import list_models
from deployments.service.parsing.body import Body
from deployments.service.parsing.body_threads import has_media
from deployments.service.parsing.image_requests import read_images
from deployments.service.parsing.other_clients import FIELDS
from testbed.servers.api import READER
from tests.support.bodies import picture
from tests.support.deployments.api.asking import asked, asked_by_form, data_url, made
from tests.support.receipts import receipt

LORA = "camera_dolly_in"
PICTURE = data_url(picture())
# What their request classes hold for a field that is not set, where that is not null.
SGLANG_DEFAULTS = {
    "n": 1,
    "size": "",
    "enhance_prompt": False,
    "generator_device": "cuda",
    "enable_teacache": False,
    "enable_frame_interpolation": False,
    "frame_interpolation_exp": 1,
    "frame_interpolation_scale": 1.0,
    "enable_upscaling": False,
    "upscaling_scale": 4,
    "output_quality": "default",
    "profile": False,
    "profile_all_stages": False,
}
VLLM_OMNI_DEFAULTS = {
    "num_outputs_per_prompt": 1,
    "generate_sound": False,
    "enable_frame_interpolation": False,
    "frame_interpolation_exp": 1,
    "frame_interpolation_scale": 1.0,
}


def in_a_form(**fields):
    """Ask as their benchmarks do: objects and lists as JSON, the rest as Python prints it."""
    texts = {
        name: json.dumps(value) if isinstance(value, dict | list) else str(value)
        for name, value in {"prompt": "a red ball", **fields}.items()
    }
    return READER.read(Body(texts))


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
    "sides beside their size": ({"width": 64, "height": 96, "size": "64x96"}, {"size": "64x96"}),
    "whole seconds beside frames": ({"seconds": 2, "num_frames": 29}, {"num_frames": 29}),
    "a list of one seed": ({"seed": [5]}, {"seed": 5}),
    "SGLang's defaults": (SGLANG_DEFAULTS, {}),
    "vLLM-Omni's defaults": (VLLM_OMNI_DEFAULTS, {"mute": True}),
    "a solver": ({"extra_params": {"sample_solver": "heun", "fps": None}}, {"sampler": "heun"}),
    "two wrappers": ({"extra_body": {"video_params": {"num_frames": 9}}}, {"num_frames": 9}),
    "a field in and beside a wrapper": ({"fps": 8, "extra_body": {"fps": 8}}, {"fps": 8}),
    "a model in a wrapper": ({"extra_body": {"model": "miniature/distilled"}}, {"pipeline": "distilled"}),
    "true guidance": ({"true_cfg_scale": 2.5}, {"guidance_scale": 2.5}),
    "no true guidance": ({"true_cfg_scale": 1.0, "guidance_scale": 2}, {"guidance_scale": 2}),
    "the same guidance twice": ({"guidance_scale": 2, "guidance_scale_2": 2.0}, {"guidance_scale": 2}),
    "no guidance where there is none": ({"pipeline": "distilled", "guidance_scale": 1.0}, {"pipeline": "distilled"}),
    "a list of LoRAs": ({"lora": [{"name": LORA, "target": "all"}]}, {"loras": [{"name": LORA}]}),
    "no gate of guidance": ({"cfg_gate_step": 1.0}, {}),
    "no audio": ({"generate_audio": False}, {"mute": True}),
    "a low quality": ({"quality": "low"}, {"acceleration": "regular"}),
    "a task that fits": ({"task_type": "i2v", "input_reference": PICTURE}, {"input_reference": PICTURE}),
    "the task of an image": ({"task_type": "T2I"}, {"num_frames": 1}),
    "a duration": ({"duration": 1}, {"seconds": 1}),
    "a LoRA by name": ({"lora": {"name": LORA, "scale": 0.5}}, {"loras": [{"name": LORA, "scale": 0.5}]}),
    "a LoRA by path": ({"lora": {"name": "label", "local_path": f"/loras/{LORA}.safetensors"}}, {"loras": [{"name": LORA}]}),
    "vLLM-Omni's picture": ({"image_reference": [{"image_url": PICTURE}]}, {"input_reference": PICTURE}),
    "SGLang's picture": ({"reference_url": PICTURE}, {"input_reference": PICTURE}),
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
@pytest.mark.parametrize("ask", [asked, in_a_form])
def test_what_others_write_means_the_same(case, ask):
    written, meant = SAME[case]
    assert ask(**{"seed": 7, **written}).plan == asked(**{"seed": 7, **meant}).plan


def test_a_seed_of_minus_one_is_any() -> None:
    assert asked(seed=-1).request.seed != asked(seed=-1).request.seed
    assert asked_by_form(("seed", "-1")).request.seed >= 0


@pytest.mark.parametrize("ask", [asked, in_a_form])
@pytest.mark.parametrize(
    ("fields", "field"),
    [
        ({"num_outputs_per_prompt": 2}, "num_outputs_per_prompt"),
        ({"seconds": 4, "num_frames": 9}, "seconds"),
        ({"task_type": "I2V"}, "task_type"),
        ({"task_type": "T2V", "input_reference": PICTURE}, "task_type"),
        ({"quality": "lossless", "acceleration": "regular"}, "quality"),
        ({"provider": {"options": {"veo": {"negativePrompt": "rain"}}}}, "provider.options"),
        ({"num_outputs_per_promt": 1}, "num_outputs_per_promt"),
        ({"enable_teacache": True}, "enable_teacache"),
        ({"output_path": "/videos"}, "output_path"),
        ({"max_sequence_length": 7}, "max_sequence_length"),
        ({"seed": [1, 2]}, "seed"),
        ({"extra_params": "euler"}, "extra_params"),
        ({"extra_params": {"sample_solvr": "euler"}}, "sample_solvr"),
        ({"extra_params": {"sample_solver": "best"}}, "sample_solver"),
        ({"extra_params": {"fps": 8}, "fps": 16}, "extra_params.fps"),
        ({"true_cfg_scale": 2, "guidance_scale": 3}, "true_cfg_scale"),
        ({"guidance_scale": 2, "guidance_scale_2": 3}, "guidance_scale_2"),
        ({"lora": {"path": "/loras/noir"}}, "lora"),
        ({"lora": {"name": LORA, "scal": 2}}, "lora.scal"),
        ({"lora": {"name": LORA, "target": "transformer_2"}}, "lora.target"),
        ({"image_reference": ["a", "b"]}, "image_reference"),
        ({"image_reference": "a.png"}, "image_reference"),
    ],
    ids=str,
)
def test_what_cannot_be_done_or_is_misspelt_is_refused_as_it_was_sent(fields, field, ask):
    with pytest.raises(InvalidRequestError) as refused:
        ask(**fields)
    assert refused.value.field == field


@pytest.mark.parametrize("name", FIELDS)
def test_no_value_of_a_foreign_field_breaks_the_server(name):
    for value in (True, -1.5, "x", "{", [], [None], [[1]], {"name": []}, {name: {name: 1}}):
        for ask in (asked, in_a_form):
            with suppress(InvalidRequestError):
                ask(**{name: value})


def test_the_manual_names_every_foreign_field():
    page = (Path(__file__).parents[5] / "docs/moving.md").read_text(encoding="utf-8")
    assert [name for name in FIELDS if f"`{name}`" not in page] == []


def test_a_file_may_have_a_foreign_name():
    theirs = asked_by_form(("seed", "7"), ("image_reference", picture()))
    assert theirs.plan == asked(seed=7, input_reference=PICTURE).plan


def test_an_image_by_a_foreign_name_waits_with_the_other_media():
    assert has_media(Body({"image_reference": PICTURE}))
    assert has_media(Body({"extra_body": {"input_reference": PICTURE}}))


@pytest.mark.parametrize(
    ("counts", "field", "value"),
    [({"guidance_scale": 1}, "negative_prompt", "blue"), ({"num_frames": 5}, "seconds", 1)],
)
def test_a_field_that_another_overrules_gives_a_warning(counts, field, value):
    planned = asked(seed=7, **counts, **{field: value})
    assert planned.plan == asked(seed=7, **counts).plan
    assert [warning.split()[0] for warning in planned.warnings] == [field]


def test_the_end_user_has_two_names():
    assert asked(safety_identifier="hash").user == "hash"
    assert in_a_form(user="007", safety_identifier="hash").user == "007"


def test_an_image_takes_an_end_user_of_any_length():
    _, (body,) = read_images(Body({"prompt": "a red ball", "user": "u" * 300}, is_json=True))
    assert READER.read(body).user == "u" * 256


def test_a_completed_video_has_the_figures_that_their_benchmarks_read(api):
    queued = made(api)
    assert (queued["num_outputs"], queued["inference_time_s"]) == (0, None)
    steps = [receipt(step, "denoiser", run_seconds=2.0, host_seconds=0.5) for step in "ab"]
    api.finish(api.claim(), receipts=steps)
    video = api.client().get(f"/v1/videos/{queued['id']}").json()
    assert (video["num_outputs"], video["inference_time_s"]) == (1, 5.0)
    assert video["stage_durations"] == {"denoiser": 5.0}


def test_a_poll_can_show_a_cancelled_video_as_failed(make_api):
    api = make_api(cancelled_as="failed")
    path = f"/v1/videos/{made(api)['id']}"
    api.client().post(f"{path}/cancel").raise_for_status()
    video = api.client().get(path).json()
    assert (video["status"], video["error"]["code"]) == ("failed", "cancelled")


def test_a_route_that_only_others_have_is_refused_as_unsupported(api):
    answer = api.client().post("/v1/images/edits")
    assert (answer.status_code, answer.json()["error"]["code"]) == (404, "not_supported")
