"""Ranks chosen at each step beside one GPU for each video, on a real Serve cluster with simulated GPUs; writes results/ranks.json.

python -m benchmarks.scaling.ranks [--seconds 900 --loads 0.3,0.9]      about 85 minutes

Ingress, dispatcher, replicas and the ranks' processes are the real ones. Eight GPUs denoise, and wait as long as an H100 computes
for Wan 14B at 480p (`simulated_gpus.py`). The other stages have GPUs of their own. Both forms get the same random arrivals.
A load is a fraction of what the eight GPUs can do one by one. A video has the 40 steps of the published times.
The capacity planner's simulator gets the same arrivals and seconds, and nothing is fitted.
"""

import os
import random
import statistics
import sys
import tempfile
import time
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from typing import Any
from uuid import uuid4

import httpx2
import numpy as np

from aiprod.capacity.calibration import write_times
from aiprod.capacity.simulation.model import QueueingModel, ReplicaGPUs, StageQueue, StageVisit
from aiprod.capacity.simulation.simulator import simulate
from aiprod.capacity.timing.times import StageTime, Times
from aiprod.capacity.traffic import ArrivalTable
from aiprod_components.architectures import EXTRA_ARCHITECTURE_VARIABLE
from aiprod_components.stage_table import STAGES
from aiprod_components.stages.distributed.subgroup_sizes import subgroup_sizes
from benchmarks.measuring import measured, read, read_options, save, table
from benchmarks.scaling.batches import make_config
from benchmarks.scaling.simulated_gpus import NAME, ONE_GPU_STEP, RECORD, TIMES, UNSHARED
from benchmarks.simulated_server import AT_ZERO, simulated_server
from deployments.config.placement import ONE_NODE

GPUS, STEPS, SLOTS = 8, 40, 32
VIDEO = {"pipeline": "ti2vid_one_stage", "size": "768x512", "num_frames": 81, "num_inference_steps": STEPS}
SECONDS = {"text_encoder": 0.1, "denoiser": STEPS * ONE_GPU_STEP, "audio_decoder": 0.001, "vae_decoder": 2.0}  # the others' are assumed
SHARE = 0.01  # of a CPU, since a bundle must ask for something
ONE_EACH, BY_STEP = "one GPU each", "by step"
DENOISERS: dict[str, dict[str, Any]] = {
    # With one call each, no video waits behind another while a card is free.
    ONE_EACH: {"num_replicas": GPUS, "max_ongoing_requests": 1},
    BY_STEP: {
        "max_ongoing_requests": SLOTS,
        "ray_actor_options": {"num_cpus": SHARE},
        "placement_group_bundles": [{"CPU": SHARE} for _ in range(GPUS)],
        "placement_group_strategy": ONE_NODE,
        "user_config": {"min_ranks": 1},
    },
}
FIGURES = ("p50 s", "p95 s", "videos an hour")


def main() -> None:
    options = read_options(__doc__, seconds=900.0, loads="0.3,0.9")
    os.environ[EXTRA_ARCHITECTURE_VARIABLE] = RECORD
    forms = {form: _serve_and_measure(denoiser, options) for form, denoiser in DENOISERS.items()}
    save("ranks", {**vars(options), "forms": forms}, packages=("ray",))
    sys.stdout.write(describe(read("ranks")))


def describe(result: dict[str, Any]) -> str:
    """Return a table of both forms at each load."""
    rows = [
        (
            f"{100 * float(load):.0f} %",
            form,
            own["videos"],
            *(f"{own[figure]:.1f} ({own[figure] / baseline[figure]:.2f})" for figure in FIGURES),
            f"{own['planned p95 s']:.1f} ({own['planned p95 s'] / own['p95 s'] - 1:+.0%})",
        )
        for load, baseline in result["forms"][ONE_EACH].items()
        for form, own in ((form, loads[load]) for form, loads in result["forms"].items())
    ]
    return f"One run. {measured(result)}\n\n" + table(("load", "GPUs", "videos", *FIGURES, "planned p95 s"), rows)


