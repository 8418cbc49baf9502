"""One job on the whole graph is one trace, with spans of every process."""

import secrets
import time

import pytest

from aiprod_client import video_pb2 as pb
from deployments.telemetry import span_names
from tests.support.deployments.telemetry.traces import STEPS, job_is_told
from tests.support.graph import TIMEOUT, Graph

pytestmark = pytest.mark.timeout(TIMEOUT + 120)

STAGES = ["text_encoder", "denoiser", "upsampler", "refiner", "vae_decoder"]


@pytest.fixture(scope="module")
def collector(graph: Graph):
    return graph.collector


@pytest.fixture(scope="module")
def http(graph: Graph):
    with graph.client() as client:
        yield client


def wanted(**fields):
    seed = secrets.randbelow(2**31)  # of no other test: nothing of it is found done
    return {"prompt": f"a red ball {seed}", "num_frames": 5, "size": "64x64", "num_inference_steps": 2, "seed": seed, **fields}


def one(spans, name):
    found = [span for span in spans if span.name == name]
    assert len(found) == 1, f"{len(found)} of {name!r} among {sorted(span.name for span in spans)}"
    return found[0]


def below(spans, parent):
    return sorted((span for span in spans if span.parent_id == parent.span_id), key=lambda span: span.start)


def ask(http, body, *, trace_id, parent="1" * 16, flags="01"):
    answer = http.post("/v1/videos/sync", json=body, headers={"traceparent": f"00-{trace_id}-{parent}-{flags}"})
    assert answer.status_code == 200, answer.text


TRACE_ID, CLIENT_SPAN, BODY = secrets.token_hex(16), secrets.token_hex(8), wanted(num_inference_steps=50)


@pytest.fixture(scope="module")
def spans(http, collector):
    """The trace of one job in two stages."""
    ask(http, BODY, trace_id=TRACE_ID, parent=CLIENT_SPAN)
    return collector.wait(TRACE_ID, job_is_told)


def test_one_trace_has_all_of_a_job_and_who_is_whose_child(spans):
    request, job, attempt = one(spans, "POST /v1/videos/sync"), one(spans, "generate_content miniature"), one(spans, "attempt")
    assert (request.parent_id, job.parent_id, attempt.parent_id) == (CLIENT_SPAN, request.span_id, job.span_id)
    assert [span.name for span in below(spans, job)] == ["queue", "attempt"]
    others = [span.name for span in below(spans, attempt) if span.name != "step sound"]  # which is made beside the pictures
    assert others == ["assign", *(f"step {step}" for step in STEPS)]
    steps = [one(spans, f"step {step}") for step in STEPS]
    assert [step.attributes[span_names.STAGE] for step in steps] == STAGES
    assert len({span.process for span in (request, attempt, *steps)}) == 7, "each process tells what it did itself"
    for step in steps:
        phases = [span_names.QUEUED, span_names.FETCH, span_names.RUN] + [span_names.PUBLISH] * (step.name == "step video")
        assert [span.name for span in below(spans, step)] == phases
        assert step.attributes[span_names.TOKENS] > 0 and step.attributes[span_names.NETWORK_CALLS] > 0
    assert all(not span.failed for span in spans) and len(spans) < 60
    assert all(job.start <= span.start and span.end <= job.end + 0.1 for span in steps)


def test_a_stepped_stage_has_a_few_spans_for_its_steps_however_many_they_are(spans):
    (run,) = [span for span in below(spans, one(spans, "step draft")) if span.name == span_names.RUN]
    batches = below(spans, run)
    assert len(batches) == 8
    places = [[span.attributes[name] for name in (span_names.FIRST_STEP, span_names.LAST_STEP, span_names.STEPS)] for span in batches]
    assert [first for first, _, _ in places] == [1, *(last + 1 for _, last, _ in places[:-1])] and places[-1][1:] == [50, 50]
    assert batches[0].start >= run.start and batches[-1].end <= run.end


def test_a_jobs_span_has_the_attributes_of_the_conventions(spans):
    said = one(spans, "generate_content miniature").attributes
    assert {name: value for name, value in said.items() if name.startswith("gen_ai.")} == {
        "gen_ai.operation.name": "generate_content",
        "gen_ai.provider.name": "aiprod",
        "gen_ai.request.model": "miniature",
        "gen_ai.request.seed": BODY["seed"],
        "gen_ai.output.type": "video",
        "gen_ai.response.id": said[span_names.JOB_ID],
        "gen_ai.response.finish_reasons": ["completed"],
    }
    assert not any("red ball" in str(span) for span in spans), "a prompt is nobody's business"


def test_cached_steps_are_listed_in_the_attempts_span(spans, http, collector):
    ask(http, {**BODY, "num_inference_steps": 2}, trace_id=(trace_id := secrets.token_hex(16)))
    again = collector.wait(trace_id, lambda spans: any(span.name == "attempt" for span in spans))
    assert [one(trace, "attempt").attributes[span_names.KEPT_STEPS] for trace in (spans, again)] == [[], ["prompt"]]
    assert not [span for span in again if span.name == "step prompt"]


def test_grpc_takes_on_a_clients_trace_too(graph: Graph, collector):
    import grpc

    from aiprod_client.video_pb2_grpc import VideoServiceStub

    trace_id = secrets.token_hex(16)
    with grpc.insecure_channel(f"127.0.0.1:{graph.grpc_port}") as channel:
        request = pb.CreateVideoRequest(prompt=str(wanted()["prompt"]), num_frames=5, size="64x64", num_inference_steps=2)
        metadata = (("traceparent", f"00-{trace_id}-{'1' * 16}-01"), ("application", "api"))
        VideoServiceStub(channel).CreateVideo(request, metadata=metadata)
    spans = collector.wait(trace_id, job_is_told)
    (request_span,) = [span for span in spans if span.name == "aiprod.v1.VideoService/CreateVideo"]
    assert one(spans, "generate_content miniature").parent_id == request_span.span_id


def test_a_client_that_samples_nothing_leaves_no_span(http, collector):
    ask(http, wanted(), trace_id=(trace_id := secrets.token_hex(16)), flags="00")
    time.sleep(1.0)  # five times what a process waits before it sends
    assert collector.of(trace_id) == []


def test_a_cancelled_job_has_a_complete_trace(http, collector):
    trace_id = secrets.token_hex(16)
    body = wanted(num_inference_steps=100, size="128x128", num_frames=33)
    video = http.post("/v1/videos", json=body, headers={"traceparent": f"00-{trace_id}-{'1' * 16}-01"}).json()
    deadline = time.monotonic() + 30
    while http.get(f"/v1/videos/{video['id']}").json()["status"] == "queued" and time.monotonic() < deadline:
        time.sleep(0.05)
    assert http.post(f"/v1/videos/{video['id']}/cancel").status_code == 200

    def told(spans):
        return {"attempt", "generate_content miniature"} <= {span.name for span in spans}

    spans = collector.wait(trace_id, told)
    assert one(spans, "attempt").attributes[span_names.OUTCOME] == "cancelled"
    assert one(spans, "generate_content miniature").attributes[span_names.STATUS] == "cancelled"
