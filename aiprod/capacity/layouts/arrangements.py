"""Generate candidate ways to place stages on GPUs ("arrangements"), which the planner then compares.

A `Process` is a replica process that serves one or more stages. A `GPUSupply` is one of the user's pools of GPUs.
An arrangement is a list of `Assignment`s. Each says which processes run on how many GPUs of one supply.

The ideal is to run every process on every GPU: then no GPU is idle, however long each stage takes. If GPU memory is
too small for that, there are two strategies:

1. Some processes are chosen as "riders", which are added to every GPU that has memory for them. The other processes are
   packed into groups that fit on one GPU. Each group gets a number of GPUs in proportion to its work.
2. All GPUs are divided among the samplers (the denoising stages). The other stages use the memory that is left on those GPUs.
"""

import math
from collections import Counter
from collections.abc import Callable, Iterator, Sequence
from dataclasses import replace
from itertools import product

from aiprod.capacity.gpus import GPUKind
from aiprod.capacity.layouts.processes import Process, fit_together
from aiprod.capacity.layouts.throughput import MIN_SECONDS, Assignment, GPUSupply, SteadyState, find_steady_state

Group = tuple[Process, ...]  # processes that share a GPU
PlacementRule = Callable[[Group, GPUSupply], bool]  # whether a group may run on this kind of GPU

# The planner removes surplus replicas of a stage, within two limits.
# First, the stage must stay "light": each remaining replica is busy for at most this fraction of the time.
# A busier replica would make the stage's calls queue, since the replica shares its GPU with other stages.
MAX_LIGHT_UTILIZATION = 0.25
# Second, the time per video may grow by at most this factor.
MAX_SLOWDOWN = 1.002


def arrangements(processes: Sequence[Process], supplies: Sequence[GPUSupply]) -> Iterator[list[Assignment]]:
    """Yield arrangements in which every process has a GPU. Some leave the slowest GPUs out."""
    by_speed = sorted(supplies, key=lambda each: -each.videos_per_second)

    def fits(group: Group, supply: GPUSupply) -> bool:
        return fit_together(group, supply.gpu_kind)

    def fits_with_samplers_on_fastest(group: Group, supply: GPUSupply) -> bool:
        """Return whether a group fits. A group with a sampler is allowed only on the fastest GPUs."""
        is_slow = supply.videos_per_second < by_speed[0].videos_per_second
        return fits(group, supply) and not (is_slow and any(each.is_sampler for each in group))

    # Strategy 1: try the fastest pool alone, then the two fastest, and so on, with each division into riders and groups.
    for count in range(1, len(by_speed) + 1):
        used = by_speed[:count]
        rules = (fits, fits_with_samplers_on_fastest) if count > 1 else (fits,)
        # A division is a pair (riders, groups). `dict.fromkeys` removes duplicates and keeps the order.
        divisions = dict.fromkeys(each for supply in used for each in _divisions(processes, supply.gpu_kind))
        for (riders, groups), allows in product(divisions, rules):
            without_riders = apportion(groups, used, allows)  # gives each group its GPUs
            assignments = _with_riders(without_riders, riders, allows)
            placed = {each for assignment in assignments for each in assignment.processes}
            if placed == set(processes):
                yield _with_pools(assignments)  # names the node pool of each assignment
    # Strategy 2, on the fastest pool only.
    if assignments := _beside_samplers(processes, by_speed[0], fits):
        yield assignments


def _beside_samplers(processes: Sequence[Process], supply: GPUSupply, allows: PlacementRule) -> list[Assignment]:
    """Give every GPU one sampler, plus one group of the other stages that fits beside the largest sampler.

    The GPUs of each group become a separate node pool in the layout. Autoscaling may later give a GPU of such a pool to
    another sampler. So every pair of sampler and group gets an `Assignment`, even if it starts with 0 GPUs.
    """
    busiest = sorted(processes, key=lambda each: -each.work_seconds)
    samplers = [each for each in busiest if each.is_sampler]
    others = [each for each in busiest if not each.is_sampler]
    if not samplers or not others:
        return []
    largest = max(samplers, key=lambda each: each.min_bytes)
    groups = pack(others, (largest,), supply.gpu_kind)
    sampling = apportion([(each,) for each in samplers], [supply], allows)
    beside = apportion(groups, [supply], lambda group, _: allows((largest, *group), supply))
    left = {assignment.processes: assignment.gpu_count for assignment in sampling}
    assignments: list[Assignment] = []
    for number, assignment in enumerate(sorted(beside, key=lambda assignment: -assignment.gpu_count), start=1):
        free = assignment.gpu_count
        for sampler, gpus in left.items():
            count = min(free, gpus)
            free -= count
            left[sampler] -= count
            assignments.append(Assignment(supply, count, sampler + assignment.processes, _pool_name(supply, number)))
    return assignments


def _pool_name(supply: GPUSupply, number: int) -> str:
    return supply.user_pool.name + (f"-part{number}" if number > 1 else "")


def _divisions(processes: Sequence[Process], gpu: GPUKind) -> Iterator[tuple[Group, tuple[Group, ...]]]:
    """Yield riders and groups. Riders are the smallest processes, or the busiest."""
    busiest = sorted(processes, key=lambda each: -each.work_seconds)
    smallest = sorted(processes, key=lambda each: each.min_bytes)
    orders = (smallest, [each for each in smallest if each.work_seconds], busiest)
    chosen = (order[:count] for order in orders for count in range(len(order) + 1))
    for riders in dict.fromkeys(tuple(each for each in busiest if each in some) for some in chosen):
        if riders and not fit_together(riders, gpu):
            continue
        others = [each for each in busiest if each not in riders]
        for apart in range(sum(each.work_seconds > 0 for each in others) + 1):
            alone = [(each,) for each in others[:apart]]
            yield riders, (*alone, *pack(others[apart:], riders, gpu))
        yield riders, tuple(pack(sorted(others, key=lambda each: -each.min_bytes), riders, gpu))


