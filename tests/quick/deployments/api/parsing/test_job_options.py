"""A job keeps its end user and its metadata, and so does every job that is made from it."""

import json

import pytest
from sqlalchemy import select

from aiprod_client.grpc_client import GrpcClient
from aiprod_client.video_pb2 import EditVideoRequest, ExtendVideoRequest
from deployments.jobs.tables import outbox
from deployments.outgoing import Outgoing
from deployments.service.parsing.job_options import FROM_SOURCE, JobFields
from testbed.servers.api import FILES
from tests.support.bodies import footage, picture
from tests.support.deployments.api.asking import SMALL, asked, asked_by_form, made
from tests.support.deployments.api.grpc.serving import serving_grpc

ORDER = {"order": "007", "paid": "true"}
OPTIONS = {"user": "007", "metadata": ORDER, "stream": True, "priority": 5}


@pytest.fixture
def sources(api):
    """The ids of a finished video and of a finished draft, with all OPTIONS."""
    ids = [made(api, num_frames=13, draft=draft, **OPTIONS)["id"] for draft in (False, True)]
    files = {**FILES, "video": ("video/mp4", footage(64, 64, num_frames=13))}
    for _ in ids:
        api.finish(api.claim(), files)
    return ids


def options_of(api, video_id):
    job = api.storage.jobs.get(video_id)
    return job.end_user, job.metadata, job.is_streamed, job.priority


def test_a_deadline_counts_from_the_creation_and_is_not_inherited(api):
    video = made(api, deadline_seconds=90)
    job = api.storage.jobs.get(video["id"])
    assert (video["deadline_seconds"], job.due_at) == (90, job.created_at + 90)
    with api.client() as client:
        assert "deadline_seconds" not in client.post(f"/v1/videos/{video['id']}/remix", json={"prompt": "a star"}).json()
        assert client.post("/v1/videos", json={**SMALL, "deadline_seconds": 0}).json()["error"]["param"] == "deadline_seconds"


def test_it_is_decided_for_every_option_whether_it_is_inherited():
    assert FROM_SOURCE.keys() == JobFields.model_fields.keys()


@pytest.mark.parametrize("is_form", [False, True], ids=["json", "form"])
def test_a_derived_job_has_the_options_of_its_source_unless_it_names_others(api, sources, is_form):
    video, draft = sources
    named = {"prompt": "a star", **({"video[id]": video} if is_form else {"video": {"id": video}})}
    bodies = {
        f"{video}/remix": {"prompt": "a star"},
        f"{draft}/finish": {"user": ""},
        "extensions": {**named, "seconds": 1},
        "edits": named,
    }
    metadata = {"order": "8"}
    others = {"safety_identifier": "bo", "metadata": json.dumps(metadata) if is_form else metadata, "stream": False}
    with api.client() as client:
        for path, body in bodies.items():
            for given, expected in (({}, ("007", ORDER, True, 0)), (others, ("bo", metadata, False, 0))):
                answer = client.post(f"/v1/videos/{path}", **{"data" if is_form else "json": body | given})
                assert answer.is_success, answer.text
                assert options_of(api, answer.json()["id"]) == expected, path


def test_the_same_holds_over_grpc(api, sources):
    video, draft = sources
    with serving_grpc(api) as target, GrpcClient(target) as client:
        derived = [
            client.remix(video, "a star"),
            client.finish(draft),
            client.extend(ExtendVideoRequest(video_id=video, prompt="a star", seconds=1)),
            client.edit(EditVideoRequest(video_id=video, prompt="a star")),
        ]
        others = [client.remix(video, "a star", user="bo"), client.finish(draft, user="bo")]
    assert [options_of(api, each.id) for each in derived] == [("007", ORDER, True, 0)] * 4
    assert [options_of(api, each.id) for each in others] == [("bo", ORDER, True, 0)] * 2


def test_metadata_stays_text_in_every_kind_of_body():
    by_brackets = asked_by_form(*((f"metadata[{key}]", text) for key, text in ORDER.items()))
    as_text = asked_by_form(("metadata", json.dumps(ORDER)))
    assert [each.metadata for each in (asked(metadata=ORDER), by_brackets, as_text)] == [ORDER] * 3


@pytest.mark.parametrize("metadata", ["1234", "{", {"order": 1234}, {"order": "x" * 513}, dict.fromkeys("abcdefghijklmnopq", "x")])
def test_metadata_other_than_a_few_texts_is_refused(api, metadata):
    answer = api.client().post("/v1/videos", json={**SMALL, "metadata": metadata})
    assert (answer.status_code, answer.json()["error"]["param"].partition(".")[0]) == (400, "metadata")


def test_metadata_comes_back_to_the_owner_and_not_to_viewers(make_api, monkeypatch):
    async def fetch(*_, **__):
        return picture()

    monkeypatch.setattr(Outgoing, "fetch", fetch)
    api = make_api(outgoing={"enabled": True})
    url = "https://shop.example/7.png"
    metadata = {"image_url": url}
    video = made(api, metadata=metadata, input_reference=url, webhook_url="https://shop.example/hook")
    api.finish(api.claim())
    client = api.client()
    assert video["metadata"] == client.get("/v1/videos").json()["data"][0]["metadata"] == metadata
    with api.storage.database.read() as connection:
        assert connection.scalar(select(outbox.c.payload))["data"]["metadata"] == metadata
    assert url not in client.get(client.post(f"/v1/videos/{video['id']}/links").json()["events"]).text
