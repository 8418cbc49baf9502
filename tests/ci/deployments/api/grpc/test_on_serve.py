"""the gRPC face on Ray Serve itself: its proxy in front of the running server, with HTTP beside it"""

import json
from collections.abc import Iterator
from typing import Any

import grpc
import httpx2
import pytest
from google.protobuf.descriptor_pool import DescriptorPool
from grpc_health.v1.health_pb2 import HealthCheckRequest, HealthCheckResponse
from grpc_health.v1.health_pb2_grpc import HealthStub
from grpc_reflection.v1alpha.proto_reflection_descriptor_database import ProtoReflectionDescriptorDatabase

from aiprod_client.grpc_client import GrpcClient, ask_for
from aiprod_client.settings import VideoSettings
from aiprod_client.video_pb2 import GetVideoRequest, Video, WatchVideoRequest
from aiprod_client.video_pb2_grpc import VideoServiceStub
from deployments.api.grpc.serve_methods import RPCS
from tests.support.deployments.api.asking import eventually
from tests.support.deployments.api.grpc.fuzzing import call
from tests.support.graph import TIMEOUT, Graph

BALL = ask_for("a red ball", VideoSettings(size="64x64", num_frames=5, num_inference_steps=2))
SLOW = ask_for("a red ball", VideoSettings(size="256x256", pipeline="ti2vid_one_stage", num_inference_steps=100))

pytestmark = pytest.mark.timeout(2 * TIMEOUT)


@pytest.fixture(scope="module")
def http(graph: Graph) -> Iterator[httpx2.Client]:
    with graph.client() as client:
        yield client


@pytest.fixture(scope="module")
def target(graph: Graph) -> str:
    return f"127.0.0.1:{graph.grpc_port}"


@pytest.fixture(scope="module")
def client(target: str) -> Iterator[GrpcClient]:
    with GrpcClient(target) as client:
        yield client


def test_a_video_is_made_and_its_file_is_http_s(client: GrpcClient, http: httpx2.Client) -> None:
    events = list(client.generate(BALL, idempotency_key="key"))
    video_id = events[0].video.id
    assert b"".join(event.chunk.data for event in events) == http.get(f"/v1/videos/{video_id}/content").content
    assert client.create(BALL, idempotency_key="key").id == video_id
    assert client.health().applications["api"] == "RUNNING"


@pytest.mark.parametrize(("rpc", "request_"), [("GetVideo", GetVideoRequest(id="x")), ("WatchVideo", WatchVideoRequest(id="x"))])
def test_an_error_is_a_status_and_a_document(target: str, rpc: str, request_: Any) -> None:
    with grpc.insecure_channel(target) as channel:
        answer = call(channel, rpc, request_, metadata=[("request_id", "mine")])
    document = json.loads(answer.details)
    assert (answer.code, document["error"]["code"], document["request_id"]) == ("NOT_FOUND", "not_found", "mine")
    assert [each.TypeName() for each in answer.status.details] == ["google.rpc.ErrorInfo", "google.rpc.RequestInfo"]


def test_who_stops_generating_cancels_the_video(client: GrpcClient) -> None:
    events: Any = client.generate(SLOW)
    video_id = next(events).video.id
    assert client.get(video_id).status != Video.CANCELLED
    events.close()
    eventually(lambda: client.get(video_id).status == Video.CANCELLED)


def test_who_leaves_without_reading_cancels_the_video(target, http):
    """With so small a window, the proxy is still writing the first event."""
    options = [("grpc.http2.bdp_probe", 0), ("grpc.http2.lookahead_bytes", 16)]
    request = ask_for("an unread ball", VideoSettings(size="256x256", pipeline="ti2vid_one_stage", num_inference_steps=100))

    def statuses():
        return [video["status"] for video in http.get("/v1/videos?limit=1").json()["data"] if video["prompt"] == request.prompt]

    with grpc.insecure_channel(target, options) as channel:
        unread = VideoServiceStub(channel).GenerateVideo(request, metadata=[("application", "api")])
        eventually(lambda: statuses() == ["in_progress"])
        unread.cancel()
    eventually(lambda: statuses() != ["in_progress"])
    assert statuses() == ["cancelled"]


def test_a_standard_probe_needs_no_metadata(target):
    with grpc.insecure_channel(target) as channel:
        stub = HealthStub(channel)
        assert stub.Check(HealthCheckRequest(), timeout=TIMEOUT).status == HealthCheckResponse.SERVING
        assert next(stub.Watch(HealthCheckRequest(), timeout=TIMEOUT)).status == HealthCheckResponse.SERVING


def test_reflection_shows_the_service(target: str) -> None:
    with grpc.insecure_channel(target) as channel:
        database = ProtoReflectionDescriptorDatabase(channel)
        assert "aiprod.v1.VideoService" in database.get_services()
        service = DescriptorPool(database).FindServiceByName("aiprod.v1.VideoService")
        assert [method.name for method in service.methods] == [rpc.name for rpc in RPCS]


def test_a_file_comes_in_pieces(client: GrpcClient) -> None:
    content = bytes(range(256)) * 10_000
    file = client.upload_media(content)
    assert client.download_file(file.id) == content
    client.delete_file(file.id)
