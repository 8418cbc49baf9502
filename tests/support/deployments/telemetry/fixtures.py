"""Settings of tracing for tests: a collector, or none."""

import pytest

from deployments.telemetry import span_export
from deployments.telemetry.span_export import ENDPOINTS, flush
from tests.support.collector import collecting, sent_to


@pytest.fixture
def nowhere(monkeypatch):
    """No collector is named."""
    for name in ENDPOINTS:
        monkeypatch.delenv(name, raising=False)
    span_export._create.cache_clear()
    yield
    span_export._create.cache_clear()


@pytest.fixture
def here(nowhere, monkeypatch):
    """A collector, which this process's spans go to."""
    with collecting() as collector:
        for name, value in sent_to(collector).items():
            monkeypatch.setenv(name, value)
        yield collector
        flush()
