"""Summarize the rows of a load test: counts and latencies, of all requests and of each class."""

from collections.abc import Mapping, Sequence
from typing import Any

import numpy as np

from aiprod.capacity.traffic import Traffic

Row = Mapping[str, Any]
STATUSES = ("completed", "failed", "cancelled")
SHOWN = (0.5, 0.95, 0.99)


def result_of(traffic: Traffic, rows: Sequence[Row]) -> dict[str, Any]:
    """Return the result, with its rows by time. Latencies are those of completed videos, from the time a request was due."""
    done = [row for row in rows if row["status"] == "completed"]
    last = max((row["at"] + row["latency"] for row in done), default=0.0)
    ordered = sorted(rows, key=lambda row: row["at"])
    return {
        "traffic": traffic.name,
        "seconds": traffic.seconds,
        **_summarize(rows),
        "throughput_per_minute": 60 * len(done) / max(last, traffic.seconds),
        "by_class": {each.name: _summarize([row for row in rows if row["class"] == each.name]) for each in traffic.classes},
        "rows": [dict(row) for row in ordered],
    }


def latency_at(rows: Sequence[Row], share: float) -> float:
    """Return a quantile of the completed videos' latency; infinite when there are none."""
    seconds = [row["latency"] for row in rows if row["status"] == "completed"]
    return float(np.quantile(seconds, share)) if seconds else float("inf")


def _summarize(rows: Sequence[Row]) -> dict[str, Any]:
    counts = {status: sum(row["status"] == status for row in rows) for status in STATUSES}
    known = counts["completed"] > 0
    latency = {f"p{share * 100:g}": latency_at(rows, share) if known else None for share in SHOWN}
    return {"arrivals": len(rows), **counts, "latency": latency}
