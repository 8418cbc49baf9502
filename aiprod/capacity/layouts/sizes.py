"""Turn the planner's chosen assignment of processes to GPUs into a `Layout`.

The layout has the deployments, the sizes of the nodes, and the expected throughput and GPU utilization.
"""

import math
from collections import Counter
from collections.abc import Iterator, Sequence
from itertools import accumulate, islice

from aiprod.capacity.gpus import format_bytes
from aiprod.capacity.layouts.arrangements import remove_surplus_replicas
from aiprod.capacity.layouts.costs import ModelCost, Variant
from aiprod.capacity.layouts.cpu_stages import CPUStage, find_cpu_stages
from aiprod.capacity.layouts.layout import HOST_BOTTLENECK, MAX_THREADS, TARGET_GPU_UTILIZATION, Deployment, Layout, Machine, StageId
from aiprod.capacity.layouts.processes import JOBS_PER_GPU, Process
from aiprod.capacity.layouts.throughput import Assignment, GPUSupply, SteadyState
from aiprod.capacity.memory.host_memory import node_bytes
from aiprod.capacity.pools import Pool
from aiprod_components.devices.vae_memory import ALLOCATOR_OVERHEAD, CUDA_CONTEXT_GB
from deployments.config.defaults import MAX_BATCH_SIZE

RAY_UNITS = 10_000  # Ray counts GPU requests in ten-thousandths of a GPU
# Some deployments take turns on a GPU: the autoscaler stops a replica of one, and starts a replica of another.
# This is their `num_gpus`. It is above half, so that Ray never puts two such replicas on one GPU.
SWAPPING_FRACTION = 0.6
# The min number of jobs in progress (slots): enough for a full batch in the denoiser, one job before it and one after it.
BATCH_SLOTS = MAX_BATCH_SIZE + 2
# Two reasons why a layout with multi-GPU replicas leaves GPU time unused, as shown to users in `Layout.limit`.
# The second is given if the bottleneck is a process that several stages share.
GROUPS_LIMIT = "the groups of ranks, which divide the GPUs in larger parts than single replicas"
SHARED_GROUP_LIMIT = "the ranks' exchanges, and the stages that use no ranks"


