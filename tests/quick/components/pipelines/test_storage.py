"""A request outlives the process that read it: what is stored plans the same steps, to the last bit of every number."""

import json
from dataclasses import replace
from typing import Any

import pytest

from aiprod_components.architectures import make_family
from aiprod_components.architectures.diffusers.family import describe_model
from aiprod_components.architectures.diffusers.kinds import KINDS
from aiprod_components.errors import InvalidRequestError, UnknownModelError
from aiprod_components.families.base import Family
from aiprod_components.pipelines import PIPELINES, fields_of, parse_request
from aiprod_components.pipelines.request.derived import extend_request
from aiprod_components.pipelines.request.storage import dump_request, load_request, needs_media
from aiprod_components.pipelines.request.video_request import VideoRequest
from aiprod_components.plan import identify
from aiprod_components.values import InputAudio, InputImage
from tests.support.components.pipelines.planning import filmed, needed
from tests.support.flow_weights import with_flow

MINIATURE = with_flow(make_family("miniature"))
FAMILY = replace(MINIATURE, grid=replace(MINIATURE.grid, audio_rate=25.0))  # as if it made sound: enough for a plan
WITH_ONE = {"native": describe_model("wan", KINDS[0]), "remote": make_family("h3", url="http://h3/v1", engine="vllm-omni")}
LONG_FOOTAGE = filmed(num_frames=65)
PICTURE, OTHER = InputImage(b"a picture"), InputImage(b"another")
THIRD = 1 / 3
SHARED: dict[str, Any] = {
    "prompt": "a big red ball, “quoted”, 球\n",
    "next_prompts": ["a cube", "a star"],
    "num_frames": 65,
    "height": 96,
    "width": 96,
    "frame_rate": 24000 / 1001,
    "seed": 2**63 - 1,
    "image": {"picture": PICTURE, "strength": 0.1 + 0.2},
    "double_frame_rate": True,
    "extends": [33],
    "camera": "jib_up",
    "acceleration": "regular",
    "mute": True,
}
GUIDED: dict[str, Any] = {
    **SHARED,
    "loras": [{"name": "distilled", "scale": -THIRD}],
    "negative_prompt": "blur",
    "guidance_scale": 2 + THIRD,
    "guidance_rescale": THIRD,
    "guidance_interval": [0.1, 0.7],
    "skip_guidance": {"scale": THIRD, "blocks": [1, 3]},
    "projected_guidance": {"parallel": -0.0, "threshold": 1e-300, "momentum": -THIRD},
    "sampler": "heun",
    "sigmas": [1.0, THIRD, 5e-324, 0.0],
}
UPSCALED = {"upscale": 1.5}
OWN = {name: SHARED[name] for name in ("prompt", "num_frames", "height", "width", "frame_rate", "seed", "acceleration", "mute")} | {
    "negative_prompt": "blur",
    "guidance_scale": 2 + THIRD,
    "image": {"picture": PICTURE},
}
TEXT_TO_AUDIO = PIPELINES["text_to_audio"]
FULL: dict[str, dict[str, Any]] = {
    "ti2vid_two_stages": {**GUIDED, **UPSCALED},
    "ti2vid_one_stage": GUIDED,
    "distilled": {**SHARED, **UPSCALED},
    "ic_lora": {
        **SHARED,
        **UPSCALED,
        "reference_video": {"footage": LONG_FOOTAGE, "strength": THIRD},
        "control": "canny",
        "control_scale": -THIRD,
        "control_strength": THIRD,
        "reference_shows": "scene",
        "keep_sound": False,
    },
    "audio_to_video": {**GUIDED, **UPSCALED, "sound": {"sound": InputAudio(b"a sound", 3 + THIRD)}},
    "text_to_audio": {name: value for name, value in GUIDED.items() if name in TEXT_TO_AUDIO.model_fields},
    "native": {
        **OWN,
        "camera": "none",
        "sampler": "euler",
        "flow_shift": 7.5,
        "guidance_interval": [0.1, 0.7],
        "guidance_reuse_after": THIRD,
    },
    "remote": OWN,
    "optical_flow": {
        **{name: SHARED[name] for name in ("prompt", "num_frames", "height", "width", "frame_rate", "seed")},
        "reference_video": {"footage": LONG_FOOTAGE},
        "mark_hidden": True,
    },
    "retake": {
        **{name: value for name, value in GUIDED.items() if name != "image"},
        "reference_video": {"footage": LONG_FOOTAGE, "strength": THIRD},
        "from_seconds": THIRD,
        "to_seconds": 1 + THIRD,
        "keep_sound": False,
    },
    "keyframe_interpolation": {
        **GUIDED,
        **UPSCALED,
        "keyframes": [{"picture": OTHER, "frame": 8, "strength": THIRD}, {"picture": PICTURE, "frame": 20}],
    },
}
# `sigmas` are said in place of two and `image` in place of one, the miniature has no language model and makes no sound, a long video is an
# mp4, tracks and flow are said instead of a reference, some pipelines have their own LoRAs, and no draft is judged.
SILENT = {"modality_guidance_scale", "audio_guidance"}
UNSAID = {
    "pipeline",
    "num_inference_steps",
    "scheduler",
    "enhance_prompt",
    "output_format",
    "loras",
    "tracks",
    "flow",
    "first_frame_model",
    "best_of",
    "draft",
    "quality_threshold",
    *SILENT,
}


def family_of(pipeline: str) -> Family:
    return WITH_ONE.get(pipeline, FAMILY)


def stored_and_loaded(request: VideoRequest) -> VideoRequest:
    record, media = dump_request(request)
    return load_request(json.loads(json.dumps(record)), media=media.__getitem__, family=family_of(request.pipeline))


