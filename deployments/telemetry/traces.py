"""Record the OpenTelemetry spans of requests and jobs.

A job's database row stores the trace context (the W3C `traceparent`) of the request that created the job. The ids of the
job's span and of its attempts' spans are computed from that row, and are not random. So a process that continues the job
after a crash adds to the same trace. The job's own span is written once, by the process that ends the job.

OpenTelemetry's context managers choose random ids, and end a span in the process that began it. So spans are built here
as plain data instead.
"""

import secrets
import time
from collections.abc import Iterator, Mapping
from contextlib import contextmanager
from contextvars import ContextVar
from dataclasses import dataclass
from typing import Any

from deployments.telemetry.span_export import exporter
from deployments.telemetry.spans import Span, TraceContext


def record(span: Span) -> None:
    """Queue a span for export, if its trace is sampled. Never blocks."""
    if span.context.sampled and (span_exporter := exporter()) is not None:
        span_exporter.enqueue(span)


def is_recorded(context: TraceContext | None) -> bool:
    """Return whether spans of this trace are exported."""
    return context is not None and context.sampled and exporter() is not None


def job_context(traceparent: str | None, job_id: str) -> TraceContext | None:
    """Return the context of a job's own span, from the traceparent in its row."""
    parent = TraceContext.parse(traceparent)
    return None if parent is None else parent.child("job", job_id)  # the span's id is a hash of the parent's id and these names


def attempt_context(traceparent: str | None, job_id: str, attempt: int) -> TraceContext | None:
    job = job_context(traceparent, job_id)
    return None if job is None else job.child("attempt", attempt)


# The context of the request that is being answered.
_current: ContextVar[TraceContext | None] = ContextVar("trace", default=None)


def current() -> TraceContext:
    """Return the context of the current request. Outside a request, return a new unsampled trace, so that logs still have an id."""
    return _current.get() or TraceContext.new(sampled=False)


@dataclass
class RequestSpan:
    """Holds the name, attributes and error of a request's span. The HTTP or gRPC handler updates them while it answers."""

    name: str
    attributes: dict[str, Any]
    error: str | None = None


@contextmanager
def request_span(traceparent: str | None, name: str, attributes: Mapping[str, Any]) -> Iterator[RequestSpan]:
    """Record the span of a request, in the client's trace or a new one. Jobs that are created inside belong to it."""
    parent = TraceContext.parse(traceparent)
    request = RequestSpan(name, dict(attributes))
    start = time.time()
    context = _begin(parent, name)
    _current.set(context)  # never reset: each request has a task of its own, and a stream may end in another one
    try:
        yield request
    finally:
        if context is not parent:
            end = time.time()
            record(Span(request.name, context, parent, start, end, request.attributes, error=request.error, kind="server"))


def _begin(parent: TraceContext | None, name: str) -> TraceContext:
    span_exporter = exporter()
    if span_exporter is None:
        return parent or TraceContext.new(sampled=False)
    trace_id = TraceContext.new(sampled=False).trace_id if parent is None else parent.trace_id
    return TraceContext(trace_id, secrets.token_hex(8), span_exporter.samples(trace_id, parent, name))
