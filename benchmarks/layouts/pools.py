"""Pools beside whole replicas, and the capacity planner beside the measurement, on a real Serve cluster whose GPUs are simulated.

python -m benchmarks.layouts.pools            both parts, in about 9 minutes; writes results/pools.json and benchmarks/planner.md
python -m benchmarks.layouts.pools planner    the pools at three loads, beside the planner's prediction; only prints
python -m benchmarks.layouts.pools price      the pools and whole replicas under more than they can do; only prints
python -m benchmarks.layouts.pools times      computes the stages' times on each GPU anew (2 minutes); writes results/card_times.json

Ingress, dispatcher and replicas are the real ones, and locust sends the traffic. The stages wait (`simulated_gpus.py`).
"""

import argparse
import json
import os
import statistics
import sys
import tempfile
from collections.abc import Iterator, Mapping, Sequence
from contextlib import contextmanager
from dataclasses import dataclass, replace
from pathlib import Path
from typing import Any

from aiprod.capacity.calibration import write_times
from aiprod.capacity.gpus import find_gpu
from aiprod.capacity.pools import Pools
from aiprod.capacity.report import throughput_of
from aiprod.capacity.simulation.graph import plans_of
from aiprod.capacity.simulation.scenario import ReplicaLimits, Scenario, work_of
from aiprod.capacity.simulation.simulator import simulate
from aiprod.capacity.timing.times import Hop, StageTime, Times
from aiprod.capacity.traffic import Bursts, Traffic
from aiprod_components.architectures import EXTRA_ARCHITECTURE_VARIABLE, make_family
from aiprod_components.files.written_values import read_model
from benchmarks.measuring import RESULTS, ROOT, circumstances, measured, table, write_part
from benchmarks.scaling.capacity import EXAMPLES, send_traffic
from benchmarks.scaling.simulated_gpus import NAME, RECORD, TIMES, Wait, real_family, take_waits
from benchmarks.simulated_server import Options, api_application, family_application, serve_config, shared_application, simulated_server
from deployments.jobs.work import task_graph_of
from loadtests.result import latency_at

TRAFFIC = ROOT / "benchmarks/traces/studio.yaml"
GPU_TIMES = RESULTS / "card_times.json"
# Dollars an hour: Modal's list prices of 2026-05-07, by techbytes.app/posts/serverless-gpu-pricing-matrix-modal-replicate-lambda-2026
PRICES = {"H100": 3.95, "L4": 0.80}


@dataclass(frozen=True)
class Placed:
    """A stage in the pools: its kind of card, its replicas, the share of a card that each has, and the calls that each accepts."""

    card: str
    replicas: int
    gpus: float = 1.0
    accepts: int = 2


# The fewest cards with which both transformers are evenly loaded, and the other stages keep up.
POOLS = {
    "text_encoder": Placed("L4", 1),
    "denoiser": Placed("H100", 2, accepts=4),
    "upsampler": Placed("L4", 1, gpus=0.5),
    "refiner": Placed("H100", 3, accepts=4),
    "audio_decoder": Placed("L4", 1, gpus=0.5),
    "vae_decoder": Placed("L4", 5),
}
DENOISERS = ("denoiser", "refiner")
WHOLE, SLOTS = 6, 32  # H100s with a shared process each; jobs at once on either side
LOADS, OVERLOAD = {"half": 1 / 2, "two thirds": 2 / 3, "full": 1.0}, 1.5  # of what the busiest pool can do
SEEDS = 9  # of Serve's random choice of replicas, in the planner
WARM_UP = 8.0  # seconds, in which handles connect and replicas time their steps


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("part", nargs="?", choices=["planner", "price", "times"])
    parser.add_argument("--seconds", type=float, default=70.0, help="of each traffic")
    parser.add_argument("--faster", type=float, default=3.0, help="how many times as fast as on the cards everything happens")
    options = parser.parse_args()
    if options.part == "times":
        GPU_TIMES.write_text(json.dumps(compute_times()) + "\n")
        return
    os.environ[EXTRA_ARCHITECTURE_VARIABLE] = RECORD
    with tempfile.TemporaryDirectory() as folder:
        bench = Bench(Path(folder), faster=options.faster, seconds=options.seconds)
        result = {**circumstances("ray", "locust"), "faster": options.faster, "seconds": options.seconds, **bench.measure(options.part)}
    sys.stdout.write(describe(result))
    if options.part is None:
        (RESULTS / "pools.json").write_text(json.dumps(result, indent=2) + "\n")
        write_part("pools", describe_planner(result))


