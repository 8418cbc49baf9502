"""Send a case its traffic with locust, and work out the figures. Times are those of the GPUs."""

from collections.abc import Mapping, Sequence
from concurrent.futures import ThreadPoolExecutor, wait
from dataclasses import replace
from typing import Any

import numpy as np
import psutil

from aiprod.capacity.layouts.latency import simulate_traffic
from aiprod.capacity.traffic import Traffic
from benchmarks.layouts.cases import Case, whole
from benchmarks.layouts.server import running_cluster
from benchmarks.scaling.capacity import send_traffic
from deployments.head.survey import take_survey
from loadtests.result import Row, latency_at

SAMPLE_SECONDS = 5.0


def measure(case: Case) -> dict[str, Any]:
    workload = case.workload
    layout = case.layout
    rate = whole(workload).layout.videos_per_hour  # so that all forms get the same traffic
    if workload.load is not None:
        arrivals = workload.random(workload.load * rate)
    else:
        arrivals = workload.shifting(rate) if workload.shifts else workload.saturating(rate, slots=layout.job_slots)
    seats = {name: seat for name, seat in case.seats().items() if seat.timings}
    with running_cluster(case) as url:
        # Handles connect, and the dispatcher learns the speed of each model.
        _send(url, workload.traffic({name: [0.0, 0.0] for name in workload.families}))
        rows, watched = _send_and_watch(url, workload.traffic(arrivals), list(seats))
    ends = sorted(workload.faster * (row["at"] + row["latency"]) for row in rows)
    planned: dict[str, float] = {}
    if workload.load is not None:
        seconds = simulate_traffic(workload.costs(), layout, replace(workload, faster=1).traffic(arrivals)).seconds_by_quantile
        planned = {"planned_p50": seconds[0.5], "planned_p95": seconds[0.95]}
        figures = {"measured": 3600 * len(ends) / ends[-1]}
    elif workload.shifts:
        figures = _shifting_figures(case, arrivals, ends)
    else:
        figures = {"measured": _steady_rate(ends, layout.job_slots), "planned": layout.videos_per_hour}
    return {
        "minutes": workload.minutes,
        "faster": workload.faster,
        "videos": len(rows),
        "price": layout.cost_per_hour,
        "videos_an_hour": figures,
        "p50": workload.faster * latency_at(rows, 0.5),
        "p95": workload.faster * latency_at(rows, 0.95),
        "start_seconds": {name: round(workload.faster * seat.start) for name, seat in seats.items()},
        **planned,
        **watched,
    }


def _steady_rate(ends: Sequence[float], slots: int) -> float:
    """Return the videos an hour from when the stages have filled until the queue runs empty."""
    counted = ends[slots:-slots]
    if len(counted) < slots:
        raise SystemExit(f"{len(ends)} videos are too few for {slots} slots; raise --minutes")
    return 3600 / float(np.polyfit(np.arange(len(counted)), counted, 1)[0])


def _shifting_figures(
    case: Case,
    arrivals: Mapping[str, list[float]],
    ends: Sequence[float],
) -> dict[str, float]:
    """Return the videos an hour until the last one is done, and while requests arrive."""
    seconds = 60 * case.workload.minutes
    together = sorted(at for times in arrivals.values() for at in times)
    queues = list(arrivals.values()) if case.is_divided else [together]
    period = 3600 * len(queues) / case.layout.videos_per_hour
    # A queue that is served at the planner's rate ends when its slowest remainder does.
    planned_end = max(at + period * (len(own) - done) for own in queues for done, at in enumerate(own))
    return {
        "measured": 3600 * len(ends) / ends[-1],
        "planned": 3600 * len(ends) / planned_end,
        "while_arriving": 3600 * sum(end <= seconds for end in ends) / seconds,
    }


def _send(url: str, traffic: Traffic) -> list[Row]:
    return send_traffic(url, traffic, seconds=traffic.seconds)["rows"]


def _send_and_watch(
    url: str,
    traffic: Traffic,
    deployments: Sequence[str],
) -> tuple[list[Row], dict[str, Any]]:
    """Also return the replicas over time, and how busy the machine was."""
    samples: list[Mapping[str, int]] = []
    psutil.cpu_percent()
    with ThreadPoolExecutor(1) as thread:
        sending = thread.submit(_send, url, traffic)
        while wait([sending], SAMPLE_SECONDS).not_done:
            samples.append(take_survey().replicas)
    return sending.result(), {
        "machine_busy": psutil.cpu_percent() / 100,
        "replicas": {name: " ".join(str(each.get(name, 0)) for each in samples) for name in deployments},
    }
