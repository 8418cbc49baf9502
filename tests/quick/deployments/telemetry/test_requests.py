"""Requests over HTTP and gRPC are counted, timed and traced alike."""

import asyncio

import grpc
import pytest
from prometheus_client.parser import text_string_to_metric_families
from ray.exceptions import TaskCancelledError

from aiprod_client import video_pb2 as pb
from aiprod_client.video_pb2_grpc import VideoServiceStub
from deployments.jobs.records import Claim
from deployments.telemetry.span_export import flush
from deployments.telemetry.span_names import RPC_STATUS
from testbed.servers.api import make_api
from tests.support.deployments.api.asking import SMALL, eventually
from tests.support.deployments.api.databases import add_empty_database
from tests.support.deployments.api.grpc.fuzzing import call_at
from tests.support.deployments.api.grpc.serving import serving_grpc
from tests.support.fresh import run_fresh

BALL = pb.CreateVideoRequest(prompt="a ball")


@pytest.fixture
def api(tmp_path):
    add_empty_database(tmp_path)
    return make_api(tmp_path, queue={"max_queued": 1})


@pytest.fixture
def target(api):
    with serving_grpc(api) as target:
        yield target


@pytest.fixture
def increase(api):
    """Return by how much a metric has grown on `/metrics` since the test began."""

    def scrape():
        families = text_string_to_metric_families(api.client().get("/metrics").text)
        return [sample for family in families for sample in family.samples]

    def total(samples, name, labels):
        return sum(each.value for each in samples if each.name == f"aiprod_api_{name}" and labels.items() <= each.labels.items())

    before = scrape()
    return lambda name, **labels: total(scrape(), name, labels) - total(before, name, labels)


def test_a_new_process_counts_overload_from_zero():
    script = """
from deployments.api.request_metrics import collect_requests
(requests,) = (family for family in collect_requests() if family.name == "aiprod_api_requests")
for sample in requests.samples:
    print(sample.labels["protocol"], sample.labels["status"], sample.value)
"""
    assert run_fresh(script).stdout.splitlines() == ["http 429 0.0", "grpc 429 0.0"]


def test_answers_and_refusals_are_counted(api, target, increase):
    for body in (SMALL, SMALL, {}):
        api.client().post("/v1/videos", json=body)
    call_at(target, "CreateVideo", BALL)
    for protocol, status in (("http", "200"), ("http", "429"), ("http", "400"), ("grpc", "429")):
        assert increase("requests_total", protocol=protocol, operation="create_video", status=status) == 1
    assert increase("refusals_total") == increase("refusals_total", reason="queue_full") == 2
    assert increase("seconds_count", operation="create_video") == 4


def test_each_request_of_a_stream_is_counted_and_a_wait_is_no_refusal(target, increase):
    requests = [pb.CreateVideosRequest(request=each) for each in (BALL, None, BALL)]
    with grpc.insecure_channel(target) as channel:
        answers = VideoServiceStub(channel).CreateVideos(iter(requests))
        assert [next(answers).WhichOneof("outcome") for _ in requests] == ["created", "refused", "waiting"]
    assert [increase("requests_total", operation="create_video", status=status) for status in ("200", "400")] == [1, 1]
    assert increase("refusals_total") == 0


def test_a_video_that_moderation_refuses_is_no_server_error(api, target, increase):
    with grpc.insecure_channel(target) as channel:
        answers = VideoServiceStub(channel).GenerateVideo(BALL)
        next(answers)
        api.storage.jobs.fail(Claim.of(api.claim()), {"code": "moderation_blocked", "message": "no"}, [])
        with pytest.raises(grpc.RpcError, match="ABORTED"):
            list(answers)
    assert increase("requests_total", operation="generate_video", status="400") == 1


def test_a_long_poll_is_timed_apart_and_an_unknown_path_is_no_label(api, increase):
    video = api.client().post("/v1/videos", json=SMALL).json()["id"]
    api.client().get(f"/v1/videos/{video}?wait=0.2")
    api.client().get("/v1/nowhere")
    assert increase("seconds_sum", operation="wait_for_video") > 0.19
    assert increase("seconds_count", operation="get_video") == 0
    assert increase("requests_total", operation="other", status="404") == 1


@pytest.mark.parametrize(("method", "path", "status"), [("POST", "/v1/videos", "499"), ("GET", "/v1/videos/{}/events", "200")])
def test_a_client_that_leaves_is_no_error(api, increase, caplog, method, path, status):
    async def receive():
        await asyncio.sleep(0.05)
        raise TaskCancelledError  # as on Serve

    async def send(message):
        pass

    path = path.format(api.client().post("/v1/videos", json=SMALL).json()["id"])
    headers = [(b"host", b"localhost"), (b"content-type", b"application/json")]
    scope = {"type": "http", "method": method, "path": path, "query_string": b"", "headers": headers, "client": ("127.0.0.1", 1)}
    asyncio.run(api.app(scope, receive, send))
    assert "failed" not in caplog.text
    assert increase("requests_total", operation="create_video" if method == "POST" else "watch_video", status=status) == 1


def test_a_span_is_an_error_only_if_the_server_has_failed(here, api, target, monkeypatch):
    def find_spans():
        flush()
        return {span.attributes[RPC_STATUS]: span.failed for span in here.spans if RPC_STATUS in span.attributes}

    call_at(target, "CreateVideo")
    with grpc.insecure_channel(target) as channel:
        next(VideoServiceStub(channel).GenerateVideo(BALL))
    monkeypatch.setattr(api.service, "create", lambda *args, **options: 1 / 0)
    call_at(target, "CreateVideo", BALL)
    eventually(lambda: len(find_spans()) == 3)
    assert find_spans() == {"INVALID_ARGUMENT": False, "CANCELLED": False, "INTERNAL": True}
