"""`create_many` and `follow`: one suite for HTTP and gRPC, blocking and async"""

import asyncio
import itertools
import threading
import time
from collections.abc import AsyncIterator, Callable, Iterator
from contextlib import ExitStack, aclosing, closing
from pathlib import Path
from typing import Any

import pytest

from aiprod_client import AiprodClientError, AsyncClient, NoAnswerError, Retries, VideoSettings, http_exchanges, many, media, payloads
from aiprod_client.grpc_client import CREATES_IN_FLIGHT, AsyncGrpcClient, GrpcClient
from aiprod_components.media.readers import image_decoder, video_probe
from deployments.service import follower as following
from deployments.service.parsing import body
from testbed.servers.api import Api, make_api
from tests.support.client.either import Awaited, connect_async, connect_sync
from tests.support.deployments.api.asking import NOBODY, eventually
from tests.support.deployments.api.grpc.serving import serving_grpc
from tests.support.deployments.jobs.samples import delete
from tests.support.nobody import PLACE
from tests.support.served import ERROR, Server, working

ONCE = Retries(most=0)
CLIENTS: dict[str, Callable[..., Any]] = {
    "http": lambda place, **key: connect_sync(f"http://{place}", retries=ONCE, **key),
    "grpc": GrpcClient,
    "async http": lambda place, **key: connect_async(f"http://{place}", retries=ONCE, **key),
    "async grpc": lambda place, **key: Awaited(place, kind=AsyncGrpcClient, **key),
}
KINDS = [pytest.param(kind, marks=[pytest.mark.slow] if kind.startswith("async") else []) for kind in CLIENTS]


class Site:
    """An API that is served for one kind of client, and can be stopped and started on its port."""

    def __init__(self, kind: str, folder: Path, stack: ExitStack) -> None:
        self.kind, self._folder, self._stack, self.port = kind, folder, stack, 0
        self._serving = stack.enter_context(ExitStack())

    def open(self, *, works: bool = True, **settings: Any) -> Api:
        self.api = make_api(self._folder, **settings)
        if works:
            self._stack.enter_context(working(self.api))
        self.start()
        return self.api

    def start(self) -> None:
        if "grpc" in self.kind:
            self.port = int(self._serving.enter_context(serving_grpc(self.api, port=self.port)).rpartition(":")[2])
        else:
            server = Server(self.api, port=self.port)
            server.start()
            self.port = server.port
            self._serving.callback(server.stop)

    def stop(self) -> None:
        self._serving.close()

    def client(self, key: str = "") -> Any:
        return self._stack.enter_context(CLIENTS[self.kind](f"127.0.0.1:{self.port}", api_key=key))

    def prompts(self) -> list[str]:
        """Those of the stored jobs, oldest first."""
        return [job.shown["prompt"] for job in self.api.storage.jobs.list("local", None, 10_000, "asc")[0]]


@pytest.fixture(autouse=True)
def brisk(monkeypatch: pytest.MonkeyPatch) -> None:
    for module, name in ((http_exchanges, "MAX_RETRY_AFTER_SECONDS"), (many, "RECONNECT_SECONDS"), (http_exchanges, "BUSY_SECONDS")):
        monkeypatch.setattr(module, name, 0.02)


@pytest.fixture(params=KINDS)
def site(request: pytest.FixtureRequest, tmp_path: Path) -> Iterator[Site]:
    with ExitStack() as stack:
        yield Site(request.param, tmp_path, stack)


def balls(number: int) -> list[str]:
    return [f"ball {index}" for index in range(number)]


def by_index(results: Any) -> list[Any]:
    return sorted(results, key=lambda result: result.index)


def test_each_request_has_one_result_and_a_bad_one_fails_alone(site: Site, tmp_path: Path) -> None:
    site.open()
    client = site.client()
    requests = [
        "a ball",
        ("a ball", VideoSettings(size="huge")),
        ("a ball", VideoSettings(image=tmp_path / "absent.png")),
        "fail, please",
        ("a ball", VideoSettings(model="nobody's")),
        {"prompt": "a ball"},
        ("a ball", VideoSettings(seed="seven")),  # type: ignore[arg-type]
        ("a ball", VideoSettings(image=bytes(body.MAX_BYTES + 1))),
        ("a star", VideoSettings(seed=7)),
    ]
    created = list(client.create_many(requests))
    results = by_index(client.follow(created))
    assert [(result.index, result.error and result.error.code) for result in results] == [
        (0, None),
        (1, "invalid_request"),
        (2, "invalid_request"),
        (3, ERROR["code"]),
        (4, "model_not_found"),
        (5, "invalid_request"),
        (6, "invalid_request"),
        (7, "invalid_request"),
        (8, None),
    ]
    assert (results[1].error.param, results[1].error.status, results[1].video) == ("size", 400, None)
    assert (results[3].video.prompt, results[8].video.seed, results[8].video.progress) == ("fail, please", 7, 100)
    assert site.prompts() == ["a ball", "fail, please", "a star"]


