"""Measure the capacity planner: speed, pools against monoliths, and predictions for shared cores; writes results/capacity.json.

python -m benchmarks.scaling.capacity scale       simulates a day with a million videos on 10,000 GPUs
python -m benchmarks.scaling.capacity monolith    compares pools and monoliths for LTX-2 on the same traffic
python -m benchmarks.scaling.capacity validate    load-tests the miniature on this machine, which must be idle, for about 40 minutes

Each part replaces its own section of the file.
"""

import argparse
import json
import statistics
import subprocess
import sys
import tempfile
import time
from pathlib import Path
from typing import Any

import yaml

from aiprod.capacity.calibration import calibrate_from_result, write_times
from aiprod.capacity.plan import Search, make_plan
from aiprod.capacity.pools import Pools
from aiprod.capacity.report import latency_of, report_of, throughput_of
from aiprod.capacity.serve_config import ServedConfig, read_served
from aiprod.capacity.simulation.model import Outcome
from aiprod.capacity.simulation.scenario import Scenario
from aiprod.capacity.simulation.simulator import simulate
from aiprod.capacity.slo import parse_slo
from aiprod.capacity.timing.times import Times
from aiprod.capacity.traffic import Traffic
from aiprod.cli.serving.local_server import free_port, running_server
from aiprod_components.files.written_values import read_model
from benchmarks.measuring import RESULTS, ROOT, circumstances
from deployments.config.view import ServeConfig
from loadtests.result import latency_at

RESULT = RESULTS / "capacity.json"
EXAMPLES = ROOT / "examples/capacity"
GPUS = 10_000
REPEATS = 3
ALLOWED, PROMISED = 0.15, ("throughput_per_minute", "p95")
CALIBRATION, JUDGED_BY = "calibration", ("traffic", "crowd")
LARGE = {"model": "ltx2", "pipeline": "ti2vid_two_stages", "size": "1920x1088", "num_frames": 481, "num_inference_steps": 60}


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("part", choices=["scale", "monolith", "validate"])
    parser.add_argument("--seconds", type=float, help="validate: use only the first seconds of each traffic, for a trial")
    parser.add_argument("--repeats", type=int, default=REPEATS)
    parser.add_argument("--out", type=Path, default=RESULT)
    options = parser.parse_args()
    parts = {"scale": scale, "monolith": monolith, "validate": lambda: validate(seconds=options.seconds, repeats=options.repeats)}
    result = {**circumstances("numpy", "ray", "torch"), **parts[options.part]()}
    known = json.loads(options.out.read_text()) if options.out.exists() else {}
    options.out.parent.mkdir(parents=True, exist_ok=True)
    options.out.write_text(json.dumps({**known, options.part: result}, indent=2) + "\n")
    sys.stdout.write(json.dumps({name: part for name, part in result.items() if name != "rows"}, indent=2) + "\n")


def scale() -> dict[str, Any]:
    """Plan a million videos a day, large enough to keep 10,000 GPUs busy. A tenth is cancelled."""
    each = {
        "name": "large",
        "request": LARGE,
        "arrival": {"kind": "poisson", "per_second": 1e6 / 86_400},
        "cancels": 0.1,
        "cancel_after": 120,
    }
    traffic = Traffic.model_validate({"name": "a million a day", "seconds": 86_400, "classes": [each]})
    setting = _ltx2("guided", traffic)
    begun, arrival_table = time.perf_counter(), traffic.arrival_table()
    arrived = time.perf_counter()
    search = Search(setting.model(), parse_slo("p95=1h"), arrival_table, traffic.seconds, max_replicas=[GPUS] * len(setting.deployments))
    replicas = _filling(setting, search.min_replicas)
    starts, worked = time.perf_counter(), time.process_time()
    outcome = simulate(setting.model(replicas), arrival_table)
    ended, worked = time.perf_counter(), time.process_time() - worked
    plan = make_plan(setting, parse_slo("p95=20min"))
    planned = time.perf_counter()
    tasks = len(setting.graphs[0].tasks)
    return {
        "videos": len(arrival_table),
        "steps": tasks * len(arrival_table),
        "gpus": _gpus(setting, replicas),
        "replicas": dict(zip(map(".".join, setting.deployments), replicas, strict=True)),
        "seconds": {
            "arrivals": arrived - begun,
            "simulation": ended - starts,
            "simulation_on_the_cpu": worked,
            "whole_plan": planned - ended,
        },
        "completed": int(outcome.completed.sum()),
        "utilisation": [
            round(float(busy) / traffic.seconds / count, 4) for busy, count in zip(outcome.busy_seconds, replicas, strict=True)
        ],
        "latency_seconds": latency_of(outcome),
        "plan": {"slo": "p95=20min", "holds": plan.verdict.holds, "gpus": _gpus(setting, plan.replicas)},
    }


