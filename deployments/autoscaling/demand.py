"""Estimate the seconds of work that queued and running jobs still need of each stage, from the timings of completed jobs.

A `Task` is the work of one step, in abstract units that `deployments/jobs/work.py` defines. This module learns
how many seconds a unit takes.

The timings come from running replicas, which other processes on their machines may slow down. So the capacity
planner does not use them: it needs the time of a stage that has its device to itself.
"""

from collections.abc import Iterable, Mapping
from dataclasses import dataclass, field

from aiprod_components.stage_table import MAX_HOST_CALLS
from deployments.autoscaling.live_work import JobGroup, LiveWork
from deployments.jobs.records import StepReceipt
from deployments.jobs.work import Task

NEWEST_WEIGHT = 0.05  # weight of the latest call in the exponential moving average
FLOOR_SECONDS = 0.02  # no call is estimated to take less than this


@dataclass
class Rates:
    """Tracks seconds per unit of work, by family and stage, as a moving average over finished calls."""

    floor: float = FLOOR_SECONDS  # min estimate for a call, in seconds
    # Maps (family, stage) to (seconds per call, units per call). Each value is a weighted sum over past calls: their moving average.
    # The ratio of the two values is the rate.
    _sums: dict[tuple[str, str], tuple[float, float]] = field(default_factory=dict)

    def note(self, family: str, stage: str, *, units: float, seconds: float) -> None:
        """Add one finished call to the averages."""
        if units > 0:  # a call without work tells nothing about speed
            mean_seconds, mean_units = self._sums.get((family, stage), (seconds, units))
            self._sums[family, stage] = (
                mean_seconds + NEWEST_WEIGHT * (seconds - mean_seconds),
                mean_units + NEWEST_WEIGHT * (units - mean_units),
            )

    def learn(self, tasks: Iterable[Task], receipts: Iterable[StepReceipt]) -> None:
        """Add the calls of a job. Cached results are left out, because they took no time."""
        by_step = {task.step: task for task in tasks}
        for receipt in receipts:
            if not receipt["cache_hit"] and (task := by_step.get(receipt["step"])) is not None:
                self.note(task.family, task.stage, units=task.units, seconds=replica_seconds(receipt))

    def has_timings(self, family: str) -> bool:
        """Return whether any call of the family has been added."""
        return any(known == family for known, _ in self._sums)

    def seconds(self, task: Task) -> float:
        """Estimate the time of a call. A stage without timings gets the combined rate of the family's other stages."""
        if (known := self._sums.get((task.family, task.stage))) is None:
            other_stages = [each for (family, _), each in self._sums.items() if family == task.family]
            known = sum(seconds for seconds, _ in other_stages), sum(units for _, units in other_stages)
        seconds, units = known
        return max(task.units * seconds / units if units else 0.0, self.floor)


def replica_seconds(receipt: StepReceipt) -> float:
    """Return how much of a replica's time a call has used.

    That is its time on the device, unless its CPU work is the bottleneck. A replica does the CPU work of MAX_HOST_CALLS
    calls at once.
    """
    whole = receipt["run_seconds"] + receipt.get("host_seconds", 0.0)
    return max(receipt["run_seconds"], whole / MAX_HOST_CALLS)


def seconds_left(
    tasks: Iterable[Task], rates: Rates, *, ended: Iterable[str] = (), progress: Mapping[str, float] | None = None
) -> dict[str, float]:
    """Return a job's remaining seconds by stage. `progress` has the finished fraction of running steps. Finished stages are omitted."""
    finished = set(ended)
    fractions = progress or {}
    left: dict[str, float] = {}
    for task in tasks:
        if task.step not in finished:
            left[task.stage] = left.get(task.stage, 0.0) + rates.seconds(task) * (1 - min(fractions.get(task.step, 0.0), 1.0))
    return left


def group(jobs: Iterable[tuple[float, Mapping[str, float]]], *, horizon: float = 0.0) -> LiveWork:
    """Group jobs that still need the same stages. Each item is a number of equal jobs, and the seconds that one of them needs by stage."""
    groups: dict[frozenset[str], JobGroup] = {}
    for count, left in jobs:
        known = groups.get(frozenset(left), JobGroup(0.0, dict.fromkeys(left, 0.0)))
        seconds = {stage: spent + count * left[stage] for stage, spent in known.seconds.items()}
        groups[frozenset(left)] = JobGroup(known.jobs + count, seconds, horizon)
    return tuple(found for stages, found in groups.items() if stages)
