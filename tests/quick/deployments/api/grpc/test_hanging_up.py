"""Clients that disconnect: which videos are cancelled, and which go on."""

import asyncio
import time
from types import SimpleNamespace
from typing import Any

import grpc
import pytest
from ray.exceptions import TaskCancelledError

from aiprod_client.errors import AiprodClientError
from aiprod_client.grpc_client import GrpcClient, ask_for
from aiprod_client.video_pb2 import Video
from aiprod_client.video_pb2_grpc import VideoServiceStub
from deployments.api.grpc.servicer import GrpcService
from testbed.servers.api import Api
from tests.support.deployments.api.asking import eventually
from tests.support.deployments.api.grpc.serving import Ingress, health

BALL, SLOW = ask_for("a red ball"), ask_for("wait for a red ball")


def newest(client: GrpcClient) -> Any:
    return next(iter(client.videos(page=1)), None)


def status_of(client: GrpcClient, video_id: str) -> Any:
    return client.get(video_id).status


def test_who_stops_watching_leaves_the_video_to_go_on(client: GrpcClient) -> None:
    video_id = client.create(SLOW).id
    events: Any = client.watch(video_id)
    while next(events).video.status != Video.IN_PROGRESS:
        pass
    events.close()
    time.sleep(0.2)
    assert status_of(client, video_id) == Video.IN_PROGRESS
    client.cancel(video_id)


def test_a_stream_that_ray_cancels_while_it_is_read_is_no_error(api, caplog):
    async def requests():
        raise TaskCancelledError
        yield

    async def follow():
        ingress = Ingress(GrpcService(api.service, health=health, local_only=False))
        context = SimpleNamespace(invocation_metadata=list, peer=lambda: "ipv4:127.0.0.1:1")
        return [answer async for answer in ingress.FollowVideos(requests(), grpc_context=context)]

    with pytest.raises(asyncio.CancelledError):
        asyncio.run(follow())
    assert "FollowVideos failed" not in caplog.text


def test_who_stops_generating_cancels_the_video(client: GrpcClient) -> None:
    events: Any = client.generate(SLOW)
    video_id = next(events).video.id
    assert status_of(client, video_id) != Video.CANCELLED
    events.close()
    eventually(lambda: status_of(client, video_id) == Video.CANCELLED)


def test_who_hangs_up_before_the_video_has_an_id_cancels_it_all_the_same(
    client: GrpcClient, target: str, api: Api, monkeypatch: pytest.MonkeyPatch
) -> None:
    before, create, created = newest(client), api.service.create, []

    async def create_slowly(*args: Any, **options: Any) -> Any:
        created.append("asked")
        await asyncio.sleep(0.3)
        return await create(*args, **options)

    monkeypatch.setattr(api.service, "create", create_slowly)
    with grpc.insecure_channel(target) as channel:
        stub: Any = VideoServiceStub(channel)
        call = stub.GenerateVideo(SLOW, metadata=[("application", "api")])
        eventually(lambda: created == ["asked"])
        call.cancel()
    eventually(lambda: newest(client) != before and newest(client).status == Video.CANCELLED)


def test_a_deadline_is_as_good_as_hanging_up(client: GrpcClient, target: str) -> None:
    with grpc.insecure_channel(target) as channel:
        stub: Any = VideoServiceStub(channel)
        events = stub.GenerateVideo(SLOW, metadata=[("application", "api")], timeout=1)
        video_id = next(events).video.id
        with pytest.raises(grpc.RpcError, match="DEADLINE_EXCEEDED"):
            list(events)
    eventually(lambda: status_of(client, video_id) == Video.CANCELLED)


def test_the_video_of_an_earlier_call_is_not_cancelled(client: GrpcClient) -> None:
    video_id = client.create(SLOW, idempotency_key="key").id
    events: Any = client.generate(SLOW, idempotency_key="key")
    assert next(events).video.id == video_id
    events.close()
    time.sleep(0.2)
    assert status_of(client, video_id) != Video.CANCELLED
    client.cancel(video_id)


def test_a_video_that_was_refused_needs_no_cancelling(client: GrpcClient) -> None:
    before = newest(client)
    with pytest.raises(AiprodClientError, match="prompt is required"):
        list(client.generate(ask_for(" ")))
    assert newest(client) == before


def test_who_has_seen_the_video_finished_may_leave_without_the_file(client: GrpcClient) -> None:
    events: Any = client.generate(BALL)
    video_id = next(events).video.id
    while next(events).WhichOneof("event") != "chunk":
        pass
    events.close()
    time.sleep(0.1)
    assert status_of(client, video_id) == Video.COMPLETED
