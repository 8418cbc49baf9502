"""Build small models and arrivals for tests."""

from collections.abc import Sequence
from typing import Any

import numpy as np

from aiprod.capacity.simulation.model import QueueingModel, StageQueue, StageVisit
from aiprod.capacity.traffic import ArrivalTable


def tandem(seconds: Sequence[float], replicas: Sequence[int], *, hop: float = 0.0, spread: float = 0.0, **options: Any) -> QueueingModel:
    """One class of jobs that visits all lines in order."""
    lines = tuple(StageQueue(f"line {place}", count) for place, count in enumerate(replicas))
    visits = tuple(StageVisit(place, takes, spread, (place - 1,) if place else (), hop) for place, takes in enumerate(seconds))
    return QueueingModel(lines, (visits,), (0,), **options)


def arrivals(at: Sequence[float], *, kind: Sequence[int] | None = None, cancelled_at: dict[int, float] | None = None) -> ArrivalTable:
    ends = np.full(len(at), np.inf)
    for job, time in (cancelled_at or {}).items():
        ends[job] = time
    return ArrivalTable(np.array(at, dtype=float), np.array(kind or [0] * len(at)), ends)


def poisson(rate: float, seconds: float, *, seed: int = 1) -> ArrivalTable:
    rng = np.random.default_rng(seed)
    at = np.cumsum(rng.exponential(1 / rate, size=int(rate * seconds)))
    return ArrivalTable(at, np.zeros(len(at), dtype=np.int64), np.full(len(at), np.inf))