def _filling(setting: Scenario, bound: tuple[int, ...]) -> tuple[int, ...]:
    """Scale the replicas of all stages equally, until all GPUs are used."""
    low, high = 1.0, 2 * GPUS / sum(bound)
    for _ in range(20):
        middle = (low + high) / 2
        taken = _gpus(setting, tuple(int(count * middle) for count in bound))
        low, high = (middle, high) if taken <= GPUS else (low, middle)
    return tuple(int(count * low) for count in bound)


def _gpus(setting: Scenario, replicas: tuple[int, ...]) -> int:
    counts = {stage: count for (_, stage), count in zip(setting.deployments, replicas, strict=True)}
    return sum(pool.billed_units({stage: counts.get(stage, 0) for stage in pool.stages}) for pool in setting.pools.pools)


def _ltx2(kind: str, traffic: Traffic) -> Scenario:
    served = read_served(ROOT / {"guided": "examples/ltx2/eight-h100.yaml", "distilled": "examples/ltx2/l4-h100.yaml"}[kind])
    folder = EXAMPLES / "ltx2"
    pools = read_model(folder / {"guided": "pools-guided.yaml", "distilled": "pools.yaml"}[kind], Pools)
    return Scenario(traffic, served.families, read_model(folder / "times.yaml", Times), pools, served.job_slots, served.limits)


def monolith() -> dict[str, Any]:
    """Plan the example traffic, distilled in float8 and guided in bfloat16, for several SLOs."""
    compared: list[dict[str, Any]] = []
    for kind in ("distilled", "guided"):
        traffic = read_model(EXAMPLES / "ltx2/traffic.yaml", Traffic)
        if kind == "guided":
            guided = tuple(
                each.model_copy(update={"request": {**each.request, "pipeline": "ti2vid_two_stages"}}) for each in traffic.classes
            )
            traffic = traffic.model_copy(update={"classes": guided})
        setting = _ltx2(kind, traffic)
        for slo in ("p95=1min", "p95=2min") if kind == "distilled" else ("p95=2min", "p95=5min"):
            report = report_of(make_plan(setting, parse_slo(slo)), ServedConfig(ServeConfig({"applications": []}), {}, {}, 0))
            kept = ("slo", "holds", "latency_seconds", "stages", "pools", "cost_per_1000_videos", "breaks_first", "monolith")
            compared.append({"variant": kind, **{name: report[name] for name in kept}})
    return {"source": "examples/capacity/ltx2: computed stage times and prices of an example", "compared": compared}


