"""Errors over gRPC: a status and a problem document, and nothing else."""

import json
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from typing import Any

import grpc
import pytest
from google.rpc.error_details_pb2 import BadRequest, ErrorInfo, RetryInfo
from ray.serve.exceptions import BackPressureError

from aiprod_client.errors import AiprodClientError
from aiprod_client.grpc_client import GrpcClient, ask_for
from aiprod_client.video_pb2 import CreateVideoRequest, Video
from aiprod_components.errors import AiprodError, BusyError, CheckpointError, InvalidRequestError, RateLimitedError
from deployments.api.grpc.errors import MAX_STATUS_MESSAGE_LENGTH
from deployments.api.grpc.serve_methods import RPCS
from deployments.api.grpc.servicer import is_local
from deployments.failures import Failure, failure_of, is_transient
from deployments.service.problems import status_of
from testbed.servers.api import Api, make_api
from tests.support.deployments.api.grpc.fixtures import FailWith
from tests.support.deployments.api.grpc.fuzzing import Answer, call
from tests.support.deployments.api.grpc.serving import serving_grpc
from tests.support.error_kinds import tree
from tests.support.nobody import PLACE
from tests.support.served import ERROR

AS_HTTP = {
    400: "INVALID_ARGUMENT",
    401: "UNAUTHENTICATED",
    403: "PERMISSION_DENIED",
    404: "NOT_FOUND",
    409: "FAILED_PRECONDITION",
    416: "OUT_OF_RANGE",
    422: "FAILED_PRECONDITION",
    429: "RESOURCE_EXHAUSTED",
    499: "CANCELLED",
    503: "UNAVAILABLE",
    507: "RESOURCE_EXHAUSTED",
}
WRITING = {
    *("CreateVideo", "CreateVideos", "GenerateVideo", "RemixVideo", "FinishVideo", "EditVideo", "ExtendVideo"),
    *("CancelVideo", "DeleteVideo"),
}
WRITING |= {"GenerateImages", "UploadMedia", "CreateFile", "DeleteFile", "CreateBatch", "CancelBatch"}
ALL_RPCS = [rpc.name for rpc in RPCS]


@pytest.mark.parametrize("rpc", ["GetVideo", "WatchVideo"])
def test_each_kind_of_error_has_its_status_and_tells_what_http_tells(fail_with: FailWith, target: str, rpc: str) -> None:
    for kind in tree(AiprodError):
        if (status := status_of(kind("x"))) == 500:
            continue  # it tells nothing
        fail_with(kind("the reason", field="seed"))
        answer = failed(target, rpc)
        document = json.loads(answer.details)
        assert (answer.code, document["status"], document["detail"]) == (AS_HTTP[status], status, "the reason"), kind
        assert (document["error"]["code"], document["error"]["param"], document["error"]["message"]) == (kind.code, "seed", "the reason")


def test_the_retry_hints_of_every_error_follow_the_table_of_failures(fail_with, client):
    for kind in [ValueError, *tree(AiprodError)]:
        error = kind("x")
        fail_with(error)
        with pytest.raises(AiprodClientError) as told:
            client.get("video_1")
        document = json.loads(told.value.__cause__.details())
        assert (told.value.retry_after is not None) == (is_transient(error) or isinstance(error, BusyError)), kind  # as each 429
        assert document["should_retry"] == (failure_of(error) in (Failure.OUTAGE, Failure.LOSS)), kind


def test_who_is_busy_says_when_to_come_again(fail_with: FailWith, target: str) -> None:
    for error, code, seconds in (
        (RateLimitedError("too often", retry_after=17), "rate_limited", 17),
        (BackPressureError(9, 8), "queue_full", 5),
    ):
        fail_with(error)
        answer = failed(target, "GetVideo")
        document = json.loads(answer.details)
        assert (answer.code, document["error"]["code"], document["retry_after"]) == ("RESOURCE_EXHAUSTED", code, seconds)


