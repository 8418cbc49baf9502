"""A video's job, from the request that makes it to its deletion."""

import asyncio
import json
import time
from contextlib import aclosing
from itertools import dropwhile
from typing import Any

import httpx2
import pytest

from deployments.api.http.video_headers import FILE_HEADERS
from deployments.jobs.records import Claim
from deployments.service import watcher
from deployments.service.auth import Caller
from deployments.service.documents.videos import video_object
from deployments.storage.artifacts import preview_key
from testbed.servers.api import Api
from tests.support.bodies import image_url, picture
from tests.support.deployments.api.asking import NOBODY, SMALL, made
from tests.support.deployments.jobs.samples import delete
from tests.support.receipts import receipt
from tests.support.served import Server, working


def test_a_video_waits_until_a_stage_has_begun_and_its_state_is_always_true(api: Api) -> None:
    client, video = api.client(), made(api)
    assert (video["status"], video["queue_position"], video["progress"], api.woken) == ("queued", 1, 0, 1)
    job = api.storage.jobs.claim("tester", 60, ["miniature"])
    assert job is not None and client.get(f"/v1/videos/{video['id']}").json()["status"] == "queued"
    api.storage.jobs.release(Claim.of(job))
    job = api.claim()
    now = client.get(f"/v1/videos/{video['id']}").json()
    assert (now["status"], now["current"], now["queue_position"]) == (
        "in_progress",
        {"step": "draft", "stage": "denoiser", "done": 1, "total": 2},
        None,
    )
    api.finish(job)
    done = client.get(f"/v1/videos/{video['id']}").json()
    assert (done["status"], done["progress"], done["media_type"], done["current"]) == ("completed", 100, "video/mp4", None)


