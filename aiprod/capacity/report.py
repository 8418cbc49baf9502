"""Turn a capacity plan into its JSON report, and into the replica counts for a serve config.

A `CapacityPlan` says how many replicas each stage needs to meet a latency target (the SLO)
under some traffic, and holds the result of simulating them.
"""

from typing import Any

from aiprod.capacity.plan import CapacityPlan, MonolithPlan
from aiprod.capacity.serve_config import PlannedSizes, ServedConfig
from aiprod.capacity.simulation.model import Outcome
from aiprod.capacity.slo import QUANTILES, quantile_name


def report_of(plan: CapacityPlan, served: ServedConfig) -> dict[str, Any]:
    """Return the JSON report of a plan. `served` is the serve config that was planned for."""
    scenario = plan.scenario
    outcome = plan.verdict.outcome
    # A config may put a family's stages into one process, but the plan always gives each stage its own replicas. Tell the user.
    shared_notes = [f"{name} has a shared process; planned with pools" for name in sorted(served.shared_families)]
    return {
        "traffic": scenario.traffic.name,
        "seconds": scenario.traffic.seconds,
        "arrivals": len(outcome.arrival_table),
        "slo": str(plan.slo),
        "holds": plan.verdict.holds,  # whether the SLO is met
        "faults": list(plan.verdict.violations),
        "latency_seconds": latency_of(outcome),
        "throughput_per_minute": throughput_of(outcome, scenario.traffic.seconds),
        "stages": _stages(plan),
        "pools": _pools(plan),
        "jobs_at_once": outcome.max_jobs_at_once,
        "cost_per_hour": plan.cost_per_hour,
        "cost_per_1000_videos": plan.cost_per_1000(plan.cost_per_hour),
        # The multiple of the traffic at which the SLO is missed, and the stage that is then the bottleneck.
        "breaks_first": {
            "factor": plan.breaking_point.traffic_factor,
            "tried_up_to": plan.breaking_point.max_tried_factor,
            "stage": plan.breaking_point.bottleneck,
            "faults": list(plan.breaking_point.violations),
        },
        # For comparison: the plan for "monoliths", where each GPU holds all stages and makes one video at a time.
        "monolith": None if plan.monolith is None else _monolith(plan, plan.monolith),
        "sources": {"times": scenario.times.source, "pools": scenario.pools.source},
        "notes": [*served.missing_file_notes.values(), *shared_notes],
    }


def latency_of(outcome: Outcome) -> dict[str, float]:
    """Return the simulated latencies in seconds, by the quantile's name, such as "p95"."""
    return {quantile_name(quantile): round(outcome.quantile(quantile), 4) for quantile in QUANTILES}


def throughput_of(outcome: Outcome, seconds: float) -> float:
    """Return the videos completed per minute.

    `seconds` is how long the traffic lasts. If the last video is completed later than that, its time is used instead.
    """
    done = outcome.done_at[outcome.completed]
    return 0.0 if not len(done) else round(60 * len(done) / max(float(done.max()), seconds), 4)


def _stages(plan: CapacityPlan) -> list[dict[str, Any]]:
    """Return each deployment's pool, replicas, utilization, and mean wait per completed video."""
    scenario = plan.scenario
    outcome = plan.verdict.outcome
    completed = max(int(outcome.completed.sum()), 1)
    return [
        {
            "family": family,
            "stage": stage,
            "pool": scenario.pools.of(stage).name,
            "replicas": count,
            "utilisation": round(float(outcome.busy_seconds[index]) / scenario.traffic.seconds / count, 4),
            "wait_seconds": round(float(outcome.queue_wait_seconds[index].sum()) / completed, 4),
        }
        for index, ((family, stage), count) in enumerate(zip(scenario.deployments, plan.replicas, strict=True))
    ]


def _pools(plan: CapacityPlan) -> list[dict[str, Any]]:
    counts = plan.replicas_by_stage
    described: list[dict[str, Any]] = []
    for pool in plan.scenario.pools.pools:
        here = {stage: counts.get(stage, 0) for stage in pool.stages}
        if any(here.values()):
            units = pool.billed_units(here)
            kind = f"machine of {pool.cores} cores" if pool.accelerator is None else pool.accelerator
            described.append({"name": pool.name, "kind": kind, "count": units, "cost_per_hour": units * pool.price})
    return described


def _monolith(plan: CapacityPlan, monolith: MonolithPlan) -> dict[str, Any]:
    described: dict[str, Any] = {
        "accelerator": monolith.kind.accelerator,
        "memory_gb": monolith.weights_gb,
        "cannot": monolith.impossible_reason,
    }
    if monolith.verdict is None:
        return described
    cost = plan.cost_per_1000(monolith.cost_per_hour)
    return described | {
        "replicas": monolith.replicas,
        "cost_per_hour": monolith.cost_per_hour,
        "cost_per_1000_videos": cost,
        "pools_cost_of_it": None if not cost else plan.cost_per_1000(plan.cost_per_hour) / cost,
        "latency_seconds": latency_of(monolith.verdict.outcome),
        "utilisation": round(float(monolith.verdict.outcome.busy_seconds[0]) / plan.scenario.traffic.seconds / monolith.replicas, 4),
    }


def sizes_of(plan: CapacityPlan) -> PlannedSizes:
    """Return the sizes that a serve config needs."""
    scenario = plan.scenario
    seconds = dict.fromkeys(scenario.deployments, 0.0)
    visits = dict.fromkeys(scenario.deployments, 0)
    model = scenario.model()
    for graph, job in zip(scenario.graphs, model.visits_by_class, strict=True):
        for task, visit in zip(graph.tasks, job, strict=True):
            key = task.family, task.stage
            seconds[key] = max(seconds[key], visit.mean_seconds + visit.host_seconds)
        for key in visits:
            visits[key] = max(visits[key], sum((task.family, task.stage) == key for task in graph.tasks))
    replicas = dict(zip(scenario.deployments, plan.replicas, strict=True))
    return PlannedSizes(replicas, seconds, visits, plan.verdict.outcome.max_jobs_at_once)