def compute_times() -> dict[str, dict[str, list[tuple[float, float]]]]:
    """Return units of work and seconds of the traffic's calls by card and stage, as `aiprod capacity` computes missing times."""
    from aiprod.capacity.rehearsal.runner import Rehearsal

    family = real_family()
    found = {gpu: {stage: dict[float, float]() for stage in POOLS} for gpu in PRICES}
    plans = plans_of(read_model(TRAFFIC, Traffic), {family.name: family})
    for plan in {task_graph_of(plan): plan for plan in plans}.values():
        steps = Rehearsal(family, plan).steps
        for task in task_graph_of(plan).tasks:
            for gpu, stages in found.items():
                stages[task.stage][task.units] = round(steps[task.step].seconds(find_gpu(gpu)), 4)
    return {gpu: {stage: sorted(points.items()) for stage, points in stages.items()} for gpu, stages in found.items()}


def times_on(gpus: Mapping[str, str], *, faster: float) -> Times:
    """Return the times of stages on these cards. What lies between stages is that of the example, so nothing is fitted to the run."""
    computed, example = json.loads(GPU_TIMES.read_text()), read_model(EXAMPLES / "ltx2/times.yaml", Times)
    points = {stage: tuple((units, seconds / faster) for units, seconds in computed[gpu][stage]) for stage, gpu in gpus.items()}
    stages = {stage: StageTime(points=own) for stage, own in points.items()}
    stages["text_encoder"] = StageTime(seconds_per_call=points["text_encoder"][0][1])  # every prompt is padded to one length
    return Times(source="computed", stages={NAME: stages}, hop=Hop(seconds=example.hop.seconds), overhead=example.overhead)


class Bench:
    """Serves the simulated family from a folder, and sends it traffic."""

    def __init__(self, folder: Path, *, faster: float, seconds: float) -> None:
        self._folder, self._faster, self._seconds = folder, faster, seconds
        self._args = {"name": NAME, "weights": str(folder)}
        pools = [
            {"name": stage, "accelerator": each.card, "price_per_hour": PRICES[each.card], "stages": {stage: {"gpus": each.gpus}}}
            for stage, each in POOLS.items()
        ]
        self._setting = Scenario(
            _shortened(read_model(TRAFFIC, Traffic), faster=faster, seconds=seconds),
            {NAME: make_family(**self._args)},
            times_on({stage: each.card for stage, each in POOLS.items()}, faster=faster),
            Pools.model_validate({"pools": pools}),
            SLOTS,
            {(NAME, stage): ReplicaLimits(each.accepts, max_batch_size=1) for stage, each in POOLS.items()},
        )
        self._replicas = [POOLS[stage].replicas for _, stage in self._setting.deployments]

    def measure(self, part: str | None) -> dict[str, Any]:
        result: dict[str, Any] = {}
        with self._serving(self._pools(), self._setting.times) as url:
            if part != "price":
                result["planner"] = {name: self._validate(url, load) for name, load in LOADS.items()}
            if part == "planner":
                return result
            gpus = {gpu: round(sum(each.replicas * each.gpus for each in POOLS.values() if each.card == gpu)) for gpu in PRICES}
            pools = self._saturate(url, gpus)
        whole_times = times_on(dict.fromkeys(POOLS, "H100"), faster=self._faster)
        with self._serving(self._whole(), whole_times) as url:
            whole = self._saturate(url, {"H100": WHOLE})
        whole_setting = replace(self._setting, times=whole_times)
        work = work_of(whole_setting.model(), self._at_load(OVERLOAD).arrival_table())
        denoising = sum(seconds for seconds, (_, stage) in zip(work, whole_setting.deployments, strict=True) if stage in DENOISERS)
        return result | {"price": {"pools": pools, "whole replicas": whole}, "denoising_share": denoising / sum(work)}

    def _pools(self) -> Options:
        stages = {stage: _unbatched(each.replicas) | {"max_ongoing_requests": each.accepts} for stage, each in POOLS.items()}
        return family_application(self._args, stages)

    def _whole(self) -> Options:
        return shared_application("whole", {"families": [self._args]}, **_unbatched(WHOLE))

    @contextmanager
    def _serving(self, application: Options, times: Times) -> Iterator[str]:
        """Start and warm up a server, and give its URL."""
        api = api_application({"families": [self._args], "rate": "100000/minute"}, slots=SLOTS)
        write_times(times, self._folder / TIMES)
        with simulated_server(serve_config(application, api)) as server:
            self._send(server.url, self._at_load(1.0), seconds=WARM_UP)
            yield server.url

    def _at_load(self, load: float) -> Traffic:
        """Return the traffic whose arrivals bring the busiest pool this share of the work that it can do."""
        traffic, model = self._setting.traffic, self._setting.model()

        def miss(percent: int) -> float:
            work = work_of(model, traffic.scaled(load * percent / 100).arrival_table())
            return abs(max(seconds / count for seconds, count in zip(work, self._replicas, strict=True)) / traffic.seconds - load)

        return traffic.scaled(load * min(range(50, 200), key=miss) / 100)

    def _send(self, url: str, traffic: Traffic, *, seconds: float) -> tuple[dict[str, Any], list[Wait]]:
        return send_traffic(url, traffic, seconds=seconds), take_waits(self._folder)

    def _validate(self, url: str, load: float) -> dict[str, Any]:
        traffic = self._at_load(load)
        result, _ = self._send(url, traffic, seconds=self._seconds)
        rows, model = result["rows"], replace(self._setting.model(self._replicas), job_slots=SLOTS)
        real = {"p50": latency_at(rows, 0.5), "p95": latency_at(rows, 0.95), "a minute": result["throughput_per_minute"]}
        outcomes = [simulate(replace(model, seed=seed), traffic.arrival_table()) for seed in range(SEEDS)]
        runs = [
            {"p50": each.quantile(0.5), "p95": each.quantile(0.95), "a minute": throughput_of(each, traffic.seconds)} for each in outcomes
        ]
        planned = {figure: statistics.median(run[figure] for run in runs) for figure in real}
        return {"requests": len(rows), "measured": real, "planned": planned, "planned_by_seed": runs}

    def _saturate(self, url: str, gpus: Mapping[str, int]) -> dict[str, Any]:
        _, waits = self._send(url, self._at_load(OVERLOAD), seconds=self._seconds * 0.8)
        videos, busy = steady_state(waits)
        price, an_hour = sum(PRICES[gpu] * count for gpu, count in gpus.items()), 3600 * videos / self._faster
        return {
            "cards": gpus,
            "price": price,
            "videos_an_hour": an_hour,
            "denoising": sum(busy[stage] for stage in DENOISERS) / gpus["H100"],
            "busy_cards": busy,
        }


