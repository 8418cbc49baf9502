"""Format the times that GPUs wait for their host, for benchmarks/simulated-gpus.md."""

import json
from itertools import product
from pathlib import Path
from typing import Any

from benchmarks.idle_gpus.workloads import FORMS, WORKLOADS
from benchmarks.measuring import RESULTS, measured, table

RESULT = RESULTS / "idle_cards.json"
FIGURES = "{measured} That is the newest case; `benchmarks/results/idle_cards.json` has the commit of each.\n\n"


def read_cases(file: Path = RESULT) -> dict[str, Any]:
    """Return the cases that have been measured, by workload and form."""
    return json.loads(file.read_text(encoding="utf-8")) if file.exists() else {}


def describe(cases: dict[str, Any]) -> str:
    figures: list[tuple[str, ...]] = []
    for (name, workload), form in product(WORKLOADS.items(), FORMS):
        if case := cases.get(f"{name} {form}"):
            title = f"{workload.title}, {workload.width}x{workload.height}x{workload.frames}"
            figures.append((title, form if form == "shared" else f"{form}: {case['card']}", *_cells(case)))
    newest = max(cases.values(), key=lambda case: case["date"])
    text = FIGURES.format(measured=measured(newest))
    heads = ("workload", "form", "jobs", "videos", "GPU idle", "unstretched", "host CPU a video", "peak memory")
    return text + table(heads, figures)


def _cells(case: dict[str, Any]) -> tuple[str, ...]:
    idle = case["idle_share"]
    unstretched = idle / (idle + (1 - idle) / case["stretch"])
    return (
        str(case["jobs"]),
        f"{case['videos']} in {case['seconds']:.0f} s",
        f"{100 * idle:.1f} %",
        f"{100 * unstretched:.1f} %",
        f"{case['cpu_seconds_a_video']:.1f} s",
        f"{case['peak_gb']:.1f} GB",
    )
