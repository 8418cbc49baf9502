"""Find the fewest replicas that meet a latency goal (SLO). Also find the stage that becomes the bottleneck as traffic grows.

The search simulates the traffic, and adds replicas to the stage where late videos waited longest, until the SLO
holds. Then it removes every replica that is not needed.
For comparison, it also plans "monoliths": replicas that each run all stages on one GPU.
"""

import math
from collections.abc import Callable, Sequence
from dataclasses import dataclass, field, replace
from functools import cached_property

import numpy as np

from aiprod.capacity.pools import Monolith, fewest_replicas, hourly_cost
from aiprod.capacity.simulation.model import UNLIMITED, Outcome, QueueingModel
from aiprod.capacity.simulation.scenario import Scenario, work_of
from aiprod.capacity.simulation.simulator import simulate
from aiprod.capacity.slo import Slo
from aiprod.capacity.traffic import ArrivalTable
from aiprod_components.errors import InvalidRequestError, with_hint

# For speed, the search simulates only the busiest stretch of this many requests. Its result is checked with all requests.
SEARCH_ARRIVALS = 30_000
TRAFFIC_FACTORS = (1.05, 1.1, 1.25, 1.5, 2.0, 3.0, 4.0, 8.0, 16.0)  # multiples of the traffic that are tried until the SLO breaks
# Bisection then narrows down the multiple at which the SLO breaks, until the ratio of its two bounds is at most this value.
BISECTION_RATIO = 1.01
MAX_UTILIZATION = 1 + 1e-9  # a stage is overloaded above this utilization: 100%, plus a tolerance for rounding
UNLIMITED_REPLICAS = 2**31  # a replica count that stands for no limit
# Dispatchers run a limited number of jobs at once, and each running job takes a "slot". This text names the bottleneck
# when jobs wait longer for a slot than for any stage.
SLOTS_BOTTLENECK = "the dispatcher's slots"


@dataclass(frozen=True)
class Verdict:
    """Holds the result of one simulation, judged against the SLO."""

    outcome: Outcome
    violations: tuple[str, ...]  # a message for each way in which the SLO is missed
    bottleneck: str  # the stage that is overloaded, or else has the longest waits; or SLOTS_BOTTLENECK

    @property
    def holds(self) -> bool:
        return not self.violations


@dataclass(frozen=True)
class BreakingPoint:
    """Says at how much more traffic the SLO breaks, and why."""

    traffic_factor: float | None  # the multiple of the traffic at which it breaks; None if it never did
    max_tried_factor: float  # equal to `traffic_factor` if the SLO breaks
    bottleneck: str = ""  # the stage that limits the throughput at that traffic
    violations: tuple[str, ...] = ()


@dataclass(frozen=True)
class MonolithPlan:
    """Holds the plan for monoliths, which is compared with the plan for separate stages."""

    kind: Monolith  # the GPU on which a monolith runs, and its price
    weights_gb: float  # of all stages together
    replicas: int = 0
    verdict: Verdict | None = None
    impossible_reason: str | None = None

    @property
    def cost_per_hour(self) -> float:
        return self.replicas * self.kind.price_per_hour


@dataclass(frozen=True)
class CapacityPlan:
    """Replicas of each deployment, their simulated result, and what breaks first."""

    scenario: Scenario
    slo: Slo
    replicas: tuple[int, ...]
    verdict: Verdict
    breaking_point: BreakingPoint
    monolith: MonolithPlan | None

    @property
    def replicas_by_stage(self) -> dict[str, int]:
        """Replicas of each stage, of all families together, since they share pools."""
        counts: dict[str, int] = {}
        for (_, stage), count in zip(self.scenario.deployments, self.replicas, strict=True):
            counts[stage] = counts.get(stage, 0) + count
        return counts

    @property
    def cost_per_hour(self) -> float:
        return hourly_cost(self.scenario.pools.pools, self.replicas_by_stage)

    def cost_per_1000(self, cost_per_hour: float) -> float:
        """Return the cost of 1,000 videos, when the hardware is paid for as long as the traffic lasts."""
        completed = int(self.verdict.outcome.completed.sum())
        return cost_per_hour * self.scenario.traffic.seconds / 3600 * 1000 / completed if completed else math.inf


def make_plan(scenario: Scenario, slo: Slo) -> CapacityPlan:
    """Plan replicas for an SLO. Raises InvalidRequestError when no number of replicas meets it."""
    slo.check_has_latency()
    arrival_table = scenario.traffic.arrival_table()
    if not len(arrival_table):
        seconds = scenario.traffic.seconds
        raise InvalidRequestError(f"traffic: no request arrives within its {seconds:g} seconds; make it longer", field="seconds")
    # More than one per core would slow each other down.
    maximum = [scenario.pools.of(stage).cores or UNLIMITED_REPLICAS for _, stage in scenario.deployments]
    search = Search(scenario.model(), slo, arrival_table, scenario.traffic.seconds, maximum)
    replicas = search.fewest(
        [scenario.pools.of(stage).price * scenario.pools.resources_of(stage).gpus for _, stage in scenario.deployments]
    )
    monolith = None if scenario.pools.monolith is None else _monolith(scenario, slo, scenario.pools.monolith, arrival_table)
    return CapacityPlan(scenario, slo, replicas, search.judge(replicas), find_break(scenario, search, replicas), monolith)


