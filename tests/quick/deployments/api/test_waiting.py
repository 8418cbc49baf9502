"""a video that is asked for and waited for in one, over HTTP and gRPC: an answer that is tried again leaves none behind"""

import asyncio
import time
from collections.abc import Callable, Iterator
from contextlib import aclosing
from typing import Any

import httpx2
import pytest

from aiprod_client.errors import AiprodClientError
from aiprod_client.grpc_client import GrpcClient, ask_for
from aiprod_client.settings import VideoSettings
from aiprod_components.errors import StoreUnavailableError, UnavailableError
from deployments.api.http import bodies
from deployments.jobs.records import Claim, Job
from deployments.service import videos as service
from deployments.service.auth import Caller
from testbed.servers.api import Api
from tests.support.deployments.api.asking import SMALL, eventually
from tests.support.deployments.api.grpc.serving import serving_grpc

BALL = ask_for("a red ball", VideoSettings(num_frames=5, size="64x64", seed=3))
WORKER_LOST = {"code": "worker_lost", "message": "5 workers stopped"}
INTERNAL = {"code": "internal", "message": "the server failed on this job"}
STEP = {"percent": 2, "step": "draft", "stage": "denoiser", "done": 1, "total": 2}

Refusal = tuple[int | None, str]  # HTTP's status, and the error's code
Ask = Callable[[], Refusal]


def over_http(api: Api) -> Iterator[Ask]:
    def ask() -> Refusal:
        answer = sync(api)
        return answer.status_code, answer.json()["error"]["code"]

    yield ask


def over_grpc(api: Api) -> Iterator[Ask]:
    with serving_grpc(api, local_only=True) as target, GrpcClient(target) as client:

        def ask() -> Refusal:
            with pytest.raises(AiprodClientError) as told:
                list(client.generate(BALL))
            return told.value.status, told.value.code

        yield ask


@pytest.fixture(params=[over_http, over_grpc], ids=["http", "grpc"])
def ask(request: pytest.FixtureRequest, api: Api) -> Iterator[Ask]:
    yield from request.param(api)


def sync(api: Api, **headers: str) -> Any:
    return api.client().post("/v1/videos/sync", json=SMALL, headers=headers)


def stored(api: Api) -> list[str]:
    """The status of every video that there is."""
    return [video["status"] for video in api.client().get("/v1/videos").json()["data"]]


def away(*_: object) -> Any:
    raise UnavailableError("the job database cannot be reached")


def store_away(*_: object) -> Any:
    raise StoreUnavailableError("the artifact store cannot be reached")


def ending(api: Api, monkeypatch: pytest.MonkeyPatch, end: Callable[[Job], Any]) -> None:
    """The next job ends so before anybody looks at it."""
    look = api.storage.jobs.get_owned

    def ended(tenant: str, video_id: str) -> Any:
        monkeypatch.setattr(api.storage.jobs, "get_owned", look)
        end(api.claim())
        return look(tenant, video_id)

    monkeypatch.setattr(api.storage.jobs, "get_owned", ended)


