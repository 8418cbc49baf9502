"""Compute the throughput of an assignment of processes to GPUs, assuming that the queue is never empty.

The router sends a call to the replica with the least work, regardless of what else runs on that replica's GPU. So a
deployment's work is assumed to spread over its GPUs in proportion to their speed.

Processes on one GPU get equal time slices. So one second of a process's work is delayed by at most one second for each
other process on that GPU.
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
    speed: float  # the videos per second that one such GPU would make alone, if all stages fitted in its memory


@dataclass(frozen=True)
class Assignment:
    """Assigns the same `processes` to each of `count` GPUs from one supply. A list of assignments is an "arrangement".

    `pool` names the pool that these GPUs belong to in the planned layout. It may differ from the user's pool in `supply`.
    `positions` is set only on nodes with a multi-GPU replica. It has the indices of these GPUs within their node.
    """

    supply: GPUSupply
    count: int
    processes: tuple[Process, ...]
    pool: str = ""
    positions: tuple[int, ...] = ()


@dataclass(frozen=True)
class SteadyState:
    """Describes how an arrangement (`assignments`) performs under full load. It finishes one video every `period` seconds.

    budgets     by process: the bytes of working memory, beyond its weights, that it may use on each of its GPUs
    seconds     by process: the GPU time that each of its replicas takes in one `period`
    bottleneck  the process that limits the throughput
    computing   the GPU capacity in use: the sum over all GPUs of `GPUSupply.speed` times the GPU's utilization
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
