"""What cannot be met is refused by the name of its field, with the value and the way out."""

from typing import Any

import pytest

from aiprod_components.errors import InvalidRequestError, UnknownModelError
from deployments.service.parsing.body import Body, parse_json
from deployments.service.parsing.request_reader import client_names
from testbed.servers.api import READER
from tests.support.bodies import picture
from tests.support.deployments.api.asking import asked, asked_by_form, data_url
from tests.support.wording import mentions

REFUSED: dict[str, tuple[dict[str, Any], str | None, str]] = {
    "an empty prompt": ({"prompt": ""}, "prompt", "prompt is required"),
    "a blank prompt": ({"prompt": " \t\u200b"}, "prompt", "describe what the video shows"),
    "a model that is no name": ({"model": 5}, "model", "string, got 5 ... miniature"),
    "a bare string for a picture": ({"input_reference": "a.png"}, "input_reference", "multipart ... got 'a.png'"),
    "a retake of nothing": (
        {"pipeline": "retake", "prompt": ""},
        "prompt",
        "prompt, from_seconds, to_seconds and reference_video are required",
    ),
    "a retake without its video": ({"pipeline": "retake", "from_seconds": 0}, "to_seconds", "to_seconds and reference_video are required"),
    "a long prompt": ({"prompt": "x" * 501}, "prompt", "at most 500 bytes"),
    "a size off the grid": ({"size": "100x64", "strict": True}, "size", "got 100x64; nearest is 96x64"),
    "a size beyond the limit": ({"size": "64x512"}, "size", "height ... 32 to 256, got 512 ... 32x256"),
    "a size for another model": ({"size": "1920x1080"}, "size", "got 1080 ... 224x128"),
    "a width without a height": ({"width": 64}, "height", "required beside width ... size"),
    "a width beside a size": ({"width": 64, "height": 64, "size": "96x64"}, "size", "leave one out"),
    "a size in words": ({"size": "large"}, "size", "WIDTHxHEIGHT ... got 'large'"),
    "no frames": ({"num_frames": 0}, "num_frames", "must be 1 to 241, got 0"),
    "10,000 frames": ({"num_frames": 10_000}, "num_frames", "1 to 241, got 10000 ... 241"),
    "frames off the grid": ({"num_frames": 30, "strict": True}, "num_frames", "got 30; nearest is 29"),
    "seconds off the grid": ({"seconds": 1.9, "strict": True, "fps": 10}, "seconds", "got 1.9; nearest is 2.1"),
    "NaN": ({"guidance_scale": float("nan")}, "guidance_scale", "finite number, got nan"),
    "infinity": ({"fps": float("inf")}, "fps", "finite number, got inf"),
    "NaN seconds": ({"seconds": float("nan")}, "seconds", "got nan"),
    "too many seconds": ({"seconds": 16}, "seconds", "15.06 at 16 fps, got 16"),
    "no seconds": ({"seconds": "0"}, "seconds", "greater than 0"),
    "seconds and frames": ({"seconds": 1, "num_frames": 5, "strict": True}, "seconds", "leave one out"),
    "too fast": ({"fps": 1000}, "fps", "120, got 1000"),
    "too many steps": ({"num_inference_steps": 101}, "num_inference_steps", "1 to 100 ... got 101"),
    "half a step": ({"num_inference_steps": 2.5}, "num_inference_steps", "got 2.5"),
    "a seed that is no number": ({"seed": True}, "seed", "got True"),
    "a number as text": ({"num_frames": "5"}, "num_frames", "got '5'"),
    "an unknown field": ({"colour": "red"}, "colour", "not a field ... GET /v1/models"),
    "a field that is written like two": ({"guidance_start": 1}, "guidance_start", "did you mean guidance_scale or guidance_interval? It"),
    "another server's field": ({"steps": 20}, "steps", "steps: did you mean num_inference_steps?"),
    "a field in another spelling": ({"negativePrompt": "x"}, "negativePrompt", "negativePrompt: did you mean negative_prompt?"),
    "guidance that there is not": ({"flow_guidance": 0.5}, "flow_guidance", "is not built; leave it out"),
    "a wrapper": ({"prompt": None, "input": {"prompt": "a ball"}}, "input", "send what is in it without it"),
    "several videos": ({"n": 4}, "n", "a request makes one video"),
    "a request's own name": ({"frame_rate": 8}, "frame_rate", "is not a field"),
    "an address": ({"input_reference": {"image_url": "https://example.org/a.png"}}, "input_reference.image_url", "must be a data: URL"),
    "an address alone": ({"input_reference": "https://example.org/a.png"}, "input_reference.image_url", "must be a data: URL"),
    "a stored file": ({"file_id": "f"}, "file_id", "stands in place of a medium"),
    "broken base64": ({"input_reference": {"image_url": "data:image/png;base64,#"}}, "input_reference.image_url", "not base64"),
    "base64 in another script": ({"input_reference": {"image_url": "data:image/png;base64,é"}}, "input_reference.image_url", "not base64"),
    "a video at an address": ({"reference_video": {"video_url": "http://a.b/c"}}, "reference_video.video_url", "must be a data: URL"),
    "no video at all": ({"reference_video": {"video_url": "data:video/mp4;base64,"}}, "reference_video", "empty"),
    "a picture for a video": ({"reference_video": {"video_url": data_url(picture())}}, "reference_video", "mp4, mov or webm"),
    "strength without a video": ({"pipeline": "ic_lora", "reference_strength": 0.5}, "reference_strength", "send reference_video too"),
    "a keyframe without a picture": ({"keyframes": [{"frame": 0}]}, "keyframes.0", "either image_url or file"),
    "a keyframe beyond the end": ({"keyframes": [{"frame": 40, "image_url": data_url(picture())}]}, "keyframes", "0 to 32"),
    "two keyframes on a frame": (
        {"keyframes": [{"frame": 4, "image_url": data_url(picture())}] * 2},
        "keyframes",
        "give each its own frame",
    ),
    "a keyframe's file that is not there": (
        {"keyframes": [{"frame": 4, "file": "a.png"}]},
        "keyframes.0.file",
        "no file of that name",
    ),
    "a keyframe's file that is a field": ({"keyframes": [{"frame": 4, "file": "input_reference"}]}, "keyframes.0.file", "another name"),
    "a keyframe's file that is the last frame": ({"keyframes": [{"frame": 4, "file": "last_frame"}]}, "keyframes.0.file", "another name"),
    "17 keyframes": (
        {"keyframes": [{"frame": frame, "image_url": data_url(b"x")} for frame in range(17)]},
        "keyframes",
        "at most 16 ... got 17",
    ),
    "no keyframe at all": ({"keyframes": []}, "keyframes", "at least 1"),
    "a keyframe that is no picture": ({"keyframes": [{"frame": 4, "image_url": data_url(b"text")}]}, "keyframes.0", "not an image"),
    "a thousand noise levels": ({"sigmas": [1] * 3000}, None, "more than 2000 values"),
    "a LoRA that is not there": ({"loras": [{"name": "noir"}]}, "loras", "there is camera_dolly_in, "),
    "a flow that is no file": ({"flow": "A" * 350_000}, "flow", "numpy.save in base64"),
    "a LoRA's scale": ({"loras": [{"name": "canny", "scale": -11}]}, "loras.0.scale", "greater than or equal to -10"),
    "strength without a picture": ({"image_strength": 0.5}, "image_strength", "send input_reference too"),
    "two pipelines": ({"model": "miniature/ti2vid_one_stage", "pipeline": "ti2vid_two_stages"}, "pipeline", "leave one out"),
}


