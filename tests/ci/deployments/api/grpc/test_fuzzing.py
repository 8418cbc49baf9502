"""Any message gets an answer. These tests have a server of their own, since they delete videos and fill the queue."""

import grpc
import pytest
from hypothesis import HealthCheck, given, settings
from hypothesis import strategies as st

from aiprod_client.grpc_client import GrpcClient, ask_for
from aiprod_client.video_pb2 import Video
from deployments.api.grpc.serve_methods import RPCS
from tests.support.deployments.api.grpc.fuzzing import call, check, requests_of
from tests.support.parameters import slow_but

BALL = ask_for("a red ball")


@pytest.fixture(scope="module", autouse=True)
def video_id(client: GrpcClient) -> str:
    """Finish a video before any test fills the queue."""
    video_id = client.create(BALL).id
    assert list(client.watch(video_id))[-1].video.status == Video.COMPLETED
    return video_id


@pytest.mark.parametrize("name", ["authorization", "idempotency-key", "request_id"])
def test_any_metadata_is_answered_with_a_reason_or_a_video(target: str, name: str) -> None:
    with grpc.insecure_channel(target) as channel:
        for value in ("", " ", "x" * 4000, "%00", "Bearer", "Bearer  ", "'; DROP TABLE jobs;--"):
            check(channel, "CreateVideo", BALL, metadata=[(name, value)])


@pytest.mark.filterwarnings("ignore:Do not use the `random` module")  # the server's threads do, not the strategies
@pytest.mark.parametrize("rpc", [rpc.name for rpc in RPCS])
@pytest.mark.parametrize("number", slow_but([12, 240], 12))
def test_any_message_is_answered_with_a_reason_or_what_it_asks_for(
    target: str, client: GrpcClient, video_id: str, rpc: str, number: int
) -> None:
    first = client.create(BALL).id if rpc == "DeleteVideo" else video_id  # the other RPCs need the finished one
    ids = [first, client.create(BALL).id]
    number = number // 3 if rpc == "EditVideo" else number  # reading a video takes a process of its own

    @settings(max_examples=number, deadline=None, database=None, derandomize=True, suppress_health_check=[HealthCheck.too_slow])
    @given(data=st.data())
    def ask(data: st.DataObject) -> None:
        check(channel, rpc, data.draw(requests_of(rpc, ids=ids)))

    with grpc.insecure_channel(target) as channel:
        ask()
        assert call(channel, "Health").code == "OK"
