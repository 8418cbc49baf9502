"""CreateVideos and FollowVideos as clients in other languages see them, and `POST /v1/videos/wait`."""

import json
import select
import socket
import threading
from collections.abc import Iterator
from contextlib import ExitStack
from pathlib import Path
from typing import Any

import grpc
import pytest

from aiprod_client import NoAnswerError
from aiprod_client.grpc_client import CHANNEL_OPTIONS, GrpcClient, ask_for
from aiprod_client.video_pb2 import CreateVideosRequest, FollowVideosRequest
from aiprod_client.video_pb2_grpc import VideoServiceStub
from deployments.api.grpc import streams as grpc_streams
from deployments.service import follower
from deployments.service.auth import Caller
from deployments.service.videos import MAX_STREAMS
from testbed.servers.api import Api, make_api
from tests.support.deployments.api.asking import NOBODY, eventually, made
from tests.support.deployments.api.databases import add_empty_database
from tests.support.deployments.api.grpc.fuzzing import Answer, call
from tests.support.deployments.api.grpc.serving import serving_grpc

BALL = CreateVideosRequest(request=ask_for("a red ball"))
LOCAL = Caller("local", frozenset())


@pytest.fixture
def channel(target: str) -> Iterator[grpc.Channel]:
    with grpc.insecure_channel(target) as channel:
        yield channel


def refusal(answer: Answer) -> tuple[str, str | None]:
    return answer.code, json.loads(answer.details)["error"]["param"]


