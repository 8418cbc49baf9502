"""Simulate the latencies of layouts, and choose the one that meets a latency goal (SLO) at the highest request rate."""

from collections.abc import Sequence
from dataclasses import replace

import numpy as np

from aiprod.capacity.layouts.costs import Costs
from aiprod.capacity.layouts.layout import Goal, Latency, Layout, LayoutChoice, LayoutForm, Machine
from aiprod.capacity.layouts.planner import plan_groups, plan_layout
from aiprod.capacity.layouts.queues import queueing_model_of, requests_of
from aiprod.capacity.plan import SEARCH_ARRIVALS, densest_part, smallest
from aiprod.capacity.pools import Pool
from aiprod.capacity.simulation.simulator import simulate
from aiprod.capacity.slo import QUANTILES, Slo
from aiprod.capacity.traffic import ArrivalTable, Traffic
from aiprod_components.errors import InvalidRequestError

SHOWN_LOADS = (0.3, 0.6, 0.9)  # without a traffic file, latencies are reported at these fractions of the max throughput
TRIED_LOADS = tuple(each / 20 for each in range(1, 20))  # 5% to 95% of the max throughput: the rates at which a goal is tested
MIN_ARRIVALS = 1000  # minimum number of requests in one simulation
ARRIVALS_PER_GPU = 30  # raises that minimum for large layouts: this many requests for each GPU
THROUGHPUT_TOLERANCE = 0.02  # throughputs within this fraction count as equal; the layout with fewer GPUs per replica then wins


def with_latencies(choice: LayoutChoice, costs: Costs, traffic: Traffic | None = None) -> LayoutChoice:
    """Return the planner's choice of layout, with simulated latencies added.

    The simulation uses `traffic`. Without it, requests arrive at random, at the rates of `SHOWN_LOADS`.
    """
    # Without times or without requests, nothing can be simulated.
    if choice.times_source is None or not requests_of(costs):
        return choice
    slo = None if choice.goal is None else choice.goal.slo
    rates = [load * choice.layout.videos_per_hour for load in SHOWN_LOADS]

    def latencies(layout: Layout) -> tuple[Latency, ...]:
        if traffic is not None:
            return (simulate_traffic(costs, layout, traffic, slo),)
        return tuple(simulate_rate(costs, layout, rate, slo) for rate in rates)

    # With a goal, also simulate the alternative layout, for comparison.
    alternative_latencies = () if slo is None or choice.alternative is None else latencies(choice.alternative)
    return replace(choice, latencies=latencies(choice.layout), alternative_latencies=alternative_latencies)


def plan_for_goal(
    costs: Costs,
    pools: Sequence[Pool],
    slo: Slo,
    *,
    traffic: Traffic | None = None,
    form: LayoutForm | None = None,
    machine: Machine | None = None,
    node_gpus: int | None = None,
    only_pools: bool = False,
) -> LayoutChoice:
    """Choose a layout that meets the latency goal `slo`. If none meets it, take the fastest.

    The candidates are the layout that `plan_layout` chooses, whose replicas have one GPU each, and layouts with
    multi-GPU replicas. `form` ("shared" or "pools") is passed to `plan_layout`. With `only_pools`, several stages
    never share one multi-GPU replica.

    Raises ConfigError if nothing fits, and InvalidRequestError if latencies cannot be computed.
    """
    slo.check_has_latency()
    single_gpu_choice = plan_layout(costs, pools, form=form, machine=machine)
    if single_gpu_choice.times_source is None or not requests_of(costs):
        way_out = "name the report of `aiprod doctor --gpu` as the GPU of `aiprod capacity`, or leave --slo out"
        raise InvalidRequestError(f"slo: {slo} needs the seconds of these GPUs, which are not known; {way_out}", field="slo")
    groups = plan_groups(costs, pools, machine=machine, node_gpus=node_gpus)
    layouts = [_with_fixed_replicas(each) for each in (single_gpu_choice.layout, *groups) if not (only_pools and each.has_shared_group)]
    layout, goal = _best_at_highest_rate(costs, layouts, slo) if traffic is None else _best_for_traffic(costs, layouts, slo, traffic)
    choice = replace(single_gpu_choice, layout=layout, goal=goal)
    if layout.has_rank_groups:
        choice = replace(choice, alternative=layouts[0], no_alternative_reason=None)
    return with_latencies(choice, costs, traffic)


