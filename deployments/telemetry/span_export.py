"""Send the spans of request traces to an OpenTelemetry collector, with the protocol OTLP.

Export is off unless OTEL_EXPORTER_OTLP_ENDPOINT (or …_TRACES_ENDPOINT) names a collector. OpenTelemetry's SDK reads
the other OTEL_* variables.

Spans wait in a bounded queue, which a separate thread sends in batches. When the queue is full, spans are dropped, so
that no job waits for the collector.
"""

import os
import socket
import threading
from functools import lru_cache
from typing import TYPE_CHECKING, Any

from aiprod_components.extras import install_command
from deployments.telemetry.logs import logger
from deployments.telemetry.span_names import ERROR, SERVICE

if TYPE_CHECKING:
    from deployments.telemetry.spans import Span, TraceContext

log = logger(__name__)

ENDPOINTS = ("OTEL_EXPORTER_OTLP_ENDPOINT", "OTEL_EXPORTER_OTLP_TRACES_ENDPOINT")  # either of these variables turns the export on
PROTOCOLS = ("OTEL_EXPORTER_OTLP_TRACES_PROTOCOL", "OTEL_EXPORTER_OTLP_PROTOCOL")  # the first of these variables that is set counts
NANO = 1_000_000_000  # nanoseconds per second
FLUSH_SECONDS = 2.0  # time to send the remaining spans when a process ends

_creating = threading.Lock()  # without this lock, `lru_cache` lets two threads each create an exporter


def exporter() -> "Exporter | None":
    """Return this process's exporter, or None if no collector is configured."""
    with _creating:
        return _create()


@lru_cache(maxsize=1)
def _create() -> "Exporter | None":
    disabled = os.environ.get("OTEL_SDK_DISABLED", "").strip().lower() == "true" or not _is_otlp_wanted()
    if disabled or not any(os.environ.get(name) for name in ENDPOINTS):
        return None
    try:
        return Exporter()
    except ImportError as error:
        log.warning("tracing is off: OTEL_EXPORTER_OTLP_ENDPOINT needs a missing package (%s); %s", error, install_command("telemetry"))
        return None
    except ValueError as error:  # the SDK has found an invalid OTEL_* variable, which must not stop the jobs
        names = ", ".join(sorted(name for name in os.environ if name.startswith("OTEL_")))
        log.warning("tracing is off: invalid value in one of %s: %s; correct or unset it", names, error)
        return None


def _is_otlp_wanted() -> bool:
    """Return whether OTLP is among the exporters that the operator has listed. OpenTelemetry's names ignore case."""
    names = os.environ.get("OTEL_TRACES_EXPORTER", "").strip().lower() or "otlp"
    return any(name.strip().startswith("otlp") for name in names.split(","))


def flush() -> None:
    """Send the remaining spans. A process calls this before it ends."""
    if (span_exporter := exporter()) is not None:
        span_exporter.flush()


class Exporter:
    """Converts spans to OpenTelemetry's and queues them. OTEL_TRACES_SAMPLER decides whether a new trace is sampled."""

    def __init__(self) -> None:
        from opentelemetry.sdk.resources import OTELResourceDetector, Resource
        from opentelemetry.sdk.trace import TracerProvider
        from opentelemetry.sdk.trace.export import BatchSpanProcessor

        service = os.environ.get("OTEL_SERVICE_NAME") or SERVICE
        defaults = {"service.name": service, "service.instance.id": f"{socket.gethostname()}-{os.getpid()}"}
        self._resource = Resource.create(defaults).merge(OTELResourceDetector().detect())
        self._sampler = TracerProvider(resource=self._resource, shutdown_on_exit=False).sampler
        self._queue = BatchSpanProcessor(_connect())

    def enqueue(self, span: "Span") -> None:
        self._queue.on_end(_translated(span, self._resource))

    def samples(self, trace_id: str, parent: "TraceContext | None", name: str) -> bool:
        from opentelemetry.trace import NonRecordingSpan, set_span_in_context

        context = None if parent is None else set_span_in_context(NonRecordingSpan(_span_context(parent, is_remote=True)))
        return self._sampler.should_sample(context, int(trace_id, 16), name).decision.is_sampled()

    def flush(self) -> None:
        # The SDK's `force_flush` ignores its time limit while the collector does not answer.
        flushing = threading.Thread(target=self._queue.force_flush, daemon=True)
        flushing.start()
        flushing.join(FLUSH_SECONDS)


def _connect() -> Any:
    """Return the SDK's exporter for the configured protocol. Its library is an extra."""
    protocol = next(filter(None, map(os.environ.get, PROTOCOLS)), "").strip().lower()
    if protocol == "grpc":
        from opentelemetry.exporter.otlp.proto.grpc.trace_exporter import OTLPSpanExporter
    else:  # also for http/json, which the SDK lacks: a collector takes both at one address
        from opentelemetry.exporter.otlp.proto.http.trace_exporter import OTLPSpanExporter
    return OTLPSpanExporter()


def _translated(span: "Span", resource: Any) -> Any:
    from opentelemetry.sdk.trace import Event, ReadableSpan
    from opentelemetry.sdk.util.instrumentation import InstrumentationScope
    from opentelemetry.trace import SpanKind, Status, StatusCode

    attributes = {name: value for name, value in span.attributes.items() if value is not None}
    return ReadableSpan(
        name=span.name,
        context=_span_context(span.context),
        parent=None if span.parent is None else _span_context(span.parent),
        resource=resource,
        attributes=attributes if span.error is None else {**attributes, ERROR: span.error},
        events=[Event(name, timestamp=int(at * NANO)) for name, at in span.events],
        kind=SpanKind[span.kind.upper()],
        status=Status(StatusCode.UNSET if span.error is None else StatusCode.ERROR),
        start_time=int(span.start * NANO),
        end_time=int(max(span.start, span.end) * NANO),
        instrumentation_scope=InstrumentationScope(SERVICE),
    )


def _span_context(context: "TraceContext", *, is_remote: bool = False) -> Any:
    from opentelemetry.trace import SpanContext, TraceFlags

    return SpanContext(int(context.trace_id, 16), int(context.span_id, 16), is_remote, TraceFlags(int(context.sampled)))
