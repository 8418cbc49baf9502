"""Images, videos and audio files of a request, as files and in its body."""

import base64
import io
import json

import pytest
from PIL import Image

from aiprod_components.errors import InvalidMediaError, InvalidRequestError
from aiprod_components.media.sandbox import client
from deployments.service.parsing.body import parse_form, parse_json
from deployments.service.parsing.planned_request import PlannedRequest
from deployments.service.parsing.request_reader import RequestReader
from testbed.servers.api import READER
from tests.support.bodies import footage, picture
from tests.support.components.media.audio import audio_file, tone
from tests.support.deployments.api.asking import asked, asked_by_form, data_url
from tests.support.served import SILENT


def calls_named(start: str, asked: PlannedRequest) -> list[str]:
    return [step.name for step in asked.plan.steps if step.name.startswith(start)]


def test_media_say_which_pipeline_is_meant_as_files_and_in_the_body() -> None:
    url = f"data:video/mp4;base64,{base64.b64encode(footage(num_frames=33)).decode()}"
    scales = [("reference_strength", "0.5"), ("control_scale", "0.8")]
    by_form = asked_by_form(("reference_video", footage(num_frames=33)), *scales, ("seed", "1"))
    by_json = asked(reference_video={"video_url": url}, reference_strength=0.5, control_scale=0.8, seed=1)
    assert by_form.plan == by_json.plan and by_form.request.pipeline == "ic_lora"


def test_keyframes_name_the_files_of_their_body() -> None:
    sent = json.dumps([{"frame": 0, "file": "first"}, {"frame": 32, "file": "last", "strength": 0.5}])
    by_form = asked_by_form(("keyframes", sent), ("first", picture()), ("last", picture()), ("seed", "1"))
    url = data_url(picture())
    by_json = asked(keyframes=[{"frame": 0, "image_url": url}, {"frame": 32, "image_url": url, "strength": 0.5}], seed=1)
    assert by_form.plan == by_json.plan and by_form.request.pipeline == "keyframe_interpolation"


def test_a_file_that_several_keyframes_name_is_read_once(monkeypatch: pytest.MonkeyPatch) -> None:
    given: list[client.Task] = []
    monkeypatch.setattr(client, "send_tasks", lambda child, tasks, give=client.send_tasks: given.extend(tasks) or give(child, tasks))
    sent = json.dumps([{"frame": frame, "file": "k"} for frame in range(0, 33, 4)])
    assert len(calls_named("keyframe", asked_by_form(("keyframes", sent), ("k", picture())))) == 2
    assert len(given) == 1


def test_an_audio_comes_as_a_file_or_in_the_body_and_makes_a_video_as_long() -> None:
    data = audio_file(tone(2.1))
    url = "data:audio/wav;base64," + base64.b64encode(data).decode()
    by_form = READER.read(parse_form([("prompt", "a ball"), ("seed", "1"), ("sound", data)]))
    by_json = READER.read(parse_json(json.dumps({"prompt": "a ball", "seed": 1, "sound": {"audio_url": url}}).encode()))
    assert by_form.plan == by_json.plan and by_form.request == by_json.request
    assert (by_form.request.pipeline, by_form.request.num_frames) == ("audio_to_video", 33)
    with pytest.raises(InvalidRequestError, match=r"not an audio file.*wav"):
        READER.read(parse_form([("prompt", "a ball"), ("sound", b"la la la")]))
    with pytest.raises(InvalidRequestError, match=r"audio.*silent has none") as caught:
        RequestReader({"silent": SILENT}).read(parse_form([("prompt", "a ball"), ("sound", data)]))
    assert caught.value.field == "pipeline"


def test_an_image_that_the_miniature_cannot_continue_has_a_warning() -> None:
    images = {colour: {"image_url": data_url(picture(colour=colour))} for colour in ("gray", "white")}
    assert asked(input_reference=images["gray"]).warnings == ()
    (warning,) = asked(input_reference=images["white"]).warnings
    assert "cannot continue an image" in warning
    assert asked(keyframes=[{"frame": frame, **images[colour]} for frame, colour in ((0, "gray"), (32, "white"))]).warnings == (warning,)


def wide() -> bytes:
    file = io.BytesIO()
    Image.new("1", (30_000, 2)).save(file, "PNG")
    return file.getvalue()


@pytest.mark.parametrize(
    ("data", "message"),
    [(b"a text", "not an image"), (picture()[:-30], "damaged"), (wide(), "at most 16384 pixels a side")],
    ids=["text", "cut", "wide"],
)
def test_an_image_that_is_none_is_refused(data: bytes, message: str) -> None:
    with pytest.raises(InvalidMediaError) as caught:
        asked_by_form(("input_reference", data))
    assert caught.value.field == "input_reference" and message in caught.value.message