def simulate_traffic(costs: Costs, layout: Layout, traffic: Traffic, slo: Slo | None = None) -> Latency:
    """Simulate the densest part of a traffic whose requests the costs have. Cancelled requests do not count in its rate."""
    bodies = [request.body for _, request in requests_of(costs)]
    classes = np.array([bodies.index(each.request) for each in traffic.classes])
    whole = traffic.arrival_table()
    part = densest_part(whole)
    rate = 3600 * int(np.isinf(whole.cancelled_at).sum()) / traffic.seconds
    return _simulate(costs, layout, replace(part, class_index=classes[part.class_index]), rate, slo)


def simulate_rate(costs: Costs, layout: Layout, videos_per_hour: float, slo: Slo | None = None) -> Latency:
    """Simulate requests that arrive independently. Every rate stretches the same pattern."""
    count = min(max(MIN_ARRIVALS, ARRIVALS_PER_GPU * len(layout.gpu_kinds)), SEARCH_ARRIVALS)
    rng = np.random.default_rng(0)
    gaps = rng.exponential(size=count)
    at = np.cumsum(gaps / gaps.mean()) * 3600 / videos_per_hour
    fractions = np.array([request.share for _, request in requests_of(costs)])
    kinds = rng.choice(len(fractions), size=count, p=fractions / fractions.sum())
    return _simulate(costs, layout, ArrivalTable(at, kinds, np.full(count, np.inf)), videos_per_hour, slo)


def _simulate(costs: Costs, layout: Layout, arrival_table: ArrivalTable, rate: float, slo: Slo | None) -> Latency:
    outcome = simulate(queueing_model_of(costs, layout), arrival_table)
    quantiles = sorted({*QUANTILES, *(slo.max_seconds if slo else ())})
    return Latency(rate, len(arrival_table), outcome.quantiles(quantiles))


def _with_fixed_replicas(layout: Layout) -> Layout:
    """Keep all replicas and nodes: a video that waits for a start would miss the goal."""
    return replace(layout, pools=tuple(pool.model_copy(update={"min": pool.max}) for pool in layout.pools), has_fixed_replicas=True)


def _errors(layout: Layout, latency: Latency, slo: Slo) -> tuple[str, ...]:
    errors = slo.violations(latency.seconds_by_quantile)
    if latency.videos_per_hour > layout.videos_per_hour:
        errors.append(f"{latency.videos_per_hour:,.0f} videos an hour arrive, and it makes {layout.videos_per_hour:,.0f}")
    return tuple(errors)


def _fastest(tried: Sequence[tuple[Layout, Latency]], slo: Slo) -> tuple[Layout, Goal]:
    """Return the layout that misses a goal by the least. One that is overloaded comes last."""

    def miss(each: tuple[Layout, Latency]) -> tuple[float, float]:
        layout, latency = each
        load = max(latency.videos_per_hour / layout.videos_per_hour, 1)
        return load, max(latency.seconds_by_quantile[quantile] / limit for quantile, limit in slo.max_seconds.items())

    layout, latency = min(tried, key=miss)
    return layout, Goal(slo, _errors(layout, latency, slo))


def _best_for_traffic(costs: Costs, layouts: Sequence[Layout], slo: Slo, traffic: Traffic) -> tuple[Layout, Goal]:
    """Return the layout with the most videos among those that keep the goal for a traffic."""

    def preference(layout: Layout) -> tuple[int, int]:
        loss = max(1 - layout.videos_per_hour / layouts[0].videos_per_hour, 0)
        return int(loss / THROUGHPUT_TOLERANCE), sum(each.ranks_per_replica - 1 for each in layout.deployments)

    tried: list[tuple[Layout, Latency]] = []
    for layout in sorted(layouts, key=preference):
        latency = simulate_traffic(costs, layout, traffic, slo)
        if not _errors(layout, latency, slo):
            return layout, Goal(slo, ())
        tried.append((layout, latency))
    return _fastest(tried, slo)


def _best_at_highest_rate(costs: Costs, layouts: Sequence[Layout], slo: Slo) -> tuple[Layout, Goal]:
    """Return the layout that keeps the goal at the highest rate of arrivals; of equal ones the first."""
    rates = [load * layouts[0].videos_per_hour for load in TRIED_LOADS]
    best: Layout | None = None
    held = 0  # how many of the rates meet the goal
    tried: list[tuple[Layout, Latency]] = []
    for layout in layouts:

        def breaks(number: int, layout: Layout = layout) -> bool:
            if number == len(rates) or (number and rates[number] > layout.videos_per_hour):
                return True
            tried.append((layout, simulate_rate(costs, layout, rates[number], slo)))
            return bool(_errors(*tried[-1], slo))

        if not breaks(held):
            best = layout
            held = smallest(breaks, held + 1, len(rates))
    return _fastest(tried, slo) if best is None else (best, Goal(slo, (), rates[held - 1]))