def test_a_setting_of_a_type_that_cannot_be_sent_fails_alone(site: Site) -> None:
    site.open(works=False)
    requests = [("a ball", VideoSettings(seed={7})), ("a ball", VideoSettings(tracks=[7])), "a star"]  # type: ignore[arg-type]
    results = by_index(site.client().create_many(requests))
    assert [result.error and result.error.code for result in results] == ["invalid_request", "invalid_request", None]


def test_the_limits_of_the_client_are_the_server_s() -> None:
    assert (payloads.MAX_JSON_BYTES, many.MAX_IN_FLIGHT) == (body.MAX_BYTES, following.MAX_IN_FLIGHT)
    assert payloads.MAX_FORM_BYTES == body.MAX_MULTIPART_BYTES
    assert (media.MAX_IMAGE_BYTES, media.MAX_FILE_BYTES) == (image_decoder.MAX_BYTES, video_probe.MAX_BYTES)


def test_a_full_queue_holds_up_the_sender_of_an_endless_iterable(site: Site) -> None:
    api, read = site.open(works=False, queue={"max_queued": 2}), itertools.count()
    with closing(site.client().create_many(f"ball {index}" for index in read)) as results:
        assert [next(results).error, next(results).error] == [None, None]
        room = threading.Timer(0.3, api.claim)
        room.start()
        third = next(results)
        room.join()
        assert (third.index, third.error, site.prompts()) == (2, None, balls(3))
        assert next(read) <= 3 + CREATES_IN_FLIGHT


@pytest.mark.slow
def test_the_rate_limit_slows_the_sender_and_fails_nothing(site: Site) -> None:
    site.open(rate="4/second")
    client, began = site.client(), time.monotonic()
    created = list(client.create_many(balls(9)))
    assert time.monotonic() - began >= 2
    assert [result.error for result in client.follow(created, in_flight=1)] == [None] * 9


@pytest.mark.slow
def test_a_quota_fails_the_requests_beyond_it(site: Site) -> None:
    site.open(works=False, queue={"max_cost_per_day": 1e-9})
    assert [result.error.code for result in site.client().create_many(balls(2))] == ["quota_exceeded"] * 2


def test_videos_come_as_they_end_and_only_so_many_are_followed(site: Site) -> None:
    api = site.open(works=False)
    client = site.client()
    ids = [result.video.id for result in client.create_many(balls(4))]
    jobs, unread = [api.claim() for _ in ids], iter([*ids, ids[3], NOBODY, "../models"])
    results = client.follow(unread, in_flight=2)
    api.finish(jobs[2])
    api.finish(jobs[1])
    assert [next(results).index, next(results).index] == [1, 2]
    assert unread.__length_hint__() == 4  # type: ignore[attr-defined]
    with api.storage.database.write():  # so that its cancellation is not seen first
        delete(api.storage.jobs, "local", ids[0])
    api.storage.jobs.cancel("local", ids[3])
    rest = [(result.index, result.error.code) for result in by_index(results)]
    assert rest == [(0, "not_found"), (3, "cancelled"), (4, "cancelled"), (5, "not_found"), (6, "invalid_request")]


def test_a_tenant_follows_its_own_videos_alone_and_a_revoked_key_ends_the_call(site: Site) -> None:
    api = site.open(keys=True)
    secret, key = api.storage.keys.create("ada", "test", ("read", "write"), None)
    ada, eve = site.client(secret), site.client(api.key("eve"))
    [made] = ada.follow(list(ada.create_many(balls(1), idempotency_key="same")))
    [seen], [own] = eve.follow([made.video.id]), eve.create_many(balls(1), idempotency_key="same")
    assert (made.error, seen.video, seen.error.code) == (None, None, "not_found") and own.video.id != made.video.id
    results = ada.create_many(itertools.repeat("a ball"))
    next(results)
    api.storage.keys.revoke(key.id)
    with pytest.raises(AiprodClientError, match="revoked"):
        list(results)


def test_a_second_run_with_the_same_key_creates_only_what_is_missing(site: Site) -> None:
    site.open(works=False)
    client = site.client()
    first = [result.video.id for result in client.create_many(balls(2), idempotency_key="run")]
    second = [result.video.id for result in client.create_many(balls(3), idempotency_key="run")]
    assert second[:2] == first and site.prompts() == balls(3)
    assert [result.error.code for result in client.create_many(["a star"], idempotency_key="run")] == ["idempotency_mismatch"]


