"""Time a traffic's videos without a server, and print the seconds of each class as JSON.

`baseline.py` runs this as a process of its own, since torch reads its environment only once.
"""

import json
import statistics
import sys
import time
from pathlib import Path

import torch

from aiprod.capacity.serve_config import read_served
from aiprod.capacity.simulation.graph import graphs_of, plans_of
from aiprod.capacity.traffic import Traffic
from aiprod_components.devices.cores import usable_cores
from aiprod_components.devices.detection import CPU
from aiprod_components.kernels.freed_memory import keep_freed_memory
from aiprod_components.local import LocalStages, run_plan

ROUNDS = 3  # the median drops the first, which also loads the weights


def time_videos(traffic: Traffic, config: Path) -> dict[str, float]:
    """Return the median seconds of a video by class. Classes take turns, as speed may drift."""
    families = read_served(config).families
    stages = {name: LocalStages(family, device=CPU) for name, family in families.items()}
    plans = plans_of(traffic, families)
    graphs = graphs_of(traffic, families)
    seconds = {each.name: list[float]() for each in traffic.classes}
    for _ in range(ROUNDS):
        for name, plan, graph in zip(seconds, plans, graphs, strict=True):
            start = time.perf_counter()
            run_plan(plan, stages=stages[graph.family])
            seconds[name].append(time.perf_counter() - start)
    return {name: round(statistics.median(times), 3) for name, times in seconds.items()}


if __name__ == "__main__":
    # Compute as a lone stage does with `threads: auto`.
    keep_freed_memory()
    torch.set_num_threads(usable_cores())
    given = Traffic.model_validate_json(sys.stdin.read())
    json.dump(time_videos(given, Path(sys.argv[1])), sys.stdout)