def test_a_call_with_one_answer_has_the_standard_details(fail_with, target):
    def details_of(error, *details):
        fail_with(error)
        answer = failed(target, "GetVideo")
        assert (answer.status.code, answer.status.message) == (grpc.StatusCode[answer.code].value[0], answer.details)
        assert all(packed.Unpack(detail) for packed, detail in zip(answer.status.details, details, strict=True))
        return details

    info, retry = details_of(RateLimitedError("too often", retry_after=17), ErrorInfo(), RetryInfo())
    assert (info.reason, info.metadata["should_retry"], retry.retry_delay.seconds) == ("RATE_LIMITED", "true", 17)
    info, bad = details_of(InvalidRequestError("too large", field="seed"), ErrorInfo(), BadRequest())
    assert (info.reason, info.metadata["should_retry"], bad.field_violations[0].field) == ("INVALID_REQUEST", "false", "seed")


class _NotToBePickledError(Exception):
    def __init__(self, path: str, number: int) -> None:
        super().__init__(f"{path} {number}")


UNFORESEEN = [ValueError("/secret/path"), CheckpointError("/secret/path"), _NotToBePickledError("/secret/path", 3)]


@pytest.mark.parametrize("rpc", ["GetVideo", "WatchVideo", "GenerateVideo"])
@pytest.mark.parametrize("error", UNFORESEEN, ids=repr)
def test_what_nobody_foresaw_is_told_to_the_log_alone(
    fail_with: FailWith, target: str, error: Exception, rpc: str, caplog: pytest.LogCaptureFixture
) -> None:
    fail_with(error)
    answer = failed(target, rpc, CreateVideoRequest(prompt="x") if rpc == "GenerateVideo" else None)
    told = json.loads(answer.details)["error"]
    assert "log" in told.pop("message")
    assert answer.code == "INTERNAL" and told == {"type": "server_error", "param": None, "code": "internal"}
    assert "secret" not in answer.details and "secret" in caplog.text and f"{rpc} failed" in caplog.text


@pytest.mark.parametrize("character", ["a", "%", "é", "😀", '"', "\n", "\0"])
def test_a_long_reason_is_cut_so_that_the_document_stays_one(fail_with: FailWith, target: str, character: str) -> None:
    fail_with(InvalidRequestError(character * 20_000, field=character * 5_000))
    answer = failed(target, "GetVideo")
    on_the_wire = len(answer.details) + 2 * answer.details.count("%")
    assert answer.code == "INVALID_ARGUMENT" and on_the_wire <= MAX_STATUS_MESSAGE_LENGTH and answer.details.isascii()
    assert json.loads(answer.details)["detail"].startswith(character * 20)


@pytest.fixture(scope="module")
def locked(tmp_path_factory: pytest.TempPathFactory) -> Iterator[tuple[Api, str]]:
    """An API that wants keys, and where it is."""
    api = make_api(tmp_path_factory.mktemp("locked"), keys=True, rate="100000/second")
    with serving_grpc(api) as target:
        yield api, target


def test_without_a_key_only_health_is_told_and_a_key_for_reading_changes_nothing(locked: tuple[Api, str]) -> None:
    api, target = locked
    reading, writing = api.key("tenant", "read"), api.key("tenant")
    for rpc in ALL_RPCS:
        without = {failed(target, rpc, key=key).code for key in (None, "ap_wrong")}
        assert without == {"OK" if rpc == "Health" else "UNAUTHENTICATED"}
        assert (failed(target, rpc, key=reading).code == "PERMISSION_DENIED") == (rpc in WRITING)
        assert failed(target, rpc, key=writing).code not in ("PERMISSION_DENIED", "UNAUTHENTICATED")


