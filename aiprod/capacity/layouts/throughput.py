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

    user_pool: Pool
    gpu_kind: GPUKind
    gpu_count: int
    videos_per_second: float  # what one such GPU would make alone, if all stages fitted in its memory


@dataclass(frozen=True)
class Assignment:
    """Assigns the same `processes` to each of `gpu_count` GPUs from one supply. A list of assignments is an "arrangement"."""

    supply: GPUSupply
    gpu_count: int
    processes: tuple[Process, ...]
    node_pool_name: str = ""  # the name of these GPUs' pool in the layout; the planner may split one user's pool into several
    node_gpu_indices: tuple[int, ...] = ()  # which GPUs of their node these are; set only on nodes with a multi-GPU replica


@dataclass(frozen=True)
class SteadyState:
    """Describes how an arrangement (`assignments`) performs under full load. It finishes one video every `period_seconds`."""

    assignments: Sequence[Assignment]
    budget_bytes: Mapping[Process, float]  # the working memory, beyond its weights, that a process may use on each of its GPUs
    replica_seconds: Mapping[Process, float]  # the GPU time that each replica of a process takes in one period
    period_seconds: float
    bottleneck: Process  # limits the throughput
    used_capacity: float  # the sum over all GPUs of `GPUSupply.videos_per_second` times the GPU's utilization

    def replicas(self, process: Process) -> int:
        return sum(assignment.gpu_count for assignment in self.assignments if process in assignment.processes)


def find_steady_state(assignments: Sequence[Assignment], budget_bytes: Mapping[Process, float] | None = None) -> SteadyState:
    """Compute an arrangement's steady state. Without `budget_bytes`, the processes on each GPU divide its free memory."""
    budget_bytes = budget_bytes or _min_budgets(assignments)
    times: dict[tuple[Process, GPUSupply], GPUTime] = {}
    # The videos a second that each process could serve on the GPUs of each assignment.
    rates = defaultdict[Process, list[tuple[Assignment, float]]](list)
    for assignment in assignments:
        for process in assignment.processes:
            time = times[process, assignment.supply] = process.time_on(assignment.supply.gpu_kind, budget_bytes[process])
            rates[process].append((assignment, assignment.gpu_count / max(time.total_seconds, MIN_SECONDS)))
    seconds = {process: 1 / sum(rate for _, rate in own) for process, own in rates.items()}

    # A process's period is its own time, plus the time slices that the other processes on its GPUs take meanwhile.
    periods = defaultdict[Process, float](float)
    computed = 0.0
    for process, own in rates.items():
        for assignment, rate in own:
            fraction = rate * seconds[process]  # of the process's work, which these GPUs do
            slices = sum(min(seconds[each], seconds[process]) for each in assignment.processes)
            periods[process] += fraction * slices
            computed += fraction * times[process, assignment.supply].computing_seconds * assignment.supply.videos_per_second
    bottleneck = max(periods, key=periods.__getitem__)
    period = max(
        periods[bottleneck], computed / sum(assignment.gpu_count * assignment.supply.videos_per_second for assignment in assignments)
    )
    return SteadyState(assignments, budget_bytes, seconds, period, bottleneck, computed / period)


def _min_budgets(assignments: Sequence[Assignment]) -> dict[Process, float]:
    """Return the memory budget of each process on its fullest GPU, since its replicas have one config."""
    budget_bytes: dict[Process, float] = {}
    for assignment in assignments:
        for process, budget in divide_memory(assignment.processes, assignment.supply.gpu_kind).items():
            budget_bytes[process] = min(budget, budget_bytes.get(process, math.inf))
    return budget_bytes
