"""Time each video in one process, and derive the load test's request rate and latency limits from those times.

Limits are multiples of the latency that this process would give the very same requests, one after
the other. So they allow for the peaks of the traffic, however few requests a run has.
"""

import json
import subprocess
import sys
from collections.abc import Mapping
from pathlib import Path
from typing import IO

import numpy as np

from aiprod.capacity.simulation.model import QueueingModel, StageQueue, StageVisit
from aiprod.capacity.simulation.simulator import simulate
from aiprod.capacity.slo import Slo
from aiprod.capacity.traffic import Floats, Traffic
from aiprod.cli.serving.server_setup import ServerError, child_environment
from deployments.config.waiting_threads import spin_wait_environment

Baseline = Mapping[str, float]  # class -> seconds of one video

# The share of the time in which one process would be busy. Ray and locust need the same cores, and
# near a full load a small change of speed multiplies the latency.
LOAD = 0.4
# Simulated at that load, a healthy server has 1 to 2 times the p95 of one process, and one whose
# denoiser runs a tenth of the time has over 4 times. The median separates them less well.
MARGIN = 3.0
QUANTILE = 0.95
ERRORS = "errors=1%"


def measure_baseline(traffic: Traffic, config: Path, *, log: IO[bytes]) -> Baseline:
    """Time a video of each class in one process, whose threads wait as the config's stages do.

    Raises ConfigError for a wrong config, InvalidRequestError when it does not serve the traffic,
    and ServerError when the process fails.
    """
    # These import Ray, which takes seconds that a test of a running server can save.
    from aiprod.capacity.simulation.graph import plans_of
    from deployments.config.serve_config import read_config

    settings, families = read_config(config)
    plans_of(traffic, {family.name: family for family in families})  # refuses wrong input
    process = subprocess.run(
        [sys.executable, "-m", "loadtests.one_process", config],
        env=spin_wait_environment(settings) | child_environment(),
        input=traffic.model_dump_json().encode(),
        stdout=subprocess.PIPE,
        stderr=log,
        check=False,
    )
    if process.returncode:
        reason = f"the process that times the videos ended with code {process.returncode}"
        raise ServerError(f"{reason}; to test without it, give limits with --slo")
    return json.loads(process.stdout)


def derive_rate(traffic: Traffic, baseline: Baseline) -> float:
    """Return the factor on the traffic's rate that gives one process the load LOAD."""
    arrivals = traffic.arrivals()
    work = sum(min(baseline[each.class_name], each.cancel_after or np.inf) for each in arrivals)
    return _round(LOAD * traffic.seconds / work)


def derive_slos(traffic: Traffic, baseline: Baseline) -> list[str]:
    """Return SLOs for the traffic as it is sent: for all requests, and for each steady class."""
    jobs = tuple((StageVisit(0, baseline[each.name]),) for each in traffic.classes)
    one_process = QueueingModel((StageQueue("one process", replicas=1),), jobs, family_by_class=(0,) * len(jobs))
    outcome = simulate(one_process, traffic.arrival_table())
    kinds = outcome.arrival_table.class_index[outcome.completed]
    latencies = {"": outcome.latency}
    for kind, each in enumerate(traffic.classes):
        if each.persona == "steady":
            latencies[f"{each.name}:"] = outcome.latency[kinds == kind]
    limits = [f"{prefix}{_limit(latency)}" for prefix, latency in latencies.items() if len(latency)]
    return [*limits, ERRORS]


def _limit(latency: Floats) -> Slo:
    return Slo({QUANTILE: _round(MARGIN * float(np.quantile(latency, QUANTILE)))})


def _round(value: float) -> float:
    return float(f"{value:.3g}")
