"""Set up telemetry when a process of the graph starts."""

from deployments.telemetry import logs
from deployments.telemetry.span_export import exporter


def start_telemetry() -> None:
    """Make log records say which job they are about, and create the exporter of tracing spans.

    Creating the exporter may import OpenTelemetry's SDK. Doing that now keeps it from delaying the first request.
    """
    logs.install()
    exporter()
