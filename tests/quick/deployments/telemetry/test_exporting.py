"""Spans of jobs at a collector; without one, or while it is down, jobs are not delayed."""

import asyncio
import subprocess
import sys
import time
from concurrent.futures import ThreadPoolExecutor
from dataclasses import replace
from queue import SimpleQueue

import grpc
import pytest
from opentelemetry.proto.collector.trace.v1 import trace_service_pb2, trace_service_pb2_grpc

from aiprod.cli.serving.local_server import free_port
from aiprod_components.errors import WeightsChangedError
from deployments.config.settings import ApiArgs
from deployments.dispatcher import dispatcher as module
from deployments.dispatcher import retry_rules
from deployments.jobs.records import COMPLETED
from deployments.telemetry import span_export, span_names
from deployments.telemetry.span_export import exporter, flush
from deployments.telemetry.spans import Span, TraceContext
from deployments.telemetry.traces import record
from tests.support.deployments.logged import server_messages
from tests.support.deployments.stages_here import Stages, abandon, ask, ended, working

CONTEXT = TraceContext.new(sampled=True)
WHOLE = "generate_content miniature"


@pytest.fixture
def args(tmp_path):
    return ApiArgs.model_validate({"families": [{"name": "miniature"}], "data": str(tmp_path)})


def made(args, stages, monkeypatch, *, trace=CONTEXT):
    """A job that was asked for in this trace, once it is over."""
    monkeypatch.setattr(retry_rules, "WAIT_SECONDS", 0.1)

    async def run():
        async with working(args, stages, monkeypatch) as dispatcher:
            return await ended(dispatcher, ask(dispatcher, 1, traceparent=str(trace)))

    return asyncio.run(run())


def named(spans, name):
    return [span for span in spans if span.name == name]


def test_a_job_that_is_tried_twice_is_one_trace(args, here, monkeypatch):
    failures = [WeightsChangedError("other weights")]

    async def act(order, stop):
        if order.step == "doubled" and failures:
            await asyncio.sleep(0.2)  # until the job's row has the receipts of the steps before
            raise failures.pop()

    monkeypatch.setattr(module, "FLUSH_SECONDS", 0.02)
    job = made(args, Stages(act), monkeypatch)
    spans = here.wait(CONTEXT.trace_id, lambda spans: len(named(spans, "attempt")) == 2 and bool(named(spans, WHOLE)))
    (whole,) = named(spans, WHOLE)
    attempts = sorted(named(spans, "attempt"), key=lambda span: span.attributes[span_names.ATTEMPT_NUMBER])
    assert [span.attributes[span_names.OUTCOME] for span in attempts] == ["put_back", "completed"]
    assert attempts[1].attributes[span_names.KEPT_STEPS] == ["prompt", "draft"]
    assert {span.parent_id for span in attempts} == {whole.span_id} and whole.parent_id == CONTEXT.span_id
    assert (whole.attributes[span_names.ATTEMPTS], whole.attributes[span_names.STATUS], whole.failed) == (2, COMPLETED, False)
    assert whole.start == pytest.approx(job.created_at, abs=1e-3) and whole.events == [span_names.STARTED]
    assert len(named(spans, "queue")) == 1


def test_the_span_of_a_lost_attempt_is_written_by_the_next_dispatcher(args, here, monkeypatch):
    """The row alone is left of the first: a claim that nobody renews."""

    async def run():
        video_id = abandon(args, 1, traceparent=str(CONTEXT))
        async with working(args, Stages(), monkeypatch) as dispatcher:
            assert (await ended(dispatcher, video_id)).attempt == 2

    asyncio.run(run())
    spans = here.wait(CONTEXT.trace_id, lambda spans: len(named(spans, "attempt")) == 2)
    outcomes = {span.attributes[span_names.ATTEMPT_NUMBER]: span.attributes[span_names.OUTCOME] for span in named(spans, "attempt")}
    assert outcomes == {1: "lost", 2: "completed"}


@pytest.mark.parametrize(("variable", "value"), [("OTEL_SPAN_ATTRIBUTE_COUNT_LIMIT", "ten"), ("OTEL_BSP_MAX_EXPORT_BATCH_SIZE", "99999")])
def test_a_variable_that_the_sdk_does_not_take_stops_traces_and_nothing_else(variable, value, monkeypatch, caplog):
    monkeypatch.setenv("OTEL_EXPORTER_OTLP_ENDPOINT", "http://127.0.0.1:9")
    monkeypatch.setenv(variable, value)
    assert span_export._create.__wrapped__() is None
    (said,) = server_messages(caplog)
    assert variable in said and "unset" in said


