"""Compare autoscaling policies on one simulated trace of bursts; writes results/autoscaling.json.

python -m benchmarks.scaling.autoscaling

Serve's own wrappers call the policies once a second, with the simulation's clock. A stage's ongoing requests are the unfinished steps
whose inputs are made.
"""

import json
import math
import sys
from collections.abc import Callable, Mapping
from types import SimpleNamespace
from typing import Any, cast
from unittest.mock import patch

import numpy as np
import ray.serve.autoscaling_policy as serve_policies
from ray.serve.config import AutoscalingConfig, AutoscalingContext

from aiprod.capacity.pools import Pools
from aiprod.capacity.simulation.model import Outcome
from aiprod.capacity.simulation.scenario import Scenario
from aiprod.capacity.timing.times import Times
from aiprod.capacity.traffic import Traffic
from aiprod_components.architectures.ltx2.family import ltx2_without_weights
from aiprod_components.files.written_values import read_model
from benchmarks.measuring import ROOT, save
from benchmarks.scaling.elastic import Elastic, Line
from deployments import ray_internals
from deployments.autoscaling.live_work import LiveWork
from deployments.autoscaling.policy import WorkPolicy

EXAMPLES = ROOT / "examples/capacity/ltx2"
TRACE = ROOT / "benchmarks/traces/bursts.yaml"
MAXIMUM = {"text_encoder": 2, "denoiser": 8, "upsampler": 1, "refiner": 12, "audio_decoder": 2, "vae_decoder": 16}
SLOTS = sum(MAXIMUM.values())
PROCESS_SECONDS, GIGABYTES_A_SECOND = 12.0, 1.0  # to start a replica's process, and to load its weights (assumed)
LAG = 2  # seconds until a policy sees a change: it is published once a second, and read once a second
TIMERS: dict[str, Any] = {"upscale_delay_s": 0, "downscale_delay_s": 60, "downscale_to_zero_delay_s": 120}
TUNED: dict[str, Any] = {**TIMERS, "target_ongoing_requests": 1, "look_back_period_s": 12}  # Serve's policy with its fastest settings
HORIZONS = (10, 20, 40)

Decide = Callable[[Mapping[Any, AutoscalingContext]], Mapping[Any, int]]


def main() -> None:
    setting = burst_setting()
    known = {
        "serve_as_shipped": lambda: serves_own(AutoscalingConfig(min_replicas=1, max_replicas=100)),
        "serve_tuned": lambda: serves_own(AutoscalingConfig(min_replicas=0, **TUNED)),
        "serve_tuned_warm": lambda: serves_own(AutoscalingConfig(min_replicas=1, **TUNED)),
        **{f"ours_{horizon}s": (lambda horizon=horizon: ours(horizon, least=0)) for horizon in HORIZONS},
        **{f"ours_{horizon}s_warm": (lambda horizon=horizon: ours(horizon, least=1)) for horizon in HORIZONS},
    }
    figures = {"fixed_at_most": play(setting, None), **{name: play(setting, make()) for name, make in known.items()}}
    assumed = {
        "most": MAXIMUM,
        "slots": SLOTS,
        "timers": TIMERS,
        "process_seconds": PROCESS_SECONDS,
        "gigabytes_a_second": GIGABYTES_A_SECOND,
    }
    result = {"trace": TRACE.name, "times": setting.times.source, "assumed": assumed, "policies": figures}
    save("autoscaling", result, packages=("ray", "numpy"))
    sys.stdout.write(json.dumps(figures, indent=2) + "\n")


def burst_setting() -> Scenario:
    return Scenario(
        read_model(TRACE, Traffic),
        {"ltx2": ltx2_without_weights("2.3", "distilled")},
        read_model(EXAMPLES / "times.yaml", Times),
        read_model(EXAMPLES / "pools.yaml", Pools),
        SLOTS,
    )


class Policy:
    """A policy with its config. `look` sees the simulation before each decision."""

    def __init__(self, config: AutoscalingConfig, decide: Decide, look: Callable[[Elastic], None] = lambda run: None) -> None:
        self.config, self.decide, self.look = config, decide, look


