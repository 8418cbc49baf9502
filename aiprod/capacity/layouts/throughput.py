"""Compute the throughput of an assignment of processes to GPUs, assuming that the queue is never empty.

The router sends a call to the replica with the least work, regardless of what else runs on that replica's GPU. So a
deployment's work is assumed to spread over its GPUs in proportion to their speed.
Processes on one GPU get equal time slices: while one process computes for a second, each other process takes at most a second.
"""

import math
from collections import defaultdict
from collections.abc import Mapping, Sequence
from dataclasses import dataclass

from aiprod.capacity.gpus import GPUKind
from aiprod.capacity.layouts.processes import GPUTime, Process, divide_memory
from aiprod.capacity.pools import Pool

MIN_SECONDS = 1e-9  # time assumed for a stage without work


@dataclass(frozen=True, eq=False)
class GPUSupply:
    """Describes the GPUs that are available in one of the user's pools."""

    pool: Pool
    gpu_kind: GPUKind
    count: int
    speed: float  # the videos a second that one of these GPUs would make if it had unlimited memory


@dataclass(frozen=True)
class Assignment:
    """Assigns the same `processes` to each of `count` GPUs from one supply. A list of assignments is an "arrangement".

    `pool` is the name of the pool that the layout plans for these GPUs.
    On a node with a multi-GPU replica, `positions` says which of the node's GPUs these are.
    """

    supply: GPUSupply
    count: int
    processes: tuple[Process, ...]
    pool: str = ""
    positions: tuple[int, ...] = ()


@dataclass(frozen=True)
class SteadyState:
    """The steady state of an arrangement (`assignments`), which finishes one video every `period` seconds.

    budgets     the bytes of working memory, beyond its weights, that a process may use on each of its GPUs
    seconds     the GPU time that each replica of a process takes in one `period`
    bottleneck  the process that limits the throughput
    computing   the sum of all GPUs' speeds, each weighted by its utilization
    """

    assignments: Sequence[Assignment]
    budgets: Mapping[Process, float]
    seconds: Mapping[Process, float]
    period: float
    bottleneck: Process
    computing: float

    def replicas(self, process: Process) -> int:
        return sum(assignment.count for assignment in self.assignments if process in assignment.processes)


def find_steady_state(assignments: Sequence[Assignment], budgets: Mapping[Process, float] | None = None) -> SteadyState:
    """Compute an arrangement's steady state. Without `budgets`, the processes on each GPU divide its free memory."""
    budgets = budgets or _min_budgets(assignments)
    times: dict[tuple[Process, GPUSupply], GPUTime] = {}
    # The videos a second that each process could serve on the GPUs of each assignment.
    rates = defaultdict[Process, list[tuple[Assignment, float]]](list)
    for assignment in assignments:
        for process in assignment.processes:
            time = times[process, assignment.supply] = process.time_on(assignment.supply.gpu_kind, budgets[process])
            rates[process].append((assignment, assignment.count / max(time.total, MIN_SECONDS)))
    seconds = {process: 1 / sum(rate for _, rate in own) for process, own in rates.items()}

    # A process's period is its own time, plus the time slices that the other processes on its GPUs take meanwhile.
    periods = defaultdict[Process, float](float)
    computed = 0.0
    for process, own in rates.items():
        for assignment, rate in own:
            fraction = rate * seconds[process]  # of the process's work, which these GPUs do
            slices = sum(min(seconds[each], seconds[process]) for each in assignment.processes)
            periods[process] += fraction * slices
            computed += fraction * times[process, assignment.supply].computing * assignment.supply.speed
    bottleneck = max(periods, key=periods.__getitem__)
    period = max(periods[bottleneck], computed / sum(assignment.count * assignment.supply.speed for assignment in assignments))
    return SteadyState(assignments, budgets, seconds, period, bottleneck, computed / period)


def _min_budgets(assignments: Sequence[Assignment]) -> dict[Process, float]:
    """Return the memory budget of each process on its fullest GPU, since its replicas have one config."""
    budgets: dict[Process, float] = {}
    for assignment in assignments:
        for process, budget in divide_memory(assignment.processes, assignment.supply.gpu_kind).items():
            budgets[process] = min(budget, budgets.get(process, math.inf))
    return budgets