def identities(request: VideoRequest) -> dict[str, str]:
    return identify(request.plan(family_of(request.pipeline)), fingerprint="weights")


@pytest.mark.parametrize("pipeline", PIPELINES)
def test_a_request_with_every_field_comes_back_as_it_was(pipeline: str):
    request = parse_request({"pipeline": pipeline, **FULL[pipeline]}, family=family_of(pipeline))
    loaded = stored_and_loaded(request)
    assert loaded == request and type(loaded) is type(request)
    assert repr(loaded) == repr(request)  # 1 and 1.0, 0.0 and -0.0 are equal
    assert identities(loaded) == identities(request)


@pytest.mark.parametrize("pipeline", PIPELINES)
def test_every_field_of_a_pipeline_is_among_those(pipeline: str):
    unsaid = UNSAID | {"retake": {"image"}, "native": {"sigmas", "extends", "next_prompts"}}.get(pipeline, set())
    assert fields_of(pipeline, family_of(pipeline)).keys() - FULL[pipeline].keys() <= unsaid


@pytest.mark.parametrize("pipeline", PIPELINES)
def test_the_smallest_request_comes_back_with_the_seed_that_was_drawn_and_tells_whether_it_needs_media(pipeline: str):
    request = parse_request({"pipeline": pipeline, "prompt": "a", **needed().get(pipeline, {})}, family=family_of(pipeline))
    assert stored_and_loaded(request) == request
    record, media = dump_request(request)
    assert needs_media(json.loads(json.dumps(record))) == bool(media)


def test_each_medium_is_stored_once_by_its_content_and_none_is_in_the_record():
    record, media = dump_request(parse_request({"pipeline": "keyframe_interpolation", **FULL["keyframe_interpolation"]}, family=FAMILY))
    assert media == {PICTURE.digest: PICTURE.data, OTHER.digest: OTHER.data}
    text = json.dumps(record)
    assert PICTURE.digest in text and "a picture" not in text and len(text) < 5000


def test_what_is_known_of_footage_is_kept_with_it():
    request = parse_request({"prompt": "a", "reference_video": {"footage": LONG_FOOTAGE}}, family=FAMILY)
    loaded = getattr(stored_and_loaded(request), "reference_video").footage  # noqa: B009
    assert (loaded.data, loaded.shape) == (LONG_FOOTAGE.data, LONG_FOOTAGE.shape)


def test_footage_keeps_the_audio_that_a_release_has_stored_with_it():
    record, media = dump_request(parse_request({"prompt": "a", "reference_video": {"footage": LONG_FOOTAGE}}, family=FAMILY))
    audio = {"sound_seconds": 4.0, "sound_tracks": 2, "sound_channels": 6}
    record["reference_video"]["footage"]["known"]["shape"] |= audio
    stored_again, _ = dump_request(load_request(record, media=media.__getitem__, family=FAMILY))
    assert stored_again["reference_video"]["footage"]["known"]["shape"].items() >= audio.items()


def test_an_extension_is_stored_like_any_other():
    source = parse_request({"pipeline": "distilled", "prompt": "a ball", "seed": 1}, family=FAMILY)
    longer = extend_request(source, prompt="a cube", num_frames=24, family=FAMILY)
    assert identities(stored_and_loaded(longer)) == identities(longer)


def test_a_field_that_is_newer_than_a_record_has_its_default():
    record, _ = dump_request(parse_request({"prompt": "a"}, family=FAMILY))
    for name in ("extends", "width", "guidance_scale"):
        del record[name]
    loaded = load_request(record, media={}.__getitem__, family=FAMILY)
    assert (loaded.extends, loaded.width, getattr(loaded, "guidance_scale")) == ((), 128, 3.0)  # noqa: B009


def test_what_no_code_understands_any_more_is_refused_by_name():
    record, media = dump_request(parse_request({"prompt": "a", "image": {"picture": PICTURE}}, family=FAMILY))
    with pytest.raises(InvalidRequestError, match="sharpness is not a field"):
        load_request({**record, "sharpness": 3}, media=media.__getitem__, family=FAMILY)
    with pytest.raises(UnknownModelError, match="'time_travel' is unknown"):
        load_request({**record, "pipeline": "time_travel"}, media=media.__getitem__, family=FAMILY)
    with pytest.raises(KeyError, match=PICTURE.digest):
        load_request(record, media={}.__getitem__, family=FAMILY)


# What a stored job may hold whatever its pipeline is.
WITHOUT_EFFECT = {
    **dict.fromkeys(("image", "first_frame_model", "quality_threshold")),
    **dict.fromkeys(("double_frame_rate", "enhance_prompt"), False),
    "loras": [],
    "next_prompts": [],
    "extends": [],
    "camera": "auto",
    "best_of": 1,
    "output_format": "mp4",
    "height": 0,
    "width": 0,
}
OF_AUDIO = {"modality_guidance_scale": 1.0, "audio_guidance": {"scale": 1.0, "skip_scale": 0.0, "modality_scale": 1.0, "rescale": 0.0}}


@pytest.mark.parametrize("pipeline", ["text_to_audio", "native", "remote", "optical_flow"])
def test_a_stored_job_loads_with_fields_that_its_pipeline_lacks(pipeline: str):
    request = parse_request({"pipeline": pipeline, **FULL[pipeline]}, family=family_of(pipeline))
    record, media = dump_request(request)
    stored = WITHOUT_EFFECT | (OF_AUDIO if pipeline == "text_to_audio" else {}) | record
    assert stored.keys() > record.keys()
    assert load_request(stored, media=media.__getitem__, family=family_of(pipeline)) == request
