"""How the seconds and the memory of a video grow with its frames and its size, and what a batch gains; writes results/growth.json.

python -m benchmarks.networks.growth [--repeats 2 --threads 2]
"""

import ctypes
import json
import sys
from collections.abc import Callable
from functools import partial
from itertools import takewhile
from pathlib import Path
from typing import Any

import torch

from aiprod_components.architectures import make_family
from aiprod_components.families.base import Family
from aiprod_components.local import LocalStages, NoProgress, best_device, run_plan
from aiprod_components.pipelines import parse_request
from aiprod_components.plan import Plan, fill
from benchmarks.measuring import medians, read_options, save

FRAMES, SIZES = (9, 33, 65, 129), (64, 128, 192, 256)
USUAL = {"num_frames": 33, "height": 128, "width": 128}
BATCHES = (1, 2, 4, 8)


def main() -> None:
    options = read_options(__doc__, repeats=2, threads=2)
    torch.set_num_threads(options.threads)
    family = make_family("miniature")
    stages = LocalStages(family, device=best_device())
    run_plan(plan_of(family), stages=stages)  # loads the networks

    def measure(**fields: int) -> dict[str, float]:
        return _measure(partial(run_plan, plan_of(family, **fields), stages=stages), repeats=options.repeats)

    batches = partial(_batches, family, stages, repeats=options.repeats)
    result: dict[str, Any] = {
        "frames": [{"frames": frames, **measure(num_frames=frames)} for frames in FRAMES],
        "size": [{"size": size, **measure(height=size, width=size)} for size in SIZES],
        "batches": {stage: {size: batches(stage=stage, size=size) for size in (64, 128)} for stage in ("denoiser", "refiner")},
    }
    save("growth", {"threads": options.threads, **result}, packages=("torch",))
    sys.stdout.write(json.dumps(result, indent=2) + "\n")


def plan_of(family: Family, **fields: int) -> Plan:
    return parse_request({**USUAL, **fields, "prompt": "a red ball moves right", "pipeline": "distilled"}, family=family).plan(family)


def _measure(work: Callable[[], object], *, repeats: int) -> dict[str, float]:
    """Do something several times. The memory is the process's peak above what it has in between."""
    ctypes.CDLL(None).malloc_trim(0)  # else what earlier videos have left would serve this one, and not count
    idle = _memory("VmRSS")
    Path("/proc/self/clear_refs").write_text("5")  # begins to count the peak anew
    ((seconds, _),) = medians(work, repeats=repeats)
    return {"seconds": round(seconds, 3), "megabytes": round(max(_memory("VmHWM") - idle, 0.0), 1)}


def _memory(field: str) -> float:
    lines = dict(line.split(":", 1) for line in Path("/proc/self/status").read_text().splitlines())
    return int(lines[field].split()[0]) / 1024


def _batches(family: Family, stages: LocalStages, *, stage: str, size: int, repeats: int) -> list[dict[str, float]]:
    """Let several requests take a sampler step together. The seconds are measured in turns, since their ratios matter."""
    results: dict[str, Any] = {}
    steps = plan_of(family, height=size, width=size).steps
    for step in takewhile(lambda step: step.stage_id != stage, steps):
        results[step.name] = stages[step.stage_id].run(fill(step.call, results), NoProgress())
    stepped: Any = stages[stage]
    states = [stepped.start(fill(steps[len(results)].call, results)) for _ in range(max(BATCHES))]
    works = [partial(stepped.step, states[:count]) for count in BATCHES]
    return [
        {"requests": count, **_measure(work, repeats=1), "seconds": round(seconds, 4)}
        for count, work, (seconds, _) in zip(BATCHES, works, medians(*works, repeats=4 * repeats), strict=True)
    ]


if __name__ == "__main__":
    main()