def validate(*, seconds: float | None, repeats: int) -> dict[str, Any]:
    """Calibrate with one traffic, and compare predictions for two others with measurements.

    All three are measured in turns, several times. On a shared machine, whose speed changes within the hour, each is slowed down equally.
    """
    served, pools = read_served(ROOT / "serve_config.yaml"), read_model(EXAMPLES / "miniature/pools.yaml", Pools)
    traffics = {name: _cut(read_model(EXAMPLES / f"miniature/{name}.yaml", Traffic), seconds) for name in (CALIBRATION, *JUDGED_BY)}
    with (
        tempfile.TemporaryDirectory() as folder,
        running_server(ROOT / "serve_config.yaml", port=free_port(), data=Path(folder)) as server,
    ):
        load_test(server.url, EXAMPLES / f"miniature/{CALIBRATION}.yaml", seconds=20.0)  # the first calls are slower
        plays = [
            {name: load_test(server.url, EXAMPLES / f"miniature/{name}.yaml", seconds=traffics[name].seconds) for name in traffics}
            for _ in range(repeats)
        ]
    found = calibrate_from_result(
        _concatenate([played[CALIBRATION] for played in plays]), traffics[CALIBRATION], served, pools, stages_of=lambda video: []
    )
    judged = {
        name: _judge(
            Scenario(traffics[name], served.families, found.times, pools, served.job_slots, served.limits),
            [played[name] for played in plays],
        )
        for name in JUDGED_BY
    }
    result = {"seconds": seconds, "repeats": repeats, "times": found.times.model_dump(mode="json"), "judged": judged}
    within = all(abs(each["off"][figure]) <= ALLOWED for each in judged.values() for figure in PROMISED)
    if seconds is None:
        write_times(found.times, EXAMPLES / "miniature/times.yaml")
    return {**result, "within_15_percent": within}


def load_test(url: str, traffic: Path, *, seconds: float) -> dict[str, Any]:
    """Load-test a server over HTTP with the first `seconds` of a traffic, and return the result. Each test makes new videos."""
    with tempfile.TemporaryDirectory() as folder:
        named = ["--host", url, "--traffic", traffic, "--seconds", str(seconds), "--patience", "900", "--out", folder]
        subprocess.run([sys.executable, "-m", "loadtests", *named], cwd=ROOT, check=True)
        return json.loads((Path(folder) / "result.json").read_text())


def send_traffic(url: str, traffic: Traffic, *, seconds: float) -> dict[str, Any]:
    """Load-test a server with a traffic that has no file, and return the result. Exit if a video fails."""
    with tempfile.TemporaryDirectory() as folder:
        file = Path(folder, "traffic.yaml")
        file.write_text(yaml.safe_dump(traffic.model_dump(mode="json")))
        result = load_test(url, file, seconds=seconds)
    if failed := [row["error"] for row in result["rows"] if row["status"] == "failed"]:
        sys.exit(f"{len(failed)} videos failed, the first with: {failed[0]}")
    return result


def _concatenate(results: list[dict[str, Any]]) -> dict[str, Any]:
    """Join the results, shifted so that videos of different runs do not overlap."""
    apart = 2 * max(row["at"] + row["latency"] for result in results for row in result["rows"])
    return {"rows": [{**row, "at": row["at"] + apart * place} for place, result in enumerate(results) for row in result["rows"]]}


def _judge(setting: Scenario, results: list[dict[str, Any]]) -> dict[str, Any]:
    arrival_table = setting.traffic.arrival_table()
    predicted = _figures(simulate(setting.model([1] * len(setting.deployments)), arrival_table), setting.traffic.seconds)
    runs = [_measured(result) for result in results]
    median = {figure: statistics.median(run[figure] for run in runs) for figure in predicted}
    off = {figure: round(predicted[figure] / median[figure] - 1, 4) for figure in predicted}
    return {
        "traffic": setting.traffic.name,
        "arrivals": len(arrival_table),
        "predicted": predicted,
        "runs": runs,
        "median": median,
        "off": off,
    }


def _figures(outcome: Outcome, seconds: float) -> dict[str, float]:
    return {"throughput_per_minute": throughput_of(outcome, seconds), "p95": outcome.quantile(0.95), "p50": outcome.quantile(0.5)}


def _measured(result: dict[str, Any]) -> dict[str, float]:
    rows = result["rows"]
    return {
        "throughput_per_minute": result["throughput_per_minute"],
        "p95": latency_at(rows, 0.95),
        "p50": latency_at(rows, 0.5),
        "failed": result["failed"],
    }


def _cut(traffic: Traffic, seconds: float | None) -> Traffic:
    return traffic if seconds is None else traffic.model_copy(update={"seconds": min(seconds, traffic.seconds)})


if __name__ == "__main__":
    main()