@pytest.mark.parametrize("case", REFUSED)
def test_what_cannot_be_met_is_refused_by_name_with_the_way_out(case: str) -> None:
    fields, field, message = REFUSED[case]
    with pytest.raises(InvalidRequestError) as caught:
        asked(**fields)
    assert caught.value.field == field and mentions(caught.value.message, message)


FORMS: dict[str, tuple[tuple[str, str | bytes], str, str]] = {
    "a word for a number": (("num_frames", "five"), "num_frames", "got 'five'"),
    "a number with a line in it": (("num_frames", "1_3"), "num_frames", "valid integer, got '1_3'"),
    "a number after a space": (("seed", " 7"), "seed", "valid integer, got ' 7'"),
    "a fraction with a line in it": (("guidance_scale", "1_0.5"), "guidance_scale", "valid number, got '1_0.5'"),
    "NaN": (("guidance_scale", "nan"), "guidance_scale", "valid number, got 'nan'"),
    "a number that begins with a nought": (("seed", "007"), "seed", "valid integer, got '007'"),
    "a list that is cut": (("loras", '[{"name": "canny"}'), "loras", "is not JSON"),
    "a list of other things": (("loras", "[1]"), "loras.0", "got 1"),
    "a file that nobody named": (("image", b"x"), "image", "did you mean input_reference"),
    "a field and a list of it": (("prompt[]", "b"), "prompt", "given twice"),
    "a field given twice": (("prompt", "again"), "prompt", "given twice"),
    "a file for text": (("negative_prompt", b"x"), "negative_prompt", "the files are input_reference"),
    "an unknown field": (("colour", "red"), "colour", "the fields are"),
    "an address": (("input_reference[image_url]", "http://127.0.0.1/"), "input_reference.image_url", "must be a data: URL"),
}


@pytest.mark.parametrize("case", FORMS)
def test_a_form_is_read_as_strictly(case: str) -> None:
    item, field, message = FORMS[case]
    with pytest.raises(InvalidRequestError) as caught:
        asked_by_form(item)
    assert caught.value.field == field and message in caught.value.message


@pytest.mark.parametrize("fields", [{"model": "sora-2"}, {"model": "miniature/one"}, {"pipeline": "one"}], ids=str)
def test_a_model_that_is_not_served_is_not_found(fields: dict[str, Any]) -> None:
    with pytest.raises(UnknownModelError):
        asked(**fields)


@pytest.mark.parametrize(
    "data", [b"", b"[1]", b"{", b"\xff", b'{"prompt": "\\ud800"}', b'{"a":' + b"[" * 9000, b'{"seed": ' + b"9" * 9000 + b"}"]
)
def test_a_body_that_is_no_json_object_is_refused(data: bytes) -> None:
    with pytest.raises(InvalidRequestError):
        READER.read(parse_json(data))


@pytest.mark.parametrize(("field", "sent"), [("height", "size"), ("frame_rate", "fps"), ("image", "input_reference"), ("prompt", "prompt")])
def test_an_error_names_the_client_s_field(field: str, sent: str) -> None:
    with pytest.raises(InvalidRequestError, match=f"^{sent}") as caught, client_names():
        raise InvalidRequestError(f"{field} is wrong", field=field)
    assert caught.value.field == sent


def test_a_file_that_the_pipeline_has_no_field_for_is_refused() -> None:
    body = Body({"prompt": "a hum", "pipeline": "text_to_audio"}, {"input_reference": picture()}, is_json=False)
    with pytest.raises(InvalidRequestError, match=r"^input_reference is not a field"):
        READER.read(body)
