"""The limits that an ingress counts: the rates of each key, and each tenant's uploads and streams."""

import asyncio
from contextlib import ExitStack

import grpc
import pytest

from aiprod_client import video_pb2 as pb
from aiprod_components.errors import RateLimitedError
from deployments.api.grpc.serve_methods import RPCS
from deployments.service.auth import Caller
from testbed.servers.api import make_api
from tests.support.deployments.api.asking import NOBODY
from tests.support.deployments.api.databases import add_empty_database
from tests.support.deployments.api.grpc.fuzzing import call
from tests.support.deployments.api.grpc.serving import serving_grpc

ADA = Caller("ada", frozenset())
RATES = {"writes": ("write", False), "polls": ("read", True), "others": ("read", False)}
POLLING = ("Get", "List", "Watch", "Follow", "Download", "Stream")
EXCEPTIONS = {
    "Health": set(),
    **{rpc: {"others"} for rpc in ("ListModels", "GetModel", "GetUsage")},
    "CreateLinks": {"polls"},
    "PlanVideo": {"writes", "others"},
}
UPLOADS = {
    "CreateFile": pb.CreateFileRequest(content=b"{}"),
    "UploadMedia": pb.UploadMediaRequest(data=b"{}", size=2),
}
STREAMS = {
    "WatchVideo": pb.WatchVideoRequest(id=NOBODY),
    "StreamVideo": pb.StreamVideoRequest(id=NOBODY),
    "GenerateVideo": None,
    "CreateVideos": None,
    "FollowVideos": None,
}


@pytest.fixture(scope="module")
def api(tmp_path_factory):
    folder = tmp_path_factory.mktemp("limits")
    add_empty_database(folder)
    return make_api(folder, keys=True, rate="1/hour", read_rate="1/hour")


@pytest.fixture(scope="module")
def is_limited(api):
    def is_limited(key, rpc, message=None):
        answer = call(channel, rpc, message, metadata=[("authorization", f"Bearer {key}")])
        return "rate_limited" in answer.details

    with serving_grpc(api) as target, grpc.insecure_channel(target) as channel:
        yield is_limited


async def find_used_rates(api, key):
    used = set()
    for name, (scope, is_poll) in RATES.items():
        try:
            await api.service.authenticate(key, scope=scope, is_poll=is_poll)
        except RateLimitedError:
            used.add(name)
    return used


def test_each_rpc_counts_once_towards_the_right_rate_of_its_own_key(api, is_limited):
    for rpc in (each.name for each in RPCS):
        key = api.key("bob")
        expected = EXCEPTIONS.get(rpc, {"polls" if rpc.startswith(POLLING) else "writes"})
        assert not is_limited(key, rpc), rpc
        assert asyncio.run(find_used_rates(api, key)) == expected, rpc


@pytest.mark.parametrize("rpc", UPLOADS | STREAMS)
def test_a_tenant_has_16_uploads_and_200_streams_at_a_time(api, is_limited, rpc):
    service = api.service
    reserve, maximum = (service.batches.reserve_upload, 16) if rpc in UPLOADS else (service.reserve_stream, 200)
    message = (UPLOADS | STREAMS)[rpc]
    with ExitStack() as held:
        for _ in range(maximum - 1):
            held.enter_context(reserve(ADA))
        assert not is_limited(api.key("ada"), rpc, message)
        held.enter_context(reserve(ADA))
        assert is_limited(api.key("ada"), rpc, message)
        assert not is_limited(api.key("eve"), rpc, message)


@pytest.mark.parametrize("rpc", UPLOADS)
def test_an_upload_needs_memory_of_its_tenant_and_of_the_ingress(api, is_limited, rpc, monkeypatch):
    def find_limited():
        return [name for name in ("ada", "eve") if is_limited(api.key(name), rpc, UPLOADS[rpc])]

    room = api.service.upload_budget
    monkeypatch.setattr(room, "small_bytes", 1)
    with room.hold("ada") as adas, room.hold("bob") as bobs:
        adas(1_100_000_000 - 2)
        assert find_limited() == []
        adas(1)
        bobs(1_100_000_000 - 1)
        assert find_limited() == ["ada"]
        bobs(1)
        assert find_limited() == ["ada", "eve"]
        monkeypatch.setattr(room, "small_bytes", 2)
        assert find_limited() == []