def steady_state(waits: Sequence[Wait]) -> tuple[float, dict[str, float]]:
    """Return videos a second, and the busy cards of each stage, from when the stages have filled until the queue runs empty.

    Videos count by their size, since short ones overtake.
    """
    videos = sorted((wait for wait in waits if wait.stage == "vae_decoder"), key=lambda wait: wait.ended)
    if len(videos) < 2 * SLOTS:
        sys.exit(f"{len(videos)} videos are too few for a steady state with {SLOTS} slots; raise --seconds")
    first, *counted = videos[SLOTS // 2 : -SLOTS]
    begin, end = first.ended, counted[-1].ended
    busy = dict.fromkeys(POOLS, 0.0)
    for wait in waits:
        busy[wait.stage] += max(min(wait.ended, end) - max(wait.began, begin), 0.0) / (end - begin)
    return sum(video.units for video in counted) / statistics.mean(video.units for video in videos) / (end - begin), busy


def _unbatched(replicas: int) -> Options:
    return {"num_replicas": replicas, "user_config": {"batch": 1}}


def _shortened(traffic: Traffic, *, faster: float, seconds: float) -> Traffic:
    """Return so many seconds of a traffic in which everything happens `faster`."""
    classes = [each.model_copy(update={"cancel_after": each.cancel_after / faster}) for each in traffic.scaled(faster).classes]
    for place, each in enumerate(classes):
        if isinstance(each.arrival, Bursts):
            classes[place] = each.model_copy(update={"arrival": each.arrival.model_copy(update={"within": each.arrival.within / faster})})
    return traffic.model_copy(update={"classes": tuple(classes), "seconds": seconds})


def describe_planner(result: Mapping[str, Any]) -> str:
    """Return the published part. Prices are left out: they rest on a layout by hand, which the planner would not choose."""
    return describe({key: value for key, value in result.items() if key != "price"})


def describe(result: Mapping[str, Any]) -> str:
    """Return the figures as Markdown."""
    text = f"{measured(result)} One run, {result['faster']:g} times as fast as the GPUs would be.\n"
    if "price" in result:
        sides = result["price"]
        for_a_dollar = {name: side["videos_an_hour"] / side["price"] for name, side in sides.items()}
        rows = [
            (
                name,
                ", ".join(f"{count} {gpu}" for gpu, count in side["cards"].items()),
                f"{side['price']:.2f}",
                f"{side['videos_an_hour']:.0f}",
                f"{for_a_dollar[name] / for_a_dollar['whole replicas']:.2f}",
                f"{side['denoising']:.1%}",
            )
            for name, side in sides.items()
        ]
        text += "\n" + table(("", "simulated cards", "$ an hour", "videos an hour", "for the same price", "H100s denoise"), rows)
        share = result["denoising_share"]
        text += (
            f"\nDenoising is {share:.0%} of an H100's work (computed), so even with free L4s pools could gain only {1 / share - 1:.0%}.\n"
        )
    if "planner" in result:
        rows = [
            (
                name,
                load["requests"],
                *(
                    f"{(ours := load['planned'][figure]):.1f} / {real:.1f} ({ours / real - 1:+.0%})"
                    for figure, real in load["measured"].items()
                ),
            )
            for name, load in result["planner"].items()
        ]
        text += "\nThe pools, as planned / as measured:\n\n" + table(("load", "requests", "p50 in s", "p95 in s", "videos a minute"), rows)
    return text


if __name__ == "__main__":
    main()
