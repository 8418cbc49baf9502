"""Report the layout that the capacity planner has chosen, and the best alternative, as JSON and as lines of text.

A layout has one of two forms: its stages share processes ("shared"), or each stage has its own GPU pool ("pools").
"""

import math
from collections.abc import Sequence
from typing import Any

from aiprod.capacity.layouts.layout import Deployment, Goal, Latency, Layout, LayoutChoice
from aiprod.capacity.pools import Pool
from aiprod.capacity.slo import quantile_name
from aiprod_components.errors import AiprodError

FORM_TITLES = {"shared": "shared processes", "pools": "a pool for each stage"}  # how reports name each form of layout


def describe_choice(choice: LayoutChoice) -> dict[str, Any]:
    """Return the chosen layout and the `alternative` that lost, as JSON. Figures are null if the stages' times are unknown."""
    is_timed = choice.times_source is not None
    if choice.alternative is None:
        alternative = {"form": _other_form(choice), "cannot": choice.no_alternative_reason}
    else:
        alternative = _describe(choice.alternative, is_timed=is_timed) | {
            "cannot": None,
            "latencies": _describe_latencies(choice.alternative_latencies),
        }
    described = _describe(choice.layout, is_timed=is_timed) | {"latencies": _describe_latencies(choice.latencies)}
    if (goal := choice.goal) is not None:  # the user has set a latency goal (SLO); report whether the layout meets it
        described |= {
            "slo": str(goal.slo),
            "holds": not goal.violations,
            "faults": list(goal.violations),
            "holds_up_to_videos_per_hour": goal.max_videos_per_hour,
        }
    return described | {"alternative": alternative, "times": choice.times_source}


def _describe_latencies(latencies: Sequence[Latency]) -> list[dict[str, Any]]:
    """Return simulated latencies as JSON. A quantile is null if no simulated video completed."""
    return [
        {
            "videos_per_hour": each.videos_per_hour,
            "arrivals": each.arrivals,
            "latency_seconds": {name: None if math.isnan(seconds) else round(seconds, 4) for name, seconds in _quantiles(each)},
        }
        for each in latencies
    ]


def _describe(layout: Layout, *, is_timed: bool) -> dict[str, Any]:
    """Return one layout as JSON. If `is_timed` is False, the figures that depend on the stages' times are null."""
    figures = {
        "videos_per_hour": layout.videos_per_hour,
        "cost_per_1000_videos": layout.cost_per_1000,
        "use": layout.gpu_utilization,
        "bottleneck": layout.bottleneck,
        "limit": layout.idle_reason,
        "encoding_cores": layout.needed_cores,
    }
    deployments = [
        {
            "name": each.name,
            "serves": [str(stage_id) for stage_id in each.stage_ids],
            "replicas": each.replicas_by_node_pool,
            "ranks": each.ranks_per_replica,
            "busy": each.utilization if is_timed else None,
        }
        for each in layout.deployments
    ]
    return {
        "form": layout.form,
        "options": layout.added_options,
        "sized_for": layout.largest_videos,
        "pools": [pool.model_dump(exclude_defaults=True) | {"max": pool.max} for pool in layout.pools],
        "unused_cards": layout.unused_gpus,
        "deployments": deployments,
        "cost_per_hour": layout.cost_per_hour,
        **(figures if is_timed else dict.fromkeys(figures)),
    }


def summary_of(layout: Layout) -> str:
    """Say in one line what form a layout has, and which options."""
    parts = [FORM_TITLES[layout.form]]
    if layout.form == "pools" and layout.has_shared_group:
        parts = ["one group of ranks for the heavy stages, and a pool for each other stage"]
    elif layout.has_rank_groups:
        parts.append("with groups of ranks")
    if layout.swaps_weights:
        parts.append("idle weights wait in RAM")
    for family, options in layout.added_options.items():
        owner = f" for {family}" if len(layout.added_options) > 1 else ""
        parts += [f"{name}: {str(value).lower()}{owner}" for name, value in options.items()]
    return ", ".join(parts)


def lines_of(choice: LayoutChoice) -> list[str]:
    """Return the layout, its deployments and its figures."""
    layout = choice.layout
    pools = ", ".join(map(_title_of, layout.pools))
    placed = [_line_of(each, choice) for each in layout.deployments if each.replicas_by_node_pool]
    why = "would add little" if choice.goal is None else "would add little within the latency goal"
    unused = [f"  left out: {count} of {pool}, which {why}" for pool, count in layout.unused_gpus.items()]
    sized = [f"memory of {name}: sized for {video}" for name, video in layout.largest_videos.items()]
    return [f"{summary_of(layout)}; on {pools}", *placed, *unused, *sized, *figures_of(choice)]