def size_layout(
    models: Sequence[ModelCost],
    variants: Sequence[Variant],
    full: SteadyState,
    supplies: Sequence[GPUSupply],
    machine: Machine | None,
) -> Layout:
    """Build the layout for the chosen assignment.

    models    the costs of the models to serve
    variants  the memory-saving options that were chosen, one set for each model
    full      the assignment and its throughput, with every stage still on every GPU that may run it
    supplies  the available GPUs
    machine   the one machine to plan for, or None for a cluster

    Stages with little work need fewer replicas than they have in `full`. Their surplus replicas are removed first.
    """
    steady_state = remove_surplus_replicas(full)
    model_variants = list(zip(models, variants, strict=True))
    stages = {StageId(model.name, stage): cost for model, variant in model_variants for stage, cost in variant.stages.items()}
    cpu_stages = find_cpu_stages(stages, steady_state, supplies[0].gpu_kind)
    # The CPU seconds to encode one video, and of stages without a GPU. The keys of `steady_state.seconds` are the processes.
    host_seconds = sum(each.host_seconds for each in steady_state.seconds) + sum(each.cpu_seconds for each in cpu_stages)
    cores = _given_cores(steady_state, cpu_stages) if machine is None else machine.cores  # the cores available for encoding
    period = max(steady_state.period, host_seconds / cores)  # seconds between two videos, limited by the GPUs or by encoding
    total_speed = sum(each.count * each.speed for each in supplies)
    gpu_bound_utilization = steady_state.computing / total_speed  # GPU utilization, if encoding keeps up
    utilization = gpu_bound_utilization * steady_state.period / period  # lower if the GPUs wait for encoding
    needed_cores = host_seconds / steady_state.period  # the cores with which encoding keeps up
    has_groups = any(each.ranks > 1 for each in steady_state.seconds)  # whether any replica spans several GPUs
    group_limit = SHARED_GROUP_LIMIT if steady_state.bottleneck.is_shared else GROUPS_LIMIT
    # If the utilization is below the target, collect the reasons. The GPUs may idle because of multi-GPU replicas or
    # else for lack of GPU memory. They may also wait for encoding.
    limits: list[str] = []
    if gpu_bound_utilization < TARGET_GPU_UTILIZATION:
        limits.append(group_limit if has_groups else _memory_limit(steady_state, supplies, machine))
    if utilization < min(TARGET_GPU_UTILIZATION, gpu_bound_utilization) and period > steady_state.period:
        busy = "".join(f" with {each.stage_id}" for each in cpu_stages if each.seconds)
        limits.append(f"the host: encoding{busy} needs {needed_cores:.1f} cores, and has {cores:g}")

    # List the deployments in the order of the models and their stages.
    order = list(stages)
    processes = sorted(steady_state.seconds, key=lambda each: order.index(next(iter(each.stages))))
    deployments = [_deployment(each, steady_state, full, supplies, period=period) for each in processes]
    deployments += [each.deployment(period) for each in cpu_stages]
    is_shared = all(each.is_shared for each in processes)
    if not is_shared:
        unloaded = [StageId(model.name, stage) for model in models for stage in model.unloaded]
        deployments += [Deployment(str(stage_id), (stage_id,), {}, gpus=0, busy=0) for stage_id in unloaded]
    gpus = sum(assignment.count for assignment in steady_state.assignments)
    pools = sorted({assignment.pool for assignment in steady_state.assignments})
    jobs_on_cpus = sum(each.replicas(period) for each in cpu_stages if each.cpu_seconds)
    return Layout(
        form="shared" if is_shared else "pools",
        families=tuple({**model.args, **variant.options} for model, variant in model_variants),
        options={model.name: variant.options for model, variant in model_variants},
        videos={model.name: model.video for model in models if model.video},
        pools=tuple(_pool(name, steady_state, full, cpu_stages, period=period) for name in pools),
        gpu_kinds=tuple(each.gpu_kind for each in supplies for _ in range(each.count)),
        unused=_unused(steady_state, supplies),
        deployments=tuple(deployments),
        videos_per_hour=3600 / period,
        use=utilization,
        bottleneck=HOST_BOTTLENECK if period > steady_state.period else _slowest_stage(steady_state),
        limit="; ".join(limits) or None,
        moves=any(each.moves_on(assignment.supply.gpu_kind) for assignment in steady_state.assignments for each in assignment.processes),
        cores=needed_cores,
        slots=max(JOBS_PER_GPU * gpus + math.ceil(min(needed_cores, gpus)), BATCH_SLOTS) + jobs_on_cpus,
        is_fixed=machine is not None,
    )


def _unused(steady_state: SteadyState, supplies: Sequence[GPUSupply]) -> dict[str, int]:
    left = {each.pool.name: each.count for each in supplies}
    for assignment in steady_state.assignments:
        left[assignment.supply.pool.name] -= assignment.count
    return {name: count for name, count in left.items() if count}


def _given_cores(steady_state: SteadyState, cpu_stages: Sequence[CPUStage]) -> float:
    """Return the cores beside the GPUs that decode; infinity where the planner chooses them."""
    pools = {each.pool for each in cpu_stages if each.cpu_seconds}
    assignments = [
        assignment
        for assignment in steady_state.assignments
        if assignment.pool in pools or any(each.host_seconds for each in assignment.processes)
    ]
    return sum(assignment.count * (_cpus_a_gpu(assignment.supply.pool) or math.inf) for assignment in assignments) or math.inf


