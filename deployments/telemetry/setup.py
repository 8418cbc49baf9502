"""Set up telemetry when a process of the graph starts."""

from deployments.telemetry import logs
from deployments.telemetry.span_export import exporter


def start() -> None:
    """Add job fields to log records, and create the exporter: with a collector it imports the SDK, which no request should wait for."""
    logs.install()
    exporter()
