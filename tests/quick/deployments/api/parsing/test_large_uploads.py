"""Videos that are too large for JSON come in other ways, and uploads take bounded memory."""

import asyncio
import json

import grpc
import pytest
from starlette.exceptions import HTTPException
from starlette.requests import Request

from aiprod_client import VideoSettings, routes
from aiprod_client.grpc_client import GrpcClient, ask_for
from aiprod_client.video_pb2 import UploadMediaRequest
from aiprod_components.errors import InvalidRequestError, RateLimitedError
from deployments.api.http import bodies
from deployments.api.http.bodies import read_body
from deployments.service.parsing.body import MAX_BYTES
from deployments.service.upload_budget import UploadBudget
from tests.support.bodies import footage, video_url
from tests.support.deployments.api.asking import SMALL
from tests.support.deployments.api.grpc.fuzzing import call
from tests.support.deployments.api.grpc.serving import serving_grpc

RETAKE = {"pipeline": "retake", "from_seconds": 0, "to_seconds": 0.2}


def large_video():
    return footage() + MAX_BYTES.to_bytes(4) + b"mdat" + bytes(MAX_BYTES - 8)


def stored_sizes(api, video_id):
    artifacts = api.storage.artifacts
    return [artifacts.stat(key).size for key in artifacts.keys_under(f"videos/{video_id}/uploads")]


def test_the_client_sends_a_large_video_as_a_file(api):
    video = large_video()
    request = routes.new_video({**SMALL, **RETAKE, "reference_video": video_url(video)}, key=None)
    answer = api.client().post(
        "/v1/videos", content=b"".join(request.content.chunks()), headers={"content-type": request.content.content_type}
    )
    assert stored_sizes(api, answer.raise_for_status().json()["id"]) == [len(video)]


def test_grpc_takes_a_large_video_in_pieces(api):
    video = large_video()
    with serving_grpc(api) as target, GrpcClient(target) as client:
        stored = {"reference_video": {"file_id": client.upload_media(video).id}}
        made = client.create(ask_for("a red ball", VideoSettings(more=RETAKE | stored)))
    assert stored_sizes(api, made.id) == [len(video)]


def test_pieces_that_do_not_have_the_stated_size_are_not_stored(api):
    with serving_grpc(api) as target, grpc.insecure_channel(target) as channel:
        for size in (0, 3, 5, 10**9):
            answer = call(channel, "UploadMedia", [UploadMediaRequest(data=b"ab", size=size)] * 2)
            assert (answer.code, json.loads(answer.details)["error"]["param"]) == ("INVALID_ARGUMENT", "size")
    assert not api.storage.artifacts.keys_under("files")


def test_the_texts_of_a_form_have_the_limit_of_json(api, monkeypatch):
    monkeypatch.setattr(bodies, "MAX_BYTES", 100)
    texts = {"prompt": (None, "a" * 60), "negative_prompt": (None, "b" * 60)}
    assert api.client().post("/v1/plans", files=texts).status_code == 413


def test_without_room_media_are_refused_and_words_are_not(api):
    http = api.client()
    form = {"data": {**SMALL, **RETAKE}, "files": {"reference_video": footage()}}
    file = {"data": {"purpose": "user_data"}, "files": {"file": footage()}}
    by_id = {"reference_video": {"file_id": http.post("/v1/files", **file).json()["id"]}}
    source = http.post("/v1/videos", **form).json()["id"]
    room = api.service.upload_budget
    room.small_bytes = len(footage()) - 1
    with room.hold("ada") as count_ada, room.hold("eve") as count_eve:
        count_ada(room.max_bytes // 2)
        count_eve(room.max_bytes // 2)
        refused = [
            http.post("/v1/videos", **form),
            http.post("/v1/files", **file),
            http.post("/v1/videos", json=SMALL | RETAKE | by_id),
            http.post(f"/v1/videos/{source}/remix", json={"prompt": "a star"}),
        ]
        assert {(each.status_code, each.headers.get("retry-after")) for each in refused} == {(429, "5")}
        assert http.post("/v1/videos", json=SMALL).status_code == 200
    assert http.post("/v1/videos", **form).status_code == 200


def test_a_tenant_gets_half_of_the_room_and_an_ended_request_none():
    room = UploadBudget(200, small_bytes=0)
    with room.hold("ada") as ended, pytest.raises(InvalidRequestError):
        ended(101)
    ended(100)
    with room.hold("ada") as first, room.hold("ada") as second, room.hold("eve") as other:
        first(100)
        with pytest.raises(RateLimitedError):
            second(1)
        other(100)


@pytest.mark.parametrize("kind", ["multipart/form-data; boundary=x", "application/json"])
def test_a_body_that_declares_too_many_bytes_is_refused_before_it_is_read(kind):
    async def receive():
        raise AssertionError("it was read")

    request = Request({"type": "http", "headers": [(b"content-type", kind.encode()), (b"content-length", b"9000000000")]}, receive)
    with pytest.raises(HTTPException, match="413: the body must be at most"):
        asyncio.run(read_body(request, charge=lambda size: None))