@dataclass(frozen=True)
class Search:
    """Searches for the fewest replicas of each stage that meet an SLO for the arrivals in `arrival_table`."""

    model: QueueingModel
    slo: Slo
    arrival_table: ArrivalTable
    traffic_seconds: float
    max_replicas: Sequence[int]
    _verdicts: dict[tuple[tuple[int, ...], bool], Verdict] = field(default_factory=dict[tuple[tuple[int, ...], bool], Verdict], init=False)

    @cached_property
    def loads(self) -> list[float]:
        """The seconds of work per second for each stage."""
        return [work / self.traffic_seconds for work in work_of(self.model, self.arrival_table)]

    @cached_property
    def min_replicas(self) -> tuple[int, ...]:
        """The fewest replicas that can do the work at all."""
        return tuple(min(fewest_replicas(load), maximum) for load, maximum in zip(self.loads, self.max_replicas, strict=True))

    @cached_property
    def searched_arrivals(self) -> ArrivalTable:
        """The densest part of the arrivals, or all of them when that part would break the SLO even without waiting."""
        part = densest_part(self.arrival_table)
        return self.arrival_table if part is self.arrival_table or self._errors_without_waiting(part) else part

    def judge(self, replicas: Sequence[int], arrival_table: ArrivalTable | None = None) -> Verdict:
        """Judge replicas by simulating all arrivals, or only `searched_arrivals`. Utilisation always counts all of them."""
        arrival_table = self.arrival_table if arrival_table is None else arrival_table
        if (key := (tuple(replicas), arrival_table is self.arrival_table)) not in self._verdicts:
            self._verdicts[key] = self._judge(self.model.with_replicas(tuple(replicas)), arrival_table)
        return self._verdicts[key]

    def _judge(self, model: QueueingModel, arrival_table: ArrivalTable) -> Verdict:
        outcome = simulate(model, arrival_table)
        late = self.slo.violations(outcome.quantiles(self.slo.max_seconds))
        full = _overfull(model, self.loads)
        overloads = [f"{model.queues[index].name} has {load:.1%} of the work that it can do" for index, load in full.items()]
        worst = max(full, key=full.__getitem__) if full else None
        return Verdict(outcome, (*late, *overloads), self._longest_wait(outcome) if worst is None else model.queues[worst].name)

    def _longest_wait(self, outcome: Outcome) -> str:
        """Return the stage where late jobs waited longest."""
        late = outcome.late(self._limit_seconds)
        waits = outcome.queue_wait_seconds[:, late].sum(axis=1)
        worst = int(np.argmax(waits))
        return SLOTS_BOTTLENECK if outcome.slot_wait_seconds[late].sum() > waits[worst] else self.model.queues[worst].name

    @property
    def _limit_seconds(self) -> float:
        return min(self.slo.max_seconds.values())

    def fewest(self, prices: Sequence[float]) -> tuple[int, ...]:
        """Find the fewest replicas; with shared cores that cannot meet the SLO, the best ones.

        Raises InvalidRequestError when one video alone breaks the SLO.
        """
        if late := self._errors_without_waiting(self.arrival_table):
            longest = self.model.queues[int(np.argmax(self.loads))].name
            reason = f"{late[0]} even if no video waits for another, so more replicas do not help"
            hint = f"allow more time, or make {longest} faster, which has most of the work"
            raise InvalidRequestError.about("slo", reason, hint=hint, separator=": ")
        found = self._remove_replicas(
            self._add_replicas(self.min_replicas, self.searched_arrivals), self.min_replicas, self.searched_arrivals, prices
        )
        # Outside the densest part, other stages may need more replicas.
        enough = found if len(self.searched_arrivals) == len(self.arrival_table) else self._add_replicas(found, self.arrival_table)
        return found if enough == found else self._remove_replicas(enough, found, self.arrival_table, prices)

    def _errors_without_waiting(self, arrival_table: ArrivalTable) -> list[str]:
        """Return the SLO violations that remain when no job waits for another."""
        queues = tuple(replace(queue, machine_index=None) for queue in self.model.queues)
        outcome = simulate(replace(self.model, machines=(), queues=queues, job_slots=UNLIMITED), arrival_table)
        return self.slo.violations(outcome.quantiles(self.slo.max_seconds))

    def _add_replicas(self, replicas: tuple[int, ...], arrival_table: ArrivalTable) -> tuple[int, ...]:
        while not (verdict := self.judge(replicas, arrival_table)).holds:
            outcome = verdict.outcome
            waits = outcome.queue_wait_seconds[:, outcome.late(self._limit_seconds)].sum(axis=1)
            growable = [index for index, maximum in enumerate(self.max_replicas) if replicas[index] < maximum]
            if not growable or not waits[growable].any():
                break
            index = max(growable, key=waits.__getitem__)
            more = min(replicas[index] + max(replicas[index] // 4, 1), self.max_replicas[index])
            replicas = (*replicas[:index], more, *replicas[index + 1 :])
        return replicas

    def _remove_replicas(
        self, replicas: tuple[int, ...], minimum: tuple[int, ...], arrival_table: ArrivalTable, prices: Sequence[float]
    ) -> tuple[int, ...]:
        """Remove replicas, from the most expensive stage on, until one less anywhere would break the SLO."""
        if not (verdict := self.judge(replicas, arrival_table)).holds:  # more than the fewest only where they lower the latency
            tightest = min(self.slo.max_seconds)
            few = self.judge(minimum, arrival_table).outcome.quantile(tightest)
            return replicas if verdict.outcome.quantile(tightest) < few * 0.99 else minimum
        before: tuple[int, ...] = ()
        while before != replicas:
            before = replicas
            for index in sorted(range(len(replicas)), key=prices.__getitem__, reverse=True):

                def is_enough(count: int, index: int = index) -> bool:
                    return self.judge((*replicas[:index], count, *replicas[index + 1 :]), arrival_table).holds  # noqa: B023

                fewer = smallest(is_enough, minimum[index], replicas[index])
                replicas = (*replicas[:index], fewer, *replicas[index + 1 :])
        return replicas


def smallest(is_enough: Callable[[int], bool], minimum: int, maximum: int) -> int:
    """Find the smallest sufficient number from `minimum` to `maximum` by bisection; `maximum` must be sufficient."""
    while minimum < maximum:
        middle = (minimum + maximum) // 2
        if is_enough(middle):
            maximum = middle
        else:
            minimum = middle + 1
    return maximum


def find_break(scenario: Scenario, search: Search, replicas: Sequence[int]) -> BreakingPoint:
    """Increase the traffic until the SLO breaks."""

    def judge(factor: float) -> Verdict:
        denser = search if factor == 1 else replace(search, arrival_table=scenario.traffic.scaled(factor).arrival_table())
        return denser.judge(replicas, denser.searched_arrivals)

    holding = 1.0
    broken = None
    for factor in (1.0, *TRAFFIC_FACTORS):
        if not (verdict := judge(factor)).holds:
            broken = factor, verdict
            break
        holding = factor
    if broken is None:
        return BreakingPoint(None, TRAFFIC_FACTORS[-1])
    factor, verdict = broken
    while factor > holding * BISECTION_RATIO:
        middle = (holding + factor) / 2
        if (found := judge(middle)).holds:
            holding = middle
        else:
            factor = middle
            verdict = found
    return BreakingPoint(factor, factor, verdict.bottleneck, verdict.violations)


def _monolith(scenario: Scenario, slo: Slo, kind: Monolith, arrival_table: ArrivalTable) -> MonolithPlan:
    memory = scenario.memory_gb
    if kind.memory_gb is not None and memory > kind.memory_gb:
        reason = f"the weights of all stages are {memory:g} GB, and one {kind.accelerator} has {kind.memory_gb:g}"
        return MonolithPlan(kind, memory, impossible_reason=reason)
    search = Search(scenario.monolith(kind), slo, arrival_table, scenario.traffic.seconds, max_replicas=[UNLIMITED_REPLICAS])
    try:
        replicas = search.fewest([kind.price_per_hour])
    except InvalidRequestError as error:
        return MonolithPlan(kind, memory, impossible_reason=with_hint(error.predicate, error.hint))
    return MonolithPlan(kind, memory, replicas[0], search.judge(replicas))


def densest_part(arrival_table: ArrivalTable) -> ArrivalTable:
    """Return the densest `SEARCH_ARRIVALS` arrivals, which are few enough to simulate repeatedly."""
    if len(arrival_table) <= SEARCH_ARRIVALS:
        return arrival_table
    spans = arrival_table.arrived_at[SEARCH_ARRIVALS:] - arrival_table.arrived_at[:-SEARCH_ARRIVALS]
    begin = int(np.argmin(spans))
    part = slice(begin, begin + SEARCH_ARRIVALS)
    start = arrival_table.arrived_at[begin]
    return ArrivalTable(arrival_table.arrived_at[part] - start, arrival_table.class_index[part], arrival_table.cancelled_at[part] - start)


def _overfull(model: QueueingModel, loads: Sequence[float]) -> dict[int, float]:
    """Return the utilisation of overloaded stages; for an overloaded machine, that of the stage with most of its work."""
    full = {index: load / queue.replicas for index, (load, queue) in enumerate(zip(loads, model.queues, strict=True))}
    over = {index: load for index, load in full.items() if load > MAX_UTILIZATION}
    for number, machine in enumerate(model.machines):
        on_it = {
            index: each * model.queues[index].threads for index, each in enumerate(loads) if model.queues[index].machine_index == number
        }
        if (load := sum(on_it.values()) / machine.cores) > MAX_UTILIZATION:
            over |= {max(on_it, key=on_it.__getitem__): load}
    return over