def _serve_and_measure(denoiser: dict[str, Any], options: Any) -> dict[str, dict[str, float]]:
    with tempfile.TemporaryDirectory() as scratch:
        folder = Path(scratch)
        write_stage_times(folder)
        unused = {"autoscaling_config": AT_ZERO}
        config = make_config(folder, {"denoiser": denoiser, "upsampler": unused, "refiner": unused}, slots=SLOTS)
        with (
            simulated_server(config) as server,
            httpx2.Client(base_url=server.url, timeout=120, trust_env=False) as http,
        ):
            measure(http, [0.0] * GPUS)  # in which handles and subgroups connect
            drawn = {load: draw_arrivals(float(load), seconds=options.seconds) for load in options.loads.split(",")}
            return {load: measure(http, each) | plan(denoiser, each) for load, each in drawn.items()}


def write_stage_times(folder: Path) -> None:
    stages = {stage: StageTime(seconds_per_call=seconds) for stage, seconds in SECONDS.items()}
    write_times(
        Times(source="published and assumed", stages={NAME: stages | dict.fromkeys(("upsampler", "refiner"), stages["denoiser"])}),
        folder / TIMES,
    )


def draw_arrivals(load: float, *, seconds: float) -> list[float]:
    """Return the times of Poisson arrivals, of which there are just as many as bring the load."""
    draw = random.Random(0)
    count = round(load * GPUS * seconds / SECONDS["denoiser"])
    return sorted(draw.uniform(0, seconds) for _ in range(count))


def plan(denoiser: dict[str, Any], arrivals: list[float]) -> dict[str, float]:
    """Return the latencies that the planner's simulator gives for these options of the denoiser."""
    on_ranks = {ranks: UNSHARED + (1 - UNSHARED) / ranks for ranks in subgroup_sizes(GPUS)}
    lines: list[StageQueue] = []
    visits: list[StageVisit] = []
    for number, (stage, seconds) in enumerate(SECONDS.items()):
        inputs = (number - 1,) if number else ()
        if stage != "denoiser":
            lines.append(StageQueue(stage, 1, max_ongoing_calls=STAGES[stage].max_ongoing))
            visits.append(StageVisit(number, seconds, inputs=inputs))
            continue
        min_ranks = denoiser.get("user_config", {}).get("min_ranks")
        seats = (ReplicaGPUs(tuple(range(GPUS))),) if min_ranks else ()
        accepts = denoiser["max_ongoing_requests"]
        lines.append(StageQueue(stage, denoiser.get("num_replicas", 1), max_ongoing_calls=accepts, replica_gpus=seats, min_ranks=min_ranks))
        visits.append(StageVisit(number, seconds, inputs=inputs, steps=STEPS, time_fraction_by_ranks=on_ranks))
    arrival_table = ArrivalTable(np.array(arrivals), np.zeros(len(arrivals), dtype=np.int64), np.full(len(arrivals), np.inf))
    outcome = simulate(QueueingModel(tuple(lines), (tuple(visits),), (0,), job_slots=SLOTS), arrival_table)
    return {"planned p50 s": outcome.quantile(0.5), "planned p95 s": outcome.quantile(0.95)}


def measure(http: httpx2.Client, arrivals: list[float]) -> dict[str, float]:
    """Ask for a video at each of these times. The videos an hour count until the last one is complete."""
    began = time.monotonic()

    def make(at: float) -> float:
        time.sleep(max(began + at - time.monotonic(), 0.0))
        video = http.post("/v1/videos", json={**VIDEO, "prompt": f"waves, take {uuid4()}"}).raise_for_status().json()
        while video["status"] in ("queued", "in_progress"):
            video = http.get(f"/v1/videos/{video['id']}", params={"wait": 60}).raise_for_status().json()
        if video["status"] != "completed":
            sys.exit(f"a video is {video['status']}: {video['error']}")
        return time.monotonic() - began

    with ThreadPoolExecutor(len(arrivals)) as threads:
        ends = list(threads.map(make, arrivals))
    latencies = [end - at for at, end in zip(arrivals, ends, strict=True)]
    return {
        "videos": len(ends),
        "p50 s": statistics.median(latencies),
        "p95 s": statistics.quantiles(latencies, n=20, method="inclusive")[-1],
        "videos an hour": 3600 * len(ends) / (max(ends) - arrivals[0]),
    }


if __name__ == "__main__":
    main()