def _cpus_a_gpu(pool: Pool) -> int | None:
    return pool.cpus and max(pool.cpus // (pool.gpus or 1), 1)


def _slowest_stage(steady_state: SteadyState) -> str:
    process = steady_state.bottleneck
    if not process.is_shared:
        return process.name
    sheet = next(assignment.supply.gpu_kind.timing_key for assignment in steady_state.assignments if process in assignment.processes)
    return str(max(process.stages, key=lambda stage_id: process.stages[stage_id].ways[0].seconds[sheet]))


def _memory_limit(steady_state: SteadyState, supplies: Sequence[GPUSupply], machine: Machine | None) -> str:
    """Say which lack of memory keeps the GPUs idle. If everything fitted on each GPU, none would be."""
    gpu = min((each.gpu_kind for each in supplies), key=lambda gpu: gpu.memory_gb)
    processes = list(steady_state.seconds)
    idle = sum(_unused(steady_state, supplies).values())
    is_shared = steady_state.bottleneck.is_shared
    peaks = [each.peak_on(gpu) if is_shared else each.min_bytes for each in processes]
    offloaded = sum(each.offloaded for each in processes)
    if idle and not all(gpu.fits(each.min_bytes) for each in processes):
        effect = f"so {idle} of the GPUs can take no work"
    elif idle and machine is not None and (offloaded or steady_state.bottleneck.moves_on(gpu)):
        ram = format_bytes(machine.ram)
        effect = f"and {ram} of RAM cannot hold the weights for {idle} of the GPUs"
    elif offloaded:
        effect = "so it waits for offloaded weights"
    elif len(processes) == 1:
        effect = "so it waits while weights take turns"
    else:
        effect = f"so not every GPU can help {steady_state.bottleneck.name}"
        roomy = (each.weights + max(cost.ways[0].working for cost in each.stages.values()) for each in processes)
        peaks = list(roomy)
    needed = ALLOCATOR_OVERHEAD * (sum(peaks) + offloaded) + len(processes) * CUDA_CONTEXT_GB * 1e9
    sizes = f"all stages together need {format_bytes(needed)}, and a GPU has {gpu.memory_gb:.4g} GB"
    return f"GPU memory: {sizes}, {effect}"


def _deployment(
    process: Process,
    steady_state: SteadyState,
    full: SteadyState,
    supplies: Sequence[GPUSupply],
    *,
    period: float,
) -> Deployment:
    own = [assignment for assignment in steady_state.assignments if process in assignment.processes]
    positions = tuple(sorted({each for assignment in own for each in assignment.positions}))
    pools = {assignment.pool for assignment in steady_state.assignments if not assignment.positions}
    swapping = {pool for pool in pools if process in _members(pool, steady_state, full)[1]}
    on_gpus = Counter(dict.fromkeys(swapping, 0))
    for assignment in own:
        on_gpus[assignment.pool] += assignment.count
    replicas = {pool: count // process.ranks for pool, count in on_gpus.items()}
    gpu_indices = [
        gpu for assignment, numbers in _number_gpus(steady_state, supplies) if process in assignment.processes for gpu in numbers
    ]
    gpus = int(process.ranks > 1) if positions else min(_fraction_of(process, pool, steady_state, full) for pool in replicas)
    budget = steady_state.budgets[process]
    return Deployment(
        name=process.name,
        stage_ids=tuple(process.stages),
        replicas=dict(sorted(replicas.items())),
        gpus=gpus,
        busy=steady_state.seconds[process] / period if process.work else 0.0,
        gpu_indices=tuple(sorted(gpu_indices)),
        swaps_gpus=bool(swapping),
        budget=budget if process.tiles and gpus < 1 else None,
        batch=_largest_batch(process, budget) if process.is_sampler and gpus < 1 else None,
        loaded=max(process.weights, process.offloaded),
        ranks=process.ranks,
        positions=() if process.ranks > 1 else positions,
        is_shared=process.is_shared,
    )


def _number_gpus(steady_state: SteadyState, supplies: Sequence[GPUSupply]) -> Iterator[tuple[Assignment, list[int]]]:
    """Yield each assignment with the numbers of its GPUs. Those of a group of ranks follow each other."""
    starts = accumulate((each.count for each in supplies), initial=0)
    next_gpu = dict(zip((each.pool.name for each in supplies), starts, strict=False))

    def take(assignment: Assignment, count: int) -> range:
        first = next_gpu[assignment.supply.pool.name]
        next_gpu[assignment.supply.pool.name] += count
        return range(first, first + count)

    gpus_by_pool: dict[str, range] = {}
    free: dict[tuple[str, tuple[int, ...]], Iterator[int]] = {}
    for assignment in steady_state.assignments:
        if not assignment.positions:
            yield assignment, list(take(assignment, assignment.count))
            continue
        if assignment.pool not in gpus_by_pool:
            gpus_by_pool[assignment.pool] = take(
                assignment, sum(each.count for each in steady_state.assignments if each.pool == assignment.pool)
            )
        firsts = gpus_by_pool[assignment.pool][:: _ranks_in(assignment)]
        gpus = free.setdefault(
            (assignment.pool, assignment.positions), iter([first + each for each in assignment.positions for first in firsts])
        )
        yield assignment, list(islice(gpus, assignment.count))


def _ranks_in(assignment: Assignment) -> int:
    return max(each.ranks for each in assignment.processes)


def _members(pool: str, steady_state: SteadyState, full: SteadyState) -> tuple[set[Process], set[Process]]:
    """Return the processes that may be together on any GPU of a pool, and those that replace each other there."""
    present = {each for assignment in steady_state.assignments if assignment.pool == pool for each in assignment.processes}
    possible = [set(assignment.processes) for assignment in full.assignments if assignment.pool == pool]
    everywhere = possible[0].intersection(*possible)
    return present & everywhere, present.union(*possible) - everywhere


def _fraction_of(process: Process, pool: str, steady_state: SteadyState, full: SteadyState) -> float:
    """Return a fraction of a GPU with which all replicas find a GPU, in whatever order they start."""
    together, swapping = _members(pool, steady_state, full)
    if process in swapping:
        return SWAPPING_FRACTION if together else 1
    return equal_fraction(len(together), of=1 - SWAPPING_FRACTION if swapping else 1)


def equal_fraction(count: int, *, of: float = 1) -> float:
    """Divide a fraction of a GPU, rounding down."""
    return round(RAY_UNITS * of) // count / RAY_UNITS


def _largest_batch(process: Process, budget: float) -> int:
    """Return the largest batch that stays within a memory budget.

    A replica admits requests by the memory that is free at the moment. So without a limit a batch
    could take what a neighbour needs meanwhile.
    """
    batch = MAX_BATCH_SIZE
    while batch > 1 and batch * process.working > budget:
        batch //= 2  # a replica tries powers of two
    return batch


def _pool(name: str, steady_state: SteadyState, full: SteadyState, cpu_stages: Sequence[CPUStage], *, period: float) -> Pool:
    """Return a pool of nodes with one GPU or one group of ranks, large enough for any replicas that Ray puts there."""
    assignments = [assignment for assignment in steady_state.assignments if assignment.pool == name]
    given = assignments[0].supply.pool
    gpus = _ranks_in(assignments[0])
    if gpus > 1:
        positions = {each: len(assignment.positions) for assignment in assignments for each in assignment.processes}
        nodes = [
            [
                each
                for each, maximum in positions.items()
                for _ in range(gpus if each.ranks > 1 else min(maximum, steady_state.replicas(each)))
            ]
        ]
    else:
        together, swapping = _members(name, steady_state, full)
        nodes = [[*together, each] for each in swapping] or [list(together)]
    count = sum(assignment.count for assignment in assignments) // gpus
    # The replicas without a GPU on each node.
    on_cpu = [each for each in cpu_stages if each.pool == name for _ in range(math.ceil(each.replicas(period) / count))]
    buffers = [each.cost.buffers for each in on_cpu]
    size = max(node_bytes([*(each.ram_on(given.gpu_kind) for each in node), *buffers]) for node in nodes)
    cores = 1 + max(sum(_cores(each, steady_state) for each in node) for node in nodes) + sum(each.cpu_seconds > 0 for each in on_cpu)
    given_min = count * given.min // given.max
    sizes = {
        "name": name,
        "part_of": given.part_of or (given.name if name != given.name else None),
        "gpus": gpus,
        "min": max(min(len(nodes), count), given_min),
        "max": count,
        "cpus": gpus * (_cpus_a_gpu(given) or 0) or cores,
        "memory": f"{max(math.ceil(size / 2**30), gpus * given.gibibytes_a_gpu)}Gi",
        "price_per_hour": given.price or given.price_per_hour,  # a given 0 is a price
        "stages": {},
    }
    return given.model_copy(update=sizes)


def _cores(process: Process, steady_state: SteadyState) -> int:
    """Return a core that feeds the GPU, and twice those that encode on average: files come in bursts."""
    encoding = process.host_seconds / steady_state.period / steady_state.replicas(process)
    return int(process.work > 0) + min(math.ceil(2 * encoding), MAX_THREADS)