@pytest.mark.slow
@pytest.mark.parametrize("site", ["http", "grpc"], indirect=True)
def test_a_server_that_restarts_loses_no_video_and_makes_none_twice(site: Site, caplog: pytest.LogCaptureFixture) -> None:
    site.open()
    creator, follower, results = site.client(), site.client(), []
    back = threading.Timer(0.5, site.start)
    for result in follower.follow(creator.create_many(balls(40)), in_flight=5):
        results.append(result)
        if len(results) == 3:
            site.stop()
            back.start()
    back.join()
    assert [(result.index, result.video.prompt, result.error) for result in by_index(results)] == [
        (i, f"ball {i}", None) for i in range(40)
    ]
    assert site.prompts() == balls(40) and "waiting 300 s" in caplog.text


@pytest.mark.slow
@pytest.mark.parametrize("site", ["http"], indirect=True)
def test_a_server_that_restarts_before_the_first_video_has_ended_is_waited_for(site: Site, monkeypatch: pytest.MonkeyPatch) -> None:
    def restart() -> None:
        eventually(lambda: looks)
        time.sleep(0.1)
        site.stop()
        api.finish(api.claim())
        site.start()

    api, client, looks = site.open(works=False), site.client(), []
    ended_among = api.storage.jobs.ended_among
    monkeypatch.setattr(api.storage.jobs, "ended_among", lambda *asked: looks.append(asked) or ended_among(*asked))
    created = list(client.create_many(balls(1)))
    restarting = threading.Thread(target=restart)
    restarting.start()
    try:
        assert [result.error for result in client.follow(created)] == [None]
    finally:
        restarting.join()


@pytest.mark.slow
def test_a_server_that_does_not_return_is_given_up(site: Site) -> None:
    site.open(works=False)
    results = site.client().create_many(itertools.repeat("a ball"), patience=0.1)
    next(results)
    site.stop()
    with pytest.raises(AiprodClientError):
        list(results)


@pytest.mark.parametrize("kind", CLIENTS)
def test_a_server_that_was_never_there_is_not_waited_for_and_wrong_arguments_are_named(kind: str) -> None:
    with CLIENTS[kind](PLACE) as client:
        with pytest.raises(NoAnswerError):
            list(client.create_many(["a ball"]))
        assert list(client.follow([])) == []
        with pytest.raises(TypeError, match="put it into a list"):
            list(client.create_many("a ball"))
        with pytest.raises(ValueError, match=r"in_flight.*1 to 1000, got 1001"):
            list(client.follow([NOBODY], in_flight=1001))
        with pytest.raises(ValueError, match="idempotency_key must be"):
            list(client.create_many(["a ball"], idempotency_key="schlüssel"))


@pytest.mark.slow
def test_an_error_of_the_iterable_is_raised_after_the_results_of_what_it_gave(site: Site) -> None:
    def requests() -> Iterator[str]:
        yield from balls(3)
        raise KeyError("prompt")

    site.open(works=False)
    indexes: list[int] = []
    with pytest.raises(KeyError, match="prompt"):
        indexes.extend(result.index for result in site.client().create_many(requests()))
    assert indexes == [0, 1, 2]


@pytest.mark.parametrize("site", ["async http", "async grpc"], indirect=True)
def test_asyncio_reads_async_iterables_and_a_cancelled_task_ends_its_stream(site: Site) -> None:
    async def requests() -> AsyncIterator[str]:
        for prompt in [*balls(2), "wait for me"]:
            yield prompt

    async def run() -> list[int]:
        place = f"127.0.0.1:{site.port}"
        client: Any = AsyncGrpcClient(place) if "grpc" in site.kind else AsyncClient(f"http://{place}")
        async with client, aclosing(client.follow(client.create_many(requests()))) as results:
            indexes = [(await anext(results)).index, (await anext(results)).index]
            with pytest.raises(TimeoutError):
                await asyncio.wait_for(anext(results), 0.1)
            return indexes

    site.open()
    assert asyncio.run(run()) == [0, 1]
    eventually(lambda: "aiprod-stream" not in {thread.name for thread in threading.enumerate()})


@pytest.mark.slow
def test_more_videos_than_a_stream_may_have_in_flight_pass_through_it(site: Site) -> None:
    site.open(works=False)
    client = site.client()
    ids = (f"video_{number:032x}" for number in range(5000))
    assert sorted(result.index for result in client.follow(ids, in_flight=1000)) == list(range(5000))
