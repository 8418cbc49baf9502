"""Trace contexts and spans. A job's row keeps the trace that it belongs to.

The ids of a job's span and of its attempts' spans are derived from the row, not random. So any process that continues a job after a crash
adds to the same trace, and the job's own span is written once, at its end. OpenTelemetry's context managers could do neither.
"""

import hashlib
import secrets
import time
from collections.abc import Iterator, Mapping, Sequence
from contextlib import contextmanager
from contextvars import ContextVar
from dataclasses import dataclass, field
from typing import Any

from opentelemetry.trace import format_span_id, format_trace_id, get_current_span
from opentelemetry.trace.propagation.tracecontext import TraceContextTextMapPropagator

from deployments.telemetry.span_export import exporter


@dataclass(frozen=True)
class TraceContext:
    """The ids of a span, for its children. Spans that are not `sampled` are not exported."""

    trace_id: str
    span_id: str
    sampled: bool

    @classmethod
    def parse(cls, header: str | None) -> "TraceContext | None":
        """Read a traceparent header. Return None if it is missing or invalid; the caller then starts a new trace, as W3C recommends."""
        found = get_current_span(TraceContextTextMapPropagator().extract({"traceparent": header or ""})).get_span_context()
        return cls(format_trace_id(found.trace_id), format_span_id(found.span_id), found.trace_flags.sampled) if found.is_valid else None

    @classmethod
    def new(cls, *, sampled: bool) -> "TraceContext":
        return cls(secrets.token_hex(16), secrets.token_hex(8), sampled)

    def child(self, *names: object) -> "TraceContext":
        """Return the context of a child span. The same names always give the same id; without names it is random."""
        span_id = hashlib.sha256("/".join(map(str, (self.span_id, *names))).encode()).hexdigest()[:16] if names else secrets.token_hex(8)
        return TraceContext(self.trace_id, span_id, self.sampled)

    def __str__(self) -> str:
        return f"00-{self.trace_id}-{self.span_id}-{'01' if self.sampled else '00'}"


@dataclass(frozen=True)
class Span:
    """A finished operation. `start` and `end` are in seconds since 1970; `error` is the error's type or code."""

    name: str
    context: TraceContext
    parent: TraceContext | None
    start: float
    end: float
    attributes: Mapping[str, Any] = field(default_factory=dict)
    events: Sequence[tuple[str, float]] = ()
    error: str | None = None
    kind: str = "internal"


def record(span: Span) -> None:
    """Queue a span for export, if its trace is sampled. Never blocks."""
    if span.context.sampled and (to := exporter()) is not None:
        to.take(span)


def is_recorded(context: TraceContext | None) -> bool:
    """Return whether spans of this trace are exported."""
    return context is not None and context.sampled and exporter() is not None


def job_context(traceparent: str | None, job_id: str) -> TraceContext | None:
    """Return the context of a job's own span, from the traceparent in its row."""
    parent = TraceContext.parse(traceparent)
    return None if parent is None else parent.child("job", job_id)


def attempt_context(traceparent: str | None, job_id: str, attempt: int) -> TraceContext | None:
    job = job_context(traceparent, job_id)
    return None if job is None else job.child("attempt", attempt)


_current: ContextVar[TraceContext | None] = ContextVar("trace", default=None)


def current() -> TraceContext:
    """Return the context of the current request. Outside of one it is a new trace that is not exported, so that logs have an id."""
    return _current.get() or TraceContext.new(sampled=False)


@dataclass
class Request:
    """The name and attributes of a request's span; handlers may change them."""

    name: str
    attributes: dict[str, Any]
    error: str | None = None


@contextmanager
def answering(traceparent: str | None, name: str, attributes: Mapping[str, Any]) -> Iterator[Request]:
    """Record the span of a request, in the client's trace or a new one. Jobs that are created inside belong to it."""
    parent, request, start = TraceContext.parse(traceparent), Request(name, dict(attributes)), time.time()
    context = _begin(parent, name)
    _current.set(context)  # never reset: each request has a task of its own, and a stream may end in another one
    try:
        yield request
    except BaseException as error:
        request.error = type(error).__name__
        raise
    finally:
        if context is not parent:
            end = time.time()
            record(Span(request.name, context, parent, start, end, request.attributes, error=request.error, kind="server"))


def _begin(parent: TraceContext | None, name: str) -> TraceContext:
    to = exporter()
    if to is None:
        return parent or TraceContext.new(sampled=False)
    trace_id = TraceContext.new(sampled=False).trace_id if parent is None else parent.trace_id
    return TraceContext(trace_id, secrets.token_hex(8), to.samples(trace_id, parent, name))