def test_a_tenant_sees_its_own_videos_alone(locked: tuple[Api, str]) -> None:
    api, target = locked
    with GrpcClient(target, api_key=api.key("ada")) as ada, GrpcClient(target, api_key=api.key("eve")) as eve:
        video_id = ada.create(ask_for("a red ball")).id
        assert ada.get(video_id).id == video_id
        with pytest.raises(AiprodClientError, match="there is no video"):
            eve.get(video_id)


PEERS = {
    "ipv4:127.0.0.1:5000": True,
    "ipv4:127.1.2.3:5000": True,
    "ipv6:%5B::1%5D:5000": True,
    "ipv6:[::1]:5000": True,
    "ipv6:%5B::ffff:127.0.0.1%5D:5000": True,
    "unix:/tmp/socket": True,
    "ipv4:10.0.0.7:5000": False,
    "ipv4:0.0.0.0:5000": False,
    "ipv6:%5B2001:db8::1%5D:5000": False,
    "ipv6:%5B::ffff:10.0.0.7%5D:5000": False,
    "ipv4:localhost.example.com:5000": False,
    "": False,
}


@pytest.mark.parametrize("peer", PEERS)
def test_a_client_is_local_when_its_address_is(peer: str) -> None:
    assert is_local(peer) == PEERS[peer]


@pytest.mark.parametrize("local_only", [True, False])
def test_without_keys_another_machine_is_not_answered(api: Api, monkeypatch: pytest.MonkeyPatch, local_only: bool) -> None:
    monkeypatch.setattr("ray.serve.grpc_util.RayServegRPCContext.peer", lambda _: "ipv4:10.0.0.7:5000")
    with serving_grpc(api, local_only=local_only) as target:
        codes = {rpc: failed(target, rpc).code for rpc in ALL_RPCS}
        assert {rpc for rpc, code in codes.items() if code == "UNAUTHENTICATED"} == (set(ALL_RPCS) - {"Health"} if local_only else set())


def test_a_generated_video_that_fails_ends_the_call_as_aborted(client: GrpcClient) -> None:
    with pytest.raises(AiprodClientError, match=r"failed \(worker_lost\).*three times") as told:
        list(client.generate(ask_for("fail, please")))
    assert told.value.code == "video_failed" and grpc_code(told.value) == grpc.StatusCode.ABORTED


def test_the_last_event_of_a_video_that_failed_says_why(client: GrpcClient) -> None:
    last = list(client.watch(client.create(ask_for("fail, please")).id))[-1].video
    assert last.status == Video.FAILED and {"code": last.error.code, "message": last.error.message} == ERROR


def test_a_generated_video_that_somebody_cancels_ends_the_call_as_cancelled(client: GrpcClient) -> None:
    events: Any = client.generate(ask_for("wait for me"))
    client.cancel(next(events).video.id)
    with pytest.raises(AiprodClientError, match="was cancelled") as told:
        list(events)
    assert grpc_code(told.value) == grpc.StatusCode.CANCELLED


def test_a_server_that_is_not_there_cannot_be_reached() -> None:
    with GrpcClient(PLACE) as client, pytest.raises(AiprodClientError, match="cannot be reached") as told:
        client.health()
    assert told.value.code == "unreachable" and told.value.status is None


def test_a_server_that_does_not_know_the_service_is_quoted() -> None:
    server = grpc.server(ThreadPoolExecutor(1))
    port = server.add_insecure_port("127.0.0.1:0")
    server.start()
    with GrpcClient(f"127.0.0.1:{port}") as client, pytest.raises(AiprodClientError, match="answered UNIMPLEMENTED: Method not") as told:
        client.health()
    server.stop(None)
    assert told.value.code == "unimplemented"


def grpc_code(error: AiprodClientError) -> grpc.StatusCode:
    cause: Any = error.__cause__
    return cause.code()


def failed(target: str, rpc: str, message: Any = None, *, key: str | None = None) -> Answer:
    metadata = [("authorization", f"Bearer {key}")] if key else []
    with grpc.insecure_channel(target) as channel:
        return call(channel, rpc, message, metadata=metadata)