def test_who_finds_no_place_to_wait_in_leaves_no_video_behind(ask: Ask, api: Api, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(service, "MAX_STREAMS", 0)
    assert (ask(), stored(api)) == ((429, "rate_limited"), [])


def test_a_place_is_free_again_however_the_answer_ended(ask: Ask, api: Api, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(service, "MAX_STREAMS", 1)
    monkeypatch.setattr(api.storage.jobs, "get_owned", away)
    assert [ask(), ask()] == [(503, "unavailable")] * 2


def test_a_video_whose_answer_fails_is_cancelled(ask: Ask, api: Api, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(api.storage.jobs, "get_owned", away)
    assert ask() == (503, "unavailable")
    assert stored(api) == ["cancelled"] and api.cancelled == [], "no dispatcher had it, so none is waited for"


def test_a_video_that_cannot_be_cancelled_either_is_told_as_there(ask: Ask, api: Api, monkeypatch: pytest.MonkeyPatch) -> None:
    for call in ("get_owned", "cancel"):
        monkeypatch.setattr(api.storage.jobs, call, away)
    assert (ask(), stored(api)) == ((409, "unwatched"), ["queued"])


def test_a_finished_video_that_cannot_be_read_is_told_as_there(ask: Ask, api: Api, monkeypatch: pytest.MonkeyPatch) -> None:
    ending(api, monkeypatch, api.finish)
    monkeypatch.setattr(api.storage.artifacts, "stat", store_away)
    assert (ask(), stored(api)) == ((409, "unwatched"), ["completed"])


def test_what_is_there_all_the_same_is_named_and_not_to_be_asked_for_again(api: Api, monkeypatch: pytest.MonkeyPatch) -> None:
    for call in ("get_owned", "cancel"):
        monkeypatch.setattr(api.storage.jobs, call, away)
    answer = sync(api)
    (video,) = api.client().get("/v1/videos").json()["data"]
    assert answer.headers["x-should-retry"] == "false" and video["id"] in answer.json()["error"]["message"]


def test_with_a_key_the_same_video_is_found_again_after_a_failure(api: Api, monkeypatch: pytest.MonkeyPatch) -> None:
    with monkeypatch.context() as patch:
        patch.setattr(api.storage.jobs, "get_owned", away)
        failed = sync(api, **{"idempotency-key": "once"})
    assert (failed.status_code, "x-should-retry" in failed.headers, stored(api)) == (503, False, ["queued"])
    api.finish(api.claim(), {"video": ("video/mp4", b"the video")})
    again = sync(api, **{"idempotency-key": "once"})
    assert (again.status_code, again.content, stored(api)) == (200, b"the video", ["completed"])


@pytest.mark.parametrize(("error", "status"), [(WORKER_LOST, 503), (INTERNAL, 500)], ids=["worker_lost", "internal"])
def test_a_video_that_failed_is_not_to_be_asked_for_again(
    error: dict[str, str], status: int, api: Api, monkeypatch: pytest.MonkeyPatch
) -> None:
    ending(api, monkeypatch, lambda job: api.storage.jobs.fail(Claim.of(job), error, []))
    answer = sync(api)
    assert (answer.status_code, answer.json()["error"]["code"], stored(api)) == (status, error["code"], ["failed"])
    assert answer.headers["x-should-retry"] == "false" and "retry-after" not in answer.headers


def test_a_queue_that_cannot_be_counted_ends_no_waiting(api: Api, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(api.storage.jobs, "queue_order", away)
    looks = iter([lambda: None, lambda: api.finish(api.claim(), {"video": ("video/mp4", b"the video")})])
    changed = api.storage.jobs.changed

    def looking(versions: Any) -> Any:
        next(looks, lambda: None)()
        return changed(versions)

    monkeypatch.setattr(api.storage.jobs, "changed", looking)
    assert sync(api).content == b"the video"


def store_hangs(*_: object) -> None:
    time.sleep(1)


@pytest.mark.parametrize("get", [store_away, store_hangs])
def test_an_image_that_cannot_be_fetched_ends_no_stream(get: Callable[..., Any], api: Api, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(service, "PREVIEW_SECONDS", 0.05)
    video_id = api.client().post("/v1/videos", json=SMALL).json()["id"]
    job = api.claim()
    monkeypatch.setattr(api.storage.artifacts, "get", get)

    async def watch() -> list[str]:
        caller: Caller = await api.service.authenticate(None, scope="read")
        seen: list[str] = []
        async with aclosing(api.service.watch(video_id, caller=caller)) as events:
            async for event in events:
                seen.append(event.data["status"])
                if len(seen) == 1:
                    api.storage.jobs.report(Claim.of(job), progress={**STEP, "preview": 1})
                if len(seen) == 2:
                    api.finish(job)
        return seen

    assert asyncio.run(asyncio.wait_for(watch(), 20)) == ["in_progress", "in_progress", "completed"]


def client_in_this_loop(api):
    """Cancelling one of its requests cancels the route, as Serve does when a client disconnects."""
    return httpx2.AsyncClient(transport=httpx2.ASGITransport(api.app), base_url="http://127.0.0.1")


@pytest.mark.parametrize("key", ["once", None])
@pytest.mark.parametrize(
    ("path", "body"),
    [("/v1/videos/sync", SMALL), ("/v1/images/generations", {"prompt": "a red ball", "n": 2})],
    ids=["sync", "images"],
)
def test_a_disconnect_cancels_a_video_unless_a_key_finds_it_again(api, path, body, key):
    count = body.get("n", 1)
    headers = {"idempotency-key": key} if key else {}

    async def leave():
        async with client_in_this_loop(api) as client:
            asking = asyncio.create_task(client.post(path, json=body, headers=headers))
            await asyncio.to_thread(eventually, lambda: api.woken == count)
            asking.cancel()
            await asyncio.wait([asking])

    asyncio.run(leave())
    assert stored(api) == ["queued" if key else "cancelled"] * count
    if key:
        for _ in range(count):
            api.finish(api.claim())
        assert api.client().post(path, json=body, headers=headers).status_code == 200
        assert stored(api) == ["completed"] * count


def test_a_call_over_grpc_that_is_repeated_with_its_key_gets_its_video(api, monkeypatch):
    monkeypatch.setattr(service, "MAX_STREAMS", 1)
    with serving_grpc(api) as target, GrpcClient(target) as client:
        events = client.generate(BALL, idempotency_key="once")
        next(events)
        events.close()
        # The only stream is free once the server has seen the disconnect.
        eventually(lambda: api.client().get("/v1/videos/none?wait=1").status_code == 404)
        api.finish(api.claim(), {"video": ("video/mp4", b"the video")})
        again = list(client.generate(BALL, idempotency_key="once"))
    assert (again[-1].chunk.data, stored(api)) == (b"the video", ["completed"])


@pytest.mark.parametrize("path", ["/v1/videos", "/v1/files"])
def test_a_body_that_stops_arriving_is_given_up(api, path, monkeypatch):
    monkeypatch.setattr(bodies, "IDLE_TIMEOUT_SECONDS", 0.01)

    async def stall():
        yield b"--x\r\n"
        await asyncio.Event().wait()

    async def send():
        async with client_in_this_loop(api) as client:
            return await client.post(path, content=stall(), headers={"content-type": "multipart/form-data; boundary=x"})

    answer = asyncio.run(send())
    assert (answer.status_code, answer.json()["error"]["code"]) == (408, "request_timeout")
