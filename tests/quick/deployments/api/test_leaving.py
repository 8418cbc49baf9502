"""A pod that is about to end moves its kept connections, and cuts no call. tests/kuberay has whole upgrades."""

import asyncio

import grpc
import httpx2
import pytest
from grpc_health.v1.health_pb2 import HealthCheckRequest, HealthCheckResponse
from grpc_health.v1.health_pb2_grpc import HealthServicer, HealthStub, add_HealthServicer_to_server

from deployments.api import leaving
from testbed.servers.api import make_api
from tests.support.aiprod.kubernetes.manifests import OVERLAYS
from tests.support.deployments.api.databases import add_empty_database
from tests.support.served import Server


@pytest.fixture
def in_pod(monkeypatch, tmp_path):
    monkeypatch.setenv("KUBERNETES_SERVICE_HOST", "127.0.0.1")
    monkeypatch.setattr(leaving, "POD_ENDING_FILE", tmp_path / "ending")
    monkeypatch.setattr(leaving, "POD_UNLISTED_FILE", tmp_path / "unlisted")
    monkeypatch.setattr(leaving, "POLL_SECONDS", 0.01)


def test_the_script_of_a_pods_end_writes_the_files_that_are_read():
    script = (OVERLAYS.parent / "drain.sh").read_text()
    assert f"touch {leaving.POD_ENDING_FILE}" in script and f"touch {leaving.POD_UNLISTED_FILE}" in script


@pytest.mark.usefixtures("in_pod")
def test_http_connections_are_kept_until_the_pod_ends(tmp_path):
    add_empty_database(tmp_path)
    server = Server(make_api(tmp_path))
    server.start()
    with httpx2.Client(base_url=server.url, trust_env=False) as client:

        def count_connections():
            answers = [client.get("/v1/videos").raise_for_status() for _ in range(3)]
            return len({answer.extensions["network_stream"] for answer in answers})

        before = count_connections()
        leaving.POD_ENDING_FILE.touch()
        after = count_connections()
    server.stop()
    assert (before, after) == (1, 3)


class Held(HealthServicer):
    """Its stream stays open until it is let go."""

    def __init__(self):
        self.let_go = asyncio.Event()

    async def Watch(self, request, context):  # noqa: N802
        yield HealthCheckResponse(status="SERVING")
        await self.let_go.wait()
        yield HealthCheckResponse(status="NOT_SERVING")


@pytest.mark.usefixtures("in_pod")
def test_a_grpc_channel_is_sent_away_while_its_stream_goes_on():
    async def statuses():
        server, servicer = grpc.aio.server(), Held()
        add_HealthServicer_to_server(servicer, server)
        leaving.stop_grpc_when_unlisted(servicer, server)
        port = server.add_insecure_port("127.0.0.1:0")
        await server.start()
        async with grpc.aio.insecure_channel(f"127.0.0.1:{port}") as channel, asyncio.timeout(60):
            stream = HealthStub(channel).Watch(HealthCheckRequest())
            first = await stream.read()
            leaving.POD_UNLISTED_FILE.touch()
            await channel.wait_for_state_change(grpc.ChannelConnectivity.READY)
            servicer.let_go.set()
            last = await stream.read()
            await server.wait_for_termination()
        return first.status, last.status

    assert asyncio.run(statuses()) == (HealthCheckResponse.SERVING, HealthCheckResponse.NOT_SERVING)
