"""No stream falls silent while its job waits in the queue."""

from itertools import islice

import grpc
import pytest

from aiprod_client import video_pb2 as pb
from aiprod_client.video_pb2_grpc import VideoServiceStub
from testbed.servers.api import FILES, make_api
from tests.support.deployments.api.asking import eventually
from tests.support.deployments.api.databases import add_empty_database
from tests.support.deployments.api.grpc.serving import serving_grpc

BALL = pb.CreateVideoRequest(prompt="a ball")
SECONDS = 60  # after which a silent stream fails its test


@pytest.fixture
def api(tmp_path, monkeypatch):
    """An API without a worker, whose queue takes one job."""
    monkeypatch.setattr("deployments.api.heartbeats.HEARTBEAT_SECONDS", 0.02)
    add_empty_database(tmp_path)
    return make_api(tmp_path, queue={"max_queued": 1})


@pytest.fixture
def stub(api):
    with serving_grpc(api) as target, grpc.insecure_channel(target) as channel:
        yield VideoServiceStub(channel)


def test_generating_repeats_the_status_and_then_brings_the_file(api, stub):
    answers = stub.GenerateVideo(BALL, timeout=SECONDS)
    assert [each.video.status for each in islice(answers, 5)] == [pb.Video.QUEUED] * 5
    api.finish(api.claim())
    assert b"".join(each.chunk.data for each in answers) == FILES["video"][1]


def test_each_way_to_wait_for_a_video_has_its_heartbeat(stub):
    video = stub.CreateVideo(BALL).video
    watched = stub.WatchVideo(pb.WatchVideoRequest(id=video.id), timeout=SECONDS)
    assert [each.video.id for each in islice(watched, 5)] == [video.id] * 5
    followed = stub.FollowVideos(iter([pb.FollowVideosRequest(ids=[video.id])]), timeout=SECONDS)
    assert list(islice(followed, 5)) == [pb.FollowVideosResponse()] * 5
    refused = stub.CreateVideos(iter([pb.CreateVideosRequest(request=BALL)]), timeout=SECONDS)
    assert [each.waiting.code for each in islice(refused, 5)] == ["queue_full"] * 5


def test_a_player_gets_empty_chunks_only_if_it_asks(api, stub):
    video = stub.CreateVideo(BALL).video
    plain = stub.StreamVideo(pb.StreamVideoRequest(id=video.id, length=9), timeout=SECONDS)
    beating = stub.StreamVideo(pb.StreamVideoRequest(id=video.id, heartbeats=True), timeout=SECONDS)
    assert list(islice(beating, 5)) == [pb.VideoChunk()] * 5
    api.finish(api.claim())
    assert [chunk.data for chunk in plain] == [FILES["video"][1][:9]]
    assert b"".join(chunk.data for chunk in beating) == FILES["video"][1]


def test_leaving_between_heartbeats_cancels_an_image(api, stub):
    answers = stub.GenerateImages(pb.GenerateImagesRequest(prompt="a ball"), timeout=SECONDS)
    assert list(islice(answers, 5)) == [pb.GenerateImagesResponse()] * 5
    eventually(api.storage.jobs.queue_order)
    answers.cancel()
    eventually(lambda: stub.ListVideos(pb.ListVideosRequest(status=pb.Video.CANCELLED)).data)