def test_a_client_that_does_not_read_is_refused_beyond_the_window(channel: grpc.Channel, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(grpc_streams, "MAX_IN_FLIGHT", 3)
    answer = call(channel, "CreateVideos", [CreateVideosRequest()] * 10)
    assert (len(answer.messages), refusal(answer)) == (3, ("INVALID_ARGUMENT", "results_read"))
    answer = call(channel, "FollowVideos", [FollowVideosRequest(ids=[f"{number}a", f"{number}b"]) for number in range(10)])
    assert (len(answer.messages), refusal(answer)) == (1, ("INVALID_ARGUMENT", "results_read"))
    answer = call(channel, "CreateVideos", [CreateVideosRequest(results_read=number) for number in range(10)])
    assert (answer.code, [each.index for each in answer.messages]) == ("OK", list(range(10)))
    assert refusal(call(channel, "CreateVideos", CreateVideosRequest(results_read=1))) == ("INVALID_ARGUMENT", "results_read")


def test_a_key_that_postgresql_cannot_store_is_refused(channel: grpc.Channel) -> None:
    [answer] = call(channel, "CreateVideos", CreateVideosRequest(request=BALL.request, idempotency_key="a\0b")).messages
    assert (answer.refused.status, answer.refused.param) == (400, "idempotency-key")


@pytest.mark.parametrize("ids", [[], [NOBODY] * 1001, ["x" * 129]], ids=["none", "many", "long"])
def test_ids_beyond_the_limits_are_refused(api: Api, channel: grpc.Channel, ids: list[str]) -> None:
    assert refusal(call(channel, "FollowVideos", FollowVideosRequest(ids=ids))) == ("INVALID_ARGUMENT", "ids")
    answer = api.client().post("/v1/videos/wait", json={"ids": ids})
    assert (answer.status_code, answer.json()["error"]["param"]) == (400, "ids")


@pytest.mark.parametrize(
    ("body", "param"), [({}, "ids"), ({"ids": NOBODY}, "ids"), ({"ids": [1]}, "ids"), ({"ids": ["a"], "wait": 1}, "wait")]
)
def test_a_body_of_anything_but_ids_is_refused(api: Api, body: dict[str, Any], param: str) -> None:
    answer = api.client().post("/v1/videos/wait", json=body)
    assert (answer.status_code, answer.json()["error"]["param"]) == (400, param)


def test_an_unforeseen_error_fails_one_request_and_tells_nothing(channel: grpc.Channel, fail_with: Any) -> None:
    fail_with(ValueError("/secret/path"))
    answer = call(channel, "CreateVideos", [BALL, BALL])
    assert (answer.code, [each.refused.code for each in answer.messages]) == ("OK", ["internal"] * 2) and "secret" not in str(answer)


def test_an_answer_has_a_limited_number_of_videos_and_a_wait_has_an_end(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(follower, "MAX_VIDEOS_PER_RESPONSE", 2)
    add_empty_database(tmp_path)
    api = make_api(tmp_path)
    ids = [made(api)["id"] for _ in range(3)]
    assert api.client().post("/v1/videos/wait?wait=0.05", json={"ids": ids}).json() == {"ended": [], "missing": []}
    for each in reversed(ids):
        api.storage.jobs.cancel("local", each)
    with serving_grpc(api) as target, grpc.insecure_channel(target) as channel:
        answer = call(channel, "FollowVideos", FollowVideosRequest(ids=ids))
    assert [len(each.ended) for each in answer.messages] == [2, 1]
    assert {video.id for each in answer.messages for video in each.ended} == set(ids)


def test_a_request_that_waits_says_so_once_and_each_stream_takes_one_of_the_tenant_s_places(tmp_path: Path) -> None:
    add_empty_database(tmp_path)
    api = make_api(tmp_path, queue={"max_queued": 1})
    with serving_grpc(api) as target, grpc.insecure_channel(target) as channel, ExitStack() as others:
        for _ in range(MAX_STREAMS - 1):
            others.enter_context(api.service.reserve_stream(LOCAL))
        answers = VideoServiceStub(channel).CreateVideos(iter([BALL] * 3))
        assert next(answers).HasField("created") and next(answers).waiting.code == "queue_full"
        assert {call(channel, rpc).code for rpc in ("CreateVideos", "FollowVideos")} == {"RESOURCE_EXHAUSTED"}
        assert api.client().post("/v1/videos/wait", json={"ids": [NOBODY]}).status_code == 429
        api.claim()
        assert [(each.index, each.WhichOneof("outcome")) for each in (next(answers), next(answers))] == [(1, "created"), (2, "waiting")]
        answers.cancel()
        eventually(lambda: call(channel, "FollowVideos", FollowVideosRequest(ids=[NOBODY])).code == "OK")


@pytest.mark.slow
def test_a_connection_that_dies_unnoticed_is_found_out(target: str, monkeypatch: pytest.MonkeyPatch) -> None:
    def relay() -> None:
        near = stack.enter_context(door.accept()[0])
        far = stack.enter_context(socket.create_connection(("127.0.0.1", int(target.rpartition(":")[2]))))
        while not is_dead.is_set():
            for ready in select.select([near, far], [], [], 0.02)[0]:
                (far if ready is near else near).sendall(ready.recv(65536))

    for name in ("keepalive_time_ms", "keepalive_timeout_ms", "http2.ping_timeout_ms"):
        monkeypatch.setitem(CHANNEL_OPTIONS, f"grpc.{name}", 2000)
    is_dead, relaying = threading.Event(), threading.Thread(target=relay)
    with ExitStack() as stack, socket.create_server(("127.0.0.1", 0)) as door, GrpcClient(f"127.0.0.1:{door.getsockname()[1]}") as client:
        relaying.start()
        results = client.follow([NOBODY, NOBODY], in_flight=1, patience=0)
        next(results)
        is_dead.set()
        relaying.join()
        with pytest.raises(NoAnswerError):
            next(results)


def test_a_message_that_the_caller_reuses_is_sent_as_it_was(client: GrpcClient) -> None:
    def seeds() -> Iterator[Any]:
        request = ask_for("a red ball")
        for request.seed in range(3):
            yield request

    assert [result.video and result.video.seed for result in client.create_many(seeds())] == [0, 1, 2]
