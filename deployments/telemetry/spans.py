"""Define the two records of OpenTelemetry tracing: a span (one timed operation), and the context that links spans into a trace."""

import hashlib
import secrets
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field
from typing import Any

from opentelemetry.trace import format_span_id, format_trace_id, get_current_span
from opentelemetry.trace.propagation.tracecontext import TraceContextTextMapPropagator


@dataclass(frozen=True)
class TraceContext:
    """Identifies a span, so that its child spans can refer to it. A span is exported only if its context has `sampled` set."""

    trace_id: str
    span_id: str
    sampled: bool

    @classmethod
    def parse(cls, header: str | None) -> "TraceContext | None":
        """Read a traceparent header. Return None if it is missing or invalid; the caller then starts a new trace, as W3C recommends."""
        extracted = TraceContextTextMapPropagator().extract({"traceparent": header or ""})
        found = get_current_span(extracted).get_span_context()
        if not found.is_valid:
            return None
        return cls(format_trace_id(found.trace_id), format_span_id(found.span_id), found.trace_flags.sampled)

    @classmethod
    def new(cls, *, sampled: bool) -> "TraceContext":
        """Start a new trace with random ids. As W3C prescribes, the trace id has 16 bytes and the span id has 8."""
        return cls(secrets.token_hex(16), secrets.token_hex(8), sampled)

    def child(self, *names: object) -> "TraceContext":
        """Return the context of a child span.

        With `names`, as in `child("queue")`, the child's id is a hash of this span's id and those names. So every process
        derives the same id for that child. Without `names`, the id is random.
        """
        if names:
            path = "/".join(map(str, (self.span_id, *names)))
            span_id = hashlib.sha256(path.encode()).hexdigest()[:16]
        else:
            span_id = secrets.token_hex(8)
        return TraceContext(self.trace_id, span_id, self.sampled)

    def __str__(self) -> str:
        """Format the context as a W3C traceparent header."""
        return f"00-{self.trace_id}-{self.span_id}-{'01' if self.sampled else '00'}"


@dataclass(frozen=True)
class Span:
    """Describes a finished operation. `start` and `end` are in seconds since 1970; `error` is the error's type or code."""

    name: str
    context: TraceContext
    parent: TraceContext | None
    start: float
    end: float
    attributes: Mapping[str, Any] = field(default_factory=dict)
    events: Sequence[tuple[str, float]] = ()  # each event's name and time
    error: str | None = None
    kind: str = "internal"  # OpenTelemetry's SpanKind, in lower case
