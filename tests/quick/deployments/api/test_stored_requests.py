"""A tenant reads a video's request and its files back, and makes the same video with them."""

import json
from dataclasses import replace

import pytest

from aiprod_components.architectures.diffusers.family import describe_model
from aiprod_components.architectures.diffusers.kinds import KINDS
from aiprod_components.pipelines import pipelines_of
from deployments.jobs.records import Claim
from deployments.service.parsing.request_reader import RequestReader
from testbed.servers.api import FAMILY
from tests.support.bodies import body_for, footage, image_url, picture, video_url
from tests.support.components.media.fixtures import no_sandbox
from tests.support.deployments.api.asking import SMALL

__all__ = ["no_sandbox"]
pytestmark = pytest.mark.usefixtures("no_sandbox")


def post(client, path, **request):
    answer = client.post(path, **request)
    assert answer.status_code == 200, answer.text
    return answer.json()["id"]


def stored(client, video):
    return client.get(f"/v1/videos/{video}/request").raise_for_status().json()


def make(api, body, path="/v1/videos"):
    video = post(api.client(), path, json=body)
    api.finish(api.claim())
    return video


def assert_is_made_again(api, video):
    client = api.client()
    request = stored(client, video)
    files = {name: client.get(f"/v1/videos/{video}/uploads/{name}").content for name in request["files"]}
    texts = {name: value if isinstance(value, str) else json.dumps(value) for name, value in request["fields"].items()}
    again = post(client, request["path"], **({"data": texts, "files": files} if files else {"json": request["fields"]}))
    assert api.storage.jobs.get(again).record == api.storage.jobs.get(video).record
    assert request["steps"], "it is planned without reading its files"
    client.delete(f"/v1/videos/{again}")
    return request


def test_a_video_of_every_pipeline_is_made_again(api):
    for pipeline in pipelines_of(FAMILY):
        assert_is_made_again(api, make(api, body_for(pipeline)))


def test_only_the_settings_that_differ_are_named_beside_the_shape_and_the_seed(api):
    chosen = {**SMALL, "negative_prompt": "blurry", "skip_guidance": {"scale": 1.5, "blocks": [1]}, "image_strength": 0.5, "user": "Zoë"}
    chosen["loras"] = [{"name": "distilled", "scale": 0.5}]
    request = assert_is_made_again(api, make(api, {**chosen, "input_reference": image_url(picture())}))
    assert {name: request["fields"].get(name) for name in chosen} == chosen
    assert "sampler" not in request["fields"]
    assert request["files"] == {"input_reference": "image"}


def test_a_setting_that_the_record_leaves_out_comes_back(make_api):
    api = make_api(RequestReader({"fast": replace(FAMILY, name="fast", acceleration="regular")}))
    assert assert_is_made_again(api, make(api, {**SMALL, "acceleration": "none"}))["fields"]["acceleration"] == "none"


def test_a_video_that_needed_allow_partial_is_made_again(api, monkeypatch):
    monkeypatch.setitem(vars(FAMILY), "text_window", ("bytes", 32))
    video = make(api, {**SMALL, "num_frames": 17, "allow_partial": True})
    assert "allow_partial" not in stored(api.client(), video)["fields"]
    long = {"prompt": "a red ball bounces " * 3, "allow_partial": True}
    assert_is_made_again(api, make(api, {**SMALL, **long}))
    assert_is_made_again(api, extension := make(api, {"video": {"id": video}, "seconds": 0.5, **long}, "/v1/videos/extensions"))
    assert "allow_partial" not in api.client().get(f"/v1/videos/{extension}").json()


def test_masks_and_reference_images_come_back(make_api):
    vace = describe_model("vace", next(kind for kind in KINDS if kind.title == "Wan VACE"))
    api = make_api(RequestReader({"vace": vace}))
    images = {"mask": image_url(picture(colour="white")), "reference_images": [image_url(picture(colour=name)) for name in ("red", "blue")]}
    body = {"prompt": "a ball", "size": "64x64", "num_frames": 5, "reference_video": video_url(footage()), **images}
    request = assert_is_made_again(api, make(api, body))
    assert set(request["files"]) == {"mask", "reference_video", "reference_images_0", "reference_images_1"}


def test_an_extension_and_its_remix_are_made_again_by_their_own_routes(api):
    source = make(api, {**SMALL, "num_frames": 17})
    extension = make(api, {"video": {"id": source}, "prompt": "a blue star", "seconds": 0.5}, "/v1/videos/extensions")
    assert assert_is_made_again(api, extension)["fields"] == {"video": {"id": source}, "prompt": "a blue star", "seconds": 0.5}
    assert_is_made_again(api, make(api, {"prompt": "a green star"}, f"/v1/videos/{extension}/remix"))


@pytest.mark.parametrize(("clip_frames", "is_possible"), [(17, False), (33, True)])
def test_a_video_is_extended_as_far_as_it_says_and_no_further(api, clip_frames, is_possible):
    video = make(api, body_for("ic_lora", num_frames=17, reference_video=video_url(footage(num_frames=clip_frames))))
    seconds = stored(api.client(), video)["max_extension_seconds"]

    def extend(seconds):
        return api.client().post("/v1/videos/extensions", json={"video": {"id": video}, "prompt": "on", "seconds": seconds}).status_code

    assert (seconds > 0, extend(seconds + 0.3)) == (is_possible, 400)
    assert not is_possible or extend(seconds) == 200


def test_the_files_of_a_request_that_moderation_has_refused_are_not_shown(api):
    video = post(api.client(), "/v1/videos", json={**SMALL, "input_reference": image_url(picture())})
    api.storage.jobs.fail(Claim.of(api.claim()), {"code": "moderation_blocked", "message": "refused"}, [])
    assert api.client().get(f"/v1/videos/{video}/uploads/input_reference").status_code == 409
