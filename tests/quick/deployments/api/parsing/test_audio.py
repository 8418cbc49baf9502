"""Audio files over HTTP: created, downloaded, and refused where images are needed."""

from typing import Any

import pytest

from deployments.api.proto.messages import video_message
from deployments.service.parsing.request_reader import RequestReader
from testbed.servers.api import READER, Api
from tests.support.bodies import image_url
from tests.support.deployments.api.fixtures import MakeApi
from tests.support.served import SILENT, SOUNDING
from tests.support.wording import mentions

RAIN = {"model": "sounding/text_to_audio", "prompt": "rain on a roof", "seconds": 2, "seed": 5}


THREE = RequestReader({**READER.families, SOUNDING.name: SOUNDING, SILENT.name: SILENT})


@pytest.fixture
def sounding(make_api: MakeApi) -> Api:
    return make_api(THREE)


def finished(api: Api, *, kind: str = "audio/mp4") -> dict[str, Any]:
    answer = api.client().post("/v1/videos", json=RAIN)
    assert answer.status_code == 200, answer.text
    api.finish(api.claim(), {"video": (kind, b"a sound, so to speak")})
    return api.client().get(f"/v1/videos/{answer.json()['id']}").json()


def test_an_audio_is_a_job_without_a_size(sounding: Api) -> None:
    job = finished(sounding)
    assert (job["pipeline"], job["size"], job["seconds"], job["num_frames"], job["fps"]) == ("text_to_audio", None, "2", 32, 16.0)
    assert (job["status"], job["media_type"]) == ("completed", "audio/mp4")
    assert sounding.client().get("/v1/videos").json()["data"] == [job]
    message = video_message(job)
    assert (message.size, message.media_type) == ("", "audio/mp4")


@pytest.mark.parametrize("kind", ["audio/mp4", "audio/wav"])
def test_its_content_is_the_audio_and_there_is_no_image_of_it(kind: str, sounding: Api) -> None:
    job, client = finished(sounding, kind=kind), sounding.client()
    content = client.get(f"/v1/videos/{job['id']}/content")
    assert (content.content, content.headers["content-type"]) == (b"a sound, so to speak", kind)
    known = client.get(f"/v1/videos/{job['id']}/content", headers={"if-none-match": content.headers["etag"]})
    part = client.get(f"/v1/videos/{job['id']}/content", headers={"range": "bytes=2-6"})
    assert (known.status_code, part.status_code, part.content) == (304, 206, b"sound")
    for variant in ("thumbnail", "spritesheet"):
        absent = client.get(f"/v1/videos/{job['id']}/content", params={"variant": variant})
        assert absent.status_code == 404 and absent.json()["error"]["param"] == "variant"
        assert mentions(absent.json()["detail"], f"audio file ... no {variant}")


def test_it_is_neither_edited_nor_carried_on_but_made_anew_with_other_words(sounding: Api) -> None:
    job, client = finished(sounding), sounding.client()
    video = {"video": {"id": job["id"]}, "prompt": "thunder"}
    edited = client.post("/v1/videos/edits", json=video)
    assert (edited.status_code, edited.json()["error"]["param"]) == (400, "video")
    assert mentions(edited.json()["detail"], "audio file ... download")
    extended = client.post("/v1/videos/extensions", json={**video, "seconds": 2})
    assert (extended.status_code, extended.json()["error"]["param"]) == (400, "video")
    assert "cannot be extended" in extended.json()["detail"]
    remixed = client.post(f"/v1/videos/{job['id']}/remix", json={"prompt": "thunder"}).json()
    assert (remixed["pipeline"], remixed["seed"], remixed["seconds"], remixed["size"]) == ("text_to_audio", 5, "2", None)


def test_what_means_nothing_to_an_audio_is_refused(sounding: Api) -> None:
    refused: list[tuple[dict[str, Any], str, str]] = [
        ({"size": "64x64"}, "size", "not a field ... GET /v1/models"),
        ({"input_reference": image_url(b"")}, "input_reference", "not a field"),
        ({"audio_guidance": {"scale": 7}}, "audio_guidance", "not a field"),
        ({"modality_guidance_scale": 3}, "modality_guidance_scale", "not a field"),
        ({"output_format": "mp4"}, "output_format", "one of m4a, wav"),
        ({"seconds": 100}, "seconds", "at most 15.06"),
        ({"model": "silent/text_to_audio"}, "pipeline", "silent has none ... another model"),
    ]
    for fields, param, way_out in refused:
        answer = sounding.client().post("/v1/videos", json={**RAIN, **fields})
        assert (answer.status_code, answer.json()["error"]["param"]) == (400, param)
        assert mentions(answer.json()["detail"], way_out)


def test_a_form_asks_for_one_too_to_any_length(sounding: Api) -> None:
    form = {"model": "sounding/text_to_audio", "prompt": "rain", "seconds": "1.9", "fps": "10", "output_format": "wav"}
    job = sounding.client().post("/v1/videos", data=form).json()
    assert (job["seconds"], job["num_frames"]) == ("1.9", 19)


def test_nobody_gets_an_audio_who_does_not_name_the_pipeline(sounding: Api) -> None:
    refused = sounding.client().post("/v1/videos", json={"model": "sounding", "prompt": "rain", "output_format": "m4a"})
    assert refused.status_code == 400 and mentions(refused.json()["detail"], "m4a ... pipeline text_to_audio")
    fields = sounding.client().get("/v1/models").json()["data"][1]["pipelines"]["text_to_audio"]["fields"]["properties"]
    assert fields["output_format"]["default"] == "m4a" and "size" not in fields and "audio_guidance" not in fields