def serves_own(config: AutoscalingConfig) -> Policy:
    """Scale each deployment by itself, as Serve does without an application's policy."""
    wrapped = ray_internals.wrap_policy.load()(serve_policies.default_autoscaling_policy)
    states: dict[Any, Any] = {}

    def decide(contexts: Mapping[Any, AutoscalingContext]) -> dict[Any, int]:
        counts: dict[Any, int] = {}
        for place, context in contexts.items():
            context.policy_state = states.get(place, {})
            counts[place], states[place] = wrapped(context)
        return counts

    return Policy(config, decide)


def ours(horizon: float, *, least: int) -> Policy:
    records: list[LiveWork] = []

    class DelayedPolicy(WorkPolicy):
        def _live_work(self, application: str | None) -> LiveWork | None:
            return records[-LAG - 1] if len(records) > LAG else ()

    wrapped = ray_internals.wrap_application_policy.load()(DelayedPolicy(horizon_seconds=horizon))
    states: dict[Any, Any] = {}

    def decide(contexts: Mapping[Any, AutoscalingContext]) -> dict[Any, int]:
        for place, context in contexts.items():
            context.policy_state = states.get(place, {})
        counts, found = wrapped(dict(contexts))
        states.update(found)
        return counts

    return Policy(AutoscalingConfig(min_replicas=least, **TIMERS), decide, lambda run: records.append(run.live_work()))


def play(setting: Scenario, policy: Policy | None) -> dict[str, Any]:
    """Simulate the trace with a policy, or with all replicas all the time."""
    ready = MAXIMUM if policy is None else dict.fromkeys(MAXIMUM, policy.config.min_replicas)
    lines = [Line(stage, cold_start(setting, stage), ready[stage]) for _, stage in setting.deployments]
    run = Elastic(setting, lines, lambda run: policy and scale(run, policy))
    with patch.object(serve_policies, "time", SimpleNamespace(time=lambda: run.now)):
        return summary(setting, run, run.run())


def cold_start(setting: Scenario, stage: str) -> float:
    return PROCESS_SECONDS + setting.pools.resources_of(stage).memory_gb / GIGABYTES_A_SECOND


def scale(run: Elastic, policy: Policy) -> None:
    policy.look(run)
    contexts = {line.stage: context(run, line, policy.config) for line in run.lines}
    counts = policy.decide(contexts)
    for line in run.lines:
        line.scale(min(max(math.ceil(counts.get(line.stage, line.target)), policy.config.min_replicas), MAXIMUM[line.stage]), run.now)


def context(run: Elastic, line: Line, config: AutoscalingConfig) -> AutoscalingContext:
    return AutoscalingContext(
        deployment_id=cast(Any, line.stage),  # no policy reads it
        deployment_name=line.stage,
        app_name="ltx2",
        current_num_replicas=line.ready,
        target_num_replicas=line.target,
        running_replicas=[],
        total_num_requests=line.ongoing_of_late(config.look_back_period_s),
        total_queued_requests=None,
        aggregated_metrics=None,
        raw_metrics=None,
        capacity_adjusted_min_replicas=config.min_replicas,
        capacity_adjusted_max_replicas=MAXIMUM[line.stage],
        policy_state={},
        last_scale_up_time=None,
        last_scale_down_time=None,
        current_time=run.now,
        config=config,
    )


def summary(setting: Scenario, run: Elastic, outcome: Outcome) -> dict[str, Any]:
    latency = outcome.latency
    share = {line.stage: setting.pools.resources_of(line.stage).gpus for line in run.lines}
    price = {line.stage: setting.pools.of(line.stage).price for line in run.lines}
    spent = {line.stage: line.replica_seconds for line in run.lines}
    return {
        "jobs": len(latency),
        "p50": round(float(np.quantile(latency, 0.5)), 1),
        "p95": round(float(np.quantile(latency, 0.95)), 1),
        "worst": round(float(latency.max()), 1),
        "replica_seconds": round(sum(spent.values())),
        "price": round(sum(spent[stage] * share[stage] * price[stage] / 3600 for stage in spent), 2),
        "busy": round(float(outcome.busy_seconds.sum()) / sum(spent.values()), 3),
        "replica_seconds_by_stage": {stage: round(seconds) for stage, seconds in spent.items()},
    }


if __name__ == "__main__":
    main()