def test_moving_up_in_the_queue_is_an_event(api: Api, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(watcher, "POLLS_PER_POSITION", 2)
    first, second = made(api), made(api, seed=4)

    async def watch() -> list[Any]:
        seen: list[Any] = []
        caller = Caller("local", frozenset({"read", "write"}))
        async with aclosing(api.service.watch(second["id"], caller=caller)) as events:
            async for event in events:
                seen.append(event.data["queue_position"])
                if len(seen) == 1:
                    await api.service.cancel(first["id"], caller=caller)
                if seen[-1] == 1:
                    return seen
        return seen

    assert asyncio.run(asyncio.wait_for(watch(), 20)) == [2, 1]


def test_who_begins_to_watch_a_running_video_sees_its_latest_preview_at_once(api: Api) -> None:
    """The next change may be minutes away."""
    video, claimed = made(api), api.claim()
    job = api.storage.jobs.get(claimed.id)
    assert job is not None
    api.storage.artifacts.put(preview_key(job.id, job.attempt), b"picture")
    assert api.storage.jobs.report(Claim.of(job), progress={**job.progress, "preview": 1})

    async def watch() -> list[str]:
        async with aclosing(api.service.watch(video["id"], caller=Caller("local", frozenset({"read"})))) as events:
            return [(await anext(events)).kind for _ in range(2)]

    assert asyncio.run(asyncio.wait_for(watch(), 20)) == ["video", "preview"]


def test_the_events_end_with_the_final_status(api: Api) -> None:
    video = made(api)
    api.finish(api.claim())
    answer = api.client().get(f"/v1/videos/{video['id']}/events")
    assert answer.headers["content-type"].startswith("text/event-stream")
    name, data = answer.text.strip().split("\n")
    assert name == "event: video" and json.loads(data.removeprefix("data: "))["status"] == "completed"
    assert api.client().get(f"/v1/videos/{NOBODY}/events").status_code == 404
    assert "no-store" in answer.headers["cache-control"]


def test_the_head_of_a_stream_does_not_wait_for_its_video(api: Api) -> None:
    answer = api.client().head(f"/v1/videos/{made(api)['id']}/events")
    assert (answer.status_code, answer.headers["content-type"].partition(";")[0]) == (200, "text/event-stream")
    assert api.client().head(f"/v1/videos/{NOBODY}/events").status_code == 404


def test_a_stream_without_news_stays_open_until_its_video_is_deleted(api: Api, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("deployments.api.heartbeats.HEARTBEAT_SECONDS", 0.05)
    video, lines, server = made(api), list[str](), Server(api)
    server.start()
    with httpx2.stream("GET", f"{server.url}/v1/videos/{video['id']}/events", trust_env=False, timeout=30) as answer:
        for line in dropwhile(lambda line: line in ("", ": still here"), answer.iter_lines()):  # the first event may take a heartbeat
            lines.append(line)
            if lines.count(": still here") == 2:
                with api.storage.database.write():  # so that its cancellation is not seen first
                    delete(api.storage.jobs, "local", video["id"])
    server.stop()
    assert lines[0] == "event: video" and lines[2:6] == ["", ": still here"] * 2  # one more event may race with the deletion


def test_a_client_that_hangs_up_frees_its_stream(api: Api, monkeypatch: pytest.MonkeyPatch, caplog: pytest.LogCaptureFixture) -> None:
    monkeypatch.setattr("deployments.service.videos.MAX_STREAMS", 1)
    video, server, opened, end = made(api), Server(api), 0, time.monotonic() + 30
    server.start()
    while opened < 5 and time.monotonic() < end:
        with httpx2.stream("GET", f"{server.url}/v1/videos/{video['id']}/events", trust_env=False, timeout=30) as answer:
            opened += answer.status_code == 200 and next(answer.iter_lines()) == "event: video"
    server.stop()
    assert opened == 5
    errors = [record.name for record in caplog.records if record.levelname == "ERROR"]
    assert not [name for name in errors if not name.startswith("opentelemetry")]  # exporters of earlier tests go on trying


def test_the_same_key_and_body_give_one_video_in_whatever_order_it_is_written(api: Api) -> None:
    client, headers = api.client(), {"idempotency-key": "one"}
    first = client.post("/v1/videos", json=SMALL, headers=headers)
    again = client.post("/v1/videos", json=dict(reversed(SMALL.items())), headers=headers)
    assert first.json()["id"] == again.json()["id"] and again.headers["idempotent-replayed"] == "true"
    other = client.post("/v1/videos", json={**SMALL, "seed": 4}, headers=headers)
    assert (other.status_code, other.json()["error"]["code"]) == (422, "idempotency_mismatch")
    assert len(client.get("/v1/videos").json()["data"]) == 1


def test_a_cancelled_video_is_told_to_the_dispatcher_and_stays_cancelled(api: Api) -> None:
    client, video = api.client(), made(api)
    job = api.claim()
    answer = client.post(f"/v1/videos/{video['id']}/cancel")
    assert (answer.status_code, answer.json()["status"], api.cancelled) == (200, "cancelled", [job.id])
    assert client.post(f"/v1/videos/{video['id']}/cancel").status_code == 200
    other = made(api)
    api.finish(api.claim())
    refused = client.post(f"/v1/videos/{other['id']}/cancel")
    assert (refused.status_code, refused.json()["error"]["code"], refused.headers["x-should-retry"]) == (409, "conflict", "false")


def test_what_is_deleted_leaves_no_file(api: Api) -> None:
    client, video = api.client(), made(api, input_reference=image_url(picture()))
    assert len(list(api.storage.artifacts.keys_under(f"videos/{video['id']}"))) == 1
    api.finish(api.claim())
    assert client.delete(f"/v1/videos/{video['id']}").json() == {"id": video["id"], "object": "video.deleted", "deleted": True}
    assert not list(api.storage.artifacts.keys_under(f"videos/{video['id']}"))
    assert client.delete(f"/v1/videos/{video['id']}").status_code == 404


def test_a_replay_leaves_no_second_upload(api: Api) -> None:
    body = {**SMALL, "input_reference": image_url(picture())}
    for _ in range(2):
        assert api.client().post("/v1/videos", json=body, headers={"idempotency-key": "k"}).status_code == 200
    assert len(list(api.storage.artifacts.keys_under("videos"))) == 1


def test_videos_of_one_status_are_listed(api: Api) -> None:
    client = api.client()
    waiting, given_up = (client.post("/v1/videos", json={"prompt": "a red ball"}).json()["id"] for _ in range(2))
    client.post(f"/v1/videos/{given_up}/cancel")
    for status, ids in (("queued", [waiting]), ("cancelled", [given_up]), ("completed", [])):
        assert [video["id"] for video in client.get("/v1/videos", params={"status": status}).json()["data"]] == ids


def test_warnings_stay_with_the_job_and_older_jobs_have_none(api: Api) -> None:
    client, video = api.client(), made(api, prompt="a cat surfs", size="96x96")
    (said,) = video["warnings"]
    assert "did not understand: cat, surfs." in said
    assert client.get(f"/v1/videos/{video['id']}").json()["warnings"] == [said]
    assert client.post("/v1/plans", json={**SMALL, "prompt": "a cat surfs", "size": "96x96"}).json()["warnings"] == [said]
    assert made(api, size="96x96")["warnings"] == []
    job = api.claim()
    del job.shown["warnings"]
    assert video_object(job, queue_position=None)["warnings"] == []
    api.finish(job)
    remix = client.post(f"/v1/videos/{job.id}/remix", json={"prompt": "a blue dog"}).json()
    assert remix["warnings"] == [said.replace("cat, surfs", "dog")]


def test_a_prompt_that_was_not_enhanced_is_in_the_warnings_once(api: Api) -> None:
    video = made(api, size="96x96")
    api.finish(api.claim(), receipts=[receipt(step, "prompt_enhancer", warning="it loops") for step in ("enhanced", "enhanced_2")])
    assert api.client().get(f"/v1/videos/{video['id']}").json()["warnings"] == ["it loops"]


def test_a_file_comes_with_how_it_was_made_and_its_warnings_in_ascii(api: Api) -> None:
    def headers(prompt: str, **fields: Any) -> Any:
        return api.client().post("/v1/videos/sync", json={**SMALL, "prompt": prompt, "size": "96x96", **fields}).headers

    with working(api):
        strange, known = headers("a 猫 surfs"), headers("a red ball")
        long = headers("猫" * 160, num_frames=121, next_prompts=["狗" * 160, "鱼" * 160])
    assert FILE_HEADERS.keys() <= strange.keys()
    assert "did not understand: 猫, surfs." in json.loads(strange["x-aiprod-warnings"])[0]
    assert json.loads(long["x-aiprod-warnings"])[0].endswith("…") and len(long["x-aiprod-warnings"]) <= 2000
    assert "x-aiprod-warnings" not in known