@pytest.mark.usefixtures("nowhere")
def test_without_a_collector_nothing_is_sent_and_the_sdk_is_not_even_there():
    code = (
        "import sys; from deployments.telemetry.traces import *; "
        "record(Span('a', TraceContext.new(sampled=True), None, 0.0, 1.0)); print('opentelemetry.sdk' in sys.modules)"
    )
    answer = subprocess.run([sys.executable, "-c", code], capture_output=True, text=True, check=True)
    assert answer.stdout.strip() == "False"


@pytest.mark.usefixtures("nowhere")
def test_an_unsampled_span_costs_microseconds():
    span = Span("a", CONTEXT, None, 0.0, 1.0)
    start = time.thread_time()  # not the clock: other processes want the processor too
    for _ in range(10_000):
        record(span)
    assert time.thread_time() - start < 1.0


@pytest.mark.usefixtures("nowhere")
def test_a_collector_that_is_down_delays_no_job(args, monkeypatch):
    monkeypatch.setenv("OTEL_EXPORTER_OTLP_ENDPOINT", f"http://127.0.0.1:{free_port()}")
    start = time.monotonic()
    for _ in range(5_000):  # more than twice what the queue holds
        record(Span("a", CONTEXT, None, 0.0, 1.0))
    assert time.monotonic() - start < 15
    assert made(args, Stages(), monkeypatch).status == COMPLETED
    start = time.monotonic()
    flush()
    assert time.monotonic() - start < 5, "a process that ends waits no longer than it may"


def test_unsampled_traces_are_not_sent(args, here, monkeypatch):
    assert made(args, Stages(), monkeypatch, trace=replace(CONTEXT, sampled=False)).status == COMPLETED
    flush()
    assert here.spans == []


def test_the_sdks_own_settings_say_which_new_traces_are_sampled(here, monkeypatch):
    monkeypatch.setenv("OTEL_TRACES_SAMPLER", "parentbased_always_off")
    span_export._create.cache_clear()
    to = exporter()
    assert not to.samples(CONTEXT.trace_id, None, "POST") and to.samples(CONTEXT.trace_id, CONTEXT, "POST")


@pytest.mark.parametrize(
    ("variables", "service"),
    [
        ({"OTEL_EXPORTER_OTLP_PROTOCOL": "grpc"}, "aiprod"),
        ({"OTEL_EXPORTER_OTLP_PROTOCOL": "grpc", "OTEL_SERVICE_NAME": "films", "OTEL_RESOURCE_ATTRIBUTES": "service.name=videos"}, "films"),
        ({"OTEL_EXPORTER_OTLP_TRACES_PROTOCOL": "grpc", "OTEL_RESOURCE_ATTRIBUTES": "service.name=videos"}, "videos"),
    ],
)
def test_the_standard_variables_choose_grpc_and_name_the_service(nowhere, monkeypatch, variables, service):
    received = SimpleQueue()

    class Collector(trace_service_pb2_grpc.TraceServiceServicer):
        def Export(self, request, context):  # noqa: N802
            received.put(request.resource_spans[0].resource)
            return trace_service_pb2.ExportTraceServiceResponse()

    server = grpc.server(ThreadPoolExecutor(1))
    trace_service_pb2_grpc.add_TraceServiceServicer_to_server(Collector(), server)
    monkeypatch.setenv("OTEL_EXPORTER_OTLP_ENDPOINT", f"http://127.0.0.1:{server.add_insecure_port('127.0.0.1:0')}")
    for name, value in variables.items():
        monkeypatch.setenv(name, value)
    server.start()
    try:
        record(Span("a span", TraceContext.new(sampled=True), None, 1.0, 2.0))
        flush()
        attributes = {each.key: each.value.string_value for each in received.get(timeout=30).attributes}
    finally:
        server.stop(5).wait()
    assert attributes["service.name"] == service


@pytest.mark.parametrize(("names", "exports"), [("NONE", False), (" none", False), ("console", False), ("console, OTLP", True), ("", True)])
def test_spans_are_sent_only_if_the_listed_exporters_include_otlp(names, exports, monkeypatch):
    monkeypatch.setenv("OTEL_EXPORTER_OTLP_ENDPOINT", "http://127.0.0.1:9")
    monkeypatch.setenv("OTEL_TRACES_EXPORTER", names)
    monkeypatch.setattr(span_export, "Exporter", object)
    assert (span_export._create.__wrapped__() is not None) == exports