def pack(processes: Sequence[Process], riders: Group, gpu: GPUKind) -> list[Group]:
    """Put each process into the first group in which it fits beside the riders."""
    groups: list[Group] = []
    for process in processes:
        for number, group in enumerate(groups):
            if fit_together((*group, *riders, process), gpu):
                groups[number] = (*group, process)
                break
        else:
            groups.append((process,))
    return groups


def apportion(groups: Sequence[Group], supplies: Sequence[GPUSupply], allows: PlacementRule) -> list[Assignment]:
    """Give each group the slowest GPU that holds it, and each further GPU to the slowest group."""
    gains: dict[tuple[GPUSupply, Group], float] = {}
    for supply, group in product(supplies, groups):
        if allows(group, supply):
            seconds = sum(each.time_on(supply.gpu_kind, math.inf).total_seconds for each in group)
            gains[supply, group] = 1 / max(seconds, MIN_SECONDS)
    left = {supply: supply.gpu_count for supply in supplies}
    rates = dict.fromkeys(groups, 0.0)
    counts = Counter[tuple[GPUSupply, Group]]()

    def give(supply: GPUSupply, group: Group) -> None:
        left[supply] -= 1
        counts[supply, group] += 1
        if group:
            rates[group] += gains[supply, group]

    def homes(group: Group) -> list[GPUSupply]:
        return [supply for supply in supplies if left[supply] and (supply, group) in gains]

    for group in sorted(groups, key=lambda group: (len(homes(group)), sum(each.work_seconds for each in group))):
        if not homes(group):
            return []
        give(homes(group)[-1], group)
    for supply in supplies:
        possible = [group for group in groups if (supply, group) in gains]
        while left[supply]:
            give(supply, min(possible, key=rates.__getitem__, default=()))
    return [Assignment(supply, count, group) for (supply, group), count in counts.items()]


def _with_riders(assignments: Sequence[Assignment], riders: Group, allows: PlacementRule) -> list[Assignment]:
    filled: list[Assignment] = []
    for assignment in assignments:
        processes = assignment.processes
        for rider in riders:
            if allows((*processes, rider), assignment.supply):
                processes = (*processes, rider)
        if processes:
            filled.append(Assignment(assignment.supply, assignment.gpu_count, processes))
    return filled


def _with_pools(assignments: Sequence[Assignment]) -> list[Assignment]:
    """Name the pool of each assignment.

    Assignments get the same pool if they differ only in one process each, which runs nowhere else.
    Any GPU of the pool can then move from one
    of those processes to another.
    """
    homes = Counter(each for assignment in assignments for each in assignment.processes)
    names: dict[tuple[GPUSupply, frozenset[Process], bool], str] = {}
    numbers = Counter[GPUSupply]()
    named: list[Assignment] = []
    for assignment in sorted(assignments, key=lambda assignment: -assignment.gpu_count):
        own = [each for each in assignment.processes if homes[each] == 1]
        swaps_gpus = len(own) == 1
        staying = frozenset(assignment.processes).difference(own if swaps_gpus else ())
        key = (assignment.supply, staying, swaps_gpus)
        if key not in names:
            numbers[assignment.supply] += 1
            names[key] = _pool_name(assignment.supply, numbers[assignment.supply])
        named.append(Assignment(assignment.supply, assignment.gpu_count, assignment.processes, names[key]))
    return named


def remove_surplus_replicas(steady_state: SteadyState) -> SteadyState:
    """Return the flow with no more replicas of light stages than their seconds ask for."""
    longest = MAX_SLOWDOWN * steady_state.period_seconds
    for process in sorted(steady_state.replica_seconds, key=steady_state.replica_seconds.__getitem__):
        # A sampler keeps its GPUs, which it needs when the traffic turns to its model.
        if process.is_sampler:
            continue
        for assignments in _with_fewer(process, steady_state):
            fewer = find_steady_state(assignments, steady_state.budget_bytes)
            cores = process.host_seconds / fewer.period_seconds
            is_light = fewer.replica_seconds[process] <= MAX_LIGHT_UTILIZATION * fewer.period_seconds and cores <= fewer.replicas(process)
            if is_light and fewer.period_seconds <= longest:
                steady_state = fewer
                break
    return steady_state


def _with_fewer(process: Process, steady_state: SteadyState) -> Iterator[list[Assignment]]:
    """Yield the assignments with ever more replicas of a process, all in one pool.

    Ray chooses the GPUs within a pool, so the busiest ones are assumed.
    """
    assignments = sorted(
        steady_state.assignments, key=lambda assignment: -sum(steady_state.replica_seconds[each] for each in assignment.processes)
    )
    pools = dict.fromkeys(assignment.node_pool_name for assignment in reversed(assignments) if process in assignment.processes)
    for count, pool in product(range(1, steady_state.replicas(process)), pools):
        left = count
        changed: list[Assignment] = []
        for assignment in assignments:
            retained = min(left, assignment.gpu_count) if assignment.node_pool_name == pool and process in assignment.processes else 0
            left -= retained
            others = tuple(each for each in assignment.processes if each is not process)
            changed.append(replace(assignment, gpu_count=retained))
            changed.append(replace(assignment, gpu_count=assignment.gpu_count - retained, processes=others))
        if not left:
            yield [assignment for assignment in changed if assignment.gpu_count and assignment.processes]
