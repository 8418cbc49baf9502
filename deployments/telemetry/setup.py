"""Set up telemetry when a process of the graph starts."""

from deployments.telemetry import logs
from deployments.telemetry.span_export import exporter


def start_telemetry() -> None:
    """Add job fields to log records, and create the span exporter.

    The exporter is created now because that may import OpenTelemetry's SDK, which would delay the first request.
    """
    logs.install()
    exporter()