def _title_of(pool: Pool) -> str:
    nodes = f", {pool.gpus} to a node" if pool.gpus > 1 else ""
    return f"{pool.name} ({pool.max_gpus} × {pool.gpu_kind.name}{nodes})"


def _line_of(deployment: Deployment, choice: LayoutChoice) -> str:
    where = " and ".join(f"{count} on {pool}" for pool, count in deployment.replicas_by_node_pool.items() if count)
    line = f"  {deployment.name}: {where}"
    if deployment.ranks_per_replica > 1:
        line += f", {deployment.ranks_per_replica} ranks each"
    if deployment.is_on_cpu:
        line += ", without a GPU"
    if choice.times_source is not None:
        line += f", {deployment.utilization:.0%} busy"
    if choice.layout.form == "pools" and len(deployment.stage_ids) > 1:
        others = (stage_id.stage if deployment.is_shared else stage_id.family for stage_id in deployment.stage_ids[1:])
        line += f", also for {', '.join(others)}"
    return line


def figures_of(choice: LayoutChoice) -> list[str]:
    """Return the videos an hour, their price, the bottleneck and the alternative that lost."""
    if choice.times_source is None:
        return ["videos an hour are not computed: the seconds of this model on these GPUs are not known"]
    layout = choice.layout
    lines = [_line_of_throughput(layout), f"bottleneck: {layout.bottleneck}; encoding takes {layout.needed_cores:.1f} cores"]
    if layout.idle_reason is not None:
        lines.append(f"limited by {layout.idle_reason}")
    lines += [_line_of_latency(each, layout) for each in choice.latencies]
    if choice.goal is not None:
        lines.append(_line_of_goal(choice.goal))
    if choice.alternative is None:
        lines.append(f"not possible: {FORM_TITLES[_other_form(choice)]}, since {choice.no_alternative_reason}")
    else:
        lines.append(f"not chosen: {summary_of(choice.alternative)}; {_line_of_throughput(choice.alternative)}")
        lines += [f"  {_line_of_latency(each, choice.alternative)}" for each in choice.alternative_latencies]
    return [*lines, f"times: {choice.times_source}"]


def check_goal(choice: LayoutChoice) -> None:
    """Raise AiprodError if the best layout misses its latency goal."""
    if choice.goal is not None and choice.goal.violations:
        way_out = "allow more time, plan for a smaller request, or use more or faster GPUs"
        raise AiprodError(f"{_line_of_goal(choice.goal)}, in the best layout ({summary_of(choice.layout)}); {way_out}")


def _line_of_goal(goal: Goal) -> str:
    """Say whether a goal holds, and up to which rate or why not."""
    if goal.violations:
        return goal.slo.describe_miss(goal.violations)
    return f"{goal.slo} holds" + ("" if goal.max_videos_per_hour is None else f" up to {_rounded(goal.max_videos_per_hour)} videos an hour")


def _line_of_latency(latency: Latency, layout: Layout) -> str:
    rate = f"at {_rounded(latency.videos_per_hour)} videos an hour ({latency.videos_per_hour / layout.videos_per_hour:.0%} load)"
    if math.isnan(latency.seconds_by_quantile[0.5]):
        return f"{rate}: every video is cancelled"
    return f"{rate}: " + ", ".join(f"{name} {_rounded(seconds)} s" for name, seconds in _quantiles(latency))


def _quantiles(latency: Latency) -> list[tuple[str, float]]:
    return [(quantile_name(quantile), seconds) for quantile, seconds in latency.seconds_by_quantile.items()]


def _rounded(number: float) -> str:
    return f"{number:,.0f}" if number >= 100 else f"{number:.3g}"


def _line_of_throughput(layout: Layout) -> str:
    line = f"{_rounded(layout.videos_per_hour)} videos an hour, using {layout.gpu_utilization:.0%} of the GPUs"
    if layout.cost_per_hour is None:
        return line
    return f"{line}; ${layout.cost_per_hour:,.2f} an hour, ${layout.cost_per_1000:,.2f} for 1,000 videos"


def _other_form(choice: LayoutChoice) -> str:
    return "pools" if choice.layout.form == "shared" else "shared"
