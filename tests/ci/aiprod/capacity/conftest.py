"""Commands simulate few arrivals here. tests/quick/aiprod/capacity/test_latency.py checks the figures."""

import pytest

from aiprod.capacity.layouts import latency


@pytest.fixture(autouse=True)
def few_arrivals(monkeypatch):
    monkeypatch.setattr(latency, "MIN_ARRIVALS", 40)
    monkeypatch.setattr(latency, "ARRIVALS_PER_GPU", 1)
