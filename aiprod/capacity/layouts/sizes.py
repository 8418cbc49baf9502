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

RAY_UNITS_PER_GPU = 10_000  # Ray counts GPU requests in ten-thousandths of a GPU
# Some deployments take turns on a GPU: the autoscaler stops a replica of one, and starts a replica of another.
# Their `num_gpus` is above half, so that Ray never puts two such replicas on one GPU.
SWAPPING_NUM_GPUS = 0.6
# Enough jobs in progress for a full batch in the denoiser, one job before it and one after it.
MIN_JOB_SLOTS = MAX_BATCH_SIZE + 2
# Texts for `Layout.idle_reason`, if a layout has multi-GPU replicas. The first says that such replicas cannot divide the GPUs finely.
# The second is for a multi-GPU replica with several stages: its GPUs wait during communication, and during single-GPU stages.
RANK_GROUPS_IDLE_REASON = "the groups of ranks, which divide the GPUs in larger parts than single replicas"
SHARED_GROUP_IDLE_REASON = "the ranks' exchanges, and the stages that use no ranks"


def size_layout(
    models: Sequence[ModelCost],
    variants: Sequence[Variant],
    untrimmed: SteadyState,
    supplies: Sequence[GPUSupply],
    machine: Machine | None,
) -> Layout:
    """Build the layout for the chosen assignment.

    models     the costs of the models to serve
    variants   the memory-saving options that were chosen, one set for each model
    untrimmed  the assignment and its throughput, with every stage still on every GPU that may run it
    supplies   the available GPUs
    machine    the one machine to plan for, or None for a cluster

    Stages with little work need fewer replicas than they have in `untrimmed`. Their surplus replicas are removed first.
    """
    steady_state = remove_surplus_replicas(untrimmed)
    model_variants = list(zip(models, variants, strict=True))
    stages = {StageId(model.name, stage): cost for model, variant in model_variants for stage, cost in variant.stages.items()}
    cpu_stages = find_cpu_stages(stages, steady_state, supplies[0].gpu_kind)
    # The CPU seconds per video, for encoding and for stages without a GPU. The keys of `replica_seconds` are the processes.
    host_seconds = sum(each.host_seconds for each in steady_state.replica_seconds) + sum(each.cpu_seconds for each in cpu_stages)
    cores = _given_cores(steady_state, cpu_stages) if machine is None else machine.cores  # the cores available for encoding
    period_seconds = max(steady_state.period_seconds, host_seconds / cores)  # between two videos, limited by the GPUs or by encoding
    total_speed = sum(each.gpu_count * each.videos_per_second for each in supplies)
    gpu_bound_utilization = steady_state.used_capacity / total_speed  # GPU utilization, if encoding keeps up
    utilization = gpu_bound_utilization * steady_state.period_seconds / period_seconds  # lower if the GPUs wait for encoding
    needed_cores = host_seconds / steady_state.period_seconds  # the cores with which encoding keeps up
    has_groups = any(each.ranks > 1 for each in steady_state.replica_seconds)  # whether any replica spans several GPUs
    group_reason = SHARED_GROUP_IDLE_REASON if steady_state.bottleneck.is_shared else RANK_GROUPS_IDLE_REASON
    # If the utilization is below the target, collect the reasons. The GPUs may idle because of multi-GPU replicas or
    # else for lack of GPU memory. They may also wait for encoding.
    idle_reasons: list[str] = []
    if gpu_bound_utilization < TARGET_GPU_UTILIZATION:
        idle_reasons.append(group_reason if has_groups else _memory_idle_reason(steady_state, supplies, machine))
    if utilization < min(TARGET_GPU_UTILIZATION, gpu_bound_utilization) and period_seconds > steady_state.period_seconds:
        busy = "".join(f" with {each.stage_id}" for each in cpu_stages if each.compute_seconds)
        idle_reasons.append(f"the host: encoding{busy} needs {needed_cores:.1f} cores, and has {cores:g}")

    # List the deployments in the order of the models and their stages.
    order = list(stages)
    processes = sorted(steady_state.replica_seconds, key=lambda each: order.index(next(iter(each.stages))))
    deployments = [_deployment(each, steady_state, untrimmed, supplies, period_seconds=period_seconds) for each in processes]
    deployments += [each.deployment(period_seconds) for each in cpu_stages]
    is_shared = all(each.is_shared for each in processes)
    if not is_shared:
        unloaded = [StageId(model.name, stage) for model in models for stage in model.unloaded]
        deployments += [Deployment(str(stage_id), (stage_id,), {}, num_gpus=0, utilization=0) for stage_id in unloaded]
    gpus = sum(assignment.gpu_count for assignment in steady_state.assignments)
    pools = sorted({assignment.node_pool_name for assignment in steady_state.assignments})
    jobs_on_cpus = sum(each.replicas(period_seconds) for each in cpu_stages if each.cpu_seconds)
    return Layout(
        form="shared" if is_shared else "pools",
        family_args=tuple({**model.args, **variant.options} for model, variant in model_variants),
        added_options={model.name: variant.options for model, variant in model_variants},
        largest_videos={model.name: model.video for model in models if model.video},
        pools=tuple(_pool(name, steady_state, untrimmed, cpu_stages, period_seconds=period_seconds) for name in pools),
        gpu_kinds=tuple(each.gpu_kind for each in supplies for _ in range(each.gpu_count)),
        unused_gpus=_unused(steady_state, supplies),
        deployments=tuple(deployments),
        videos_per_hour=3600 / period_seconds,
        gpu_utilization=utilization,
        bottleneck=HOST_BOTTLENECK if period_seconds > steady_state.period_seconds else _slowest_stage(steady_state),
        idle_reason="; ".join(idle_reasons) or None,
        swaps_weights=any(
            each.swaps_weights_on(assignment.supply.gpu_kind) for assignment in steady_state.assignments for each in assignment.processes
        ),
        needed_cores=needed_cores,
        job_slots=max(JOBS_PER_GPU * gpus + math.ceil(min(needed_cores, gpus)), MIN_JOB_SLOTS) + jobs_on_cpus,
        has_fixed_replicas=machine is not None,
    )


def _unused(steady_state: SteadyState, supplies: Sequence[GPUSupply]) -> dict[str, int]:
    left = {each.user_pool.name: each.gpu_count for each in supplies}
    for assignment in steady_state.assignments:
        left[assignment.supply.user_pool.name] -= assignment.gpu_count
    return {name: count for name, count in left.items() if count}


def _given_cores(steady_state: SteadyState, cpu_stages: Sequence[CPUStage]) -> float:
    """Return the cores beside the GPUs that decode; infinity where the planner chooses them."""
    pools = {each.node_pool_name for each in cpu_stages if each.cpu_seconds}
    assignments = [
        assignment
        for assignment in steady_state.assignments
        if assignment.node_pool_name in pools or any(each.host_seconds for each in assignment.processes)
    ]
    return sum(assignment.gpu_count * (_cpus_per_gpu(assignment.supply.user_pool) or math.inf) for assignment in assignments) or math.inf


def _cpus_per_gpu(pool: Pool) -> int | None:
    return pool.cpus and max(pool.cpus // (pool.gpus or 1), 1)


def _slowest_stage(steady_state: SteadyState) -> str:
    process = steady_state.bottleneck
    if not process.is_shared:
        return process.name
    sheet = next(assignment.supply.gpu_kind.timing_key for assignment in steady_state.assignments if process in assignment.processes)
    return str(max(process.stages, key=lambda stage_id: process.stages[stage_id].ways[0].seconds[sheet]))


def _memory_idle_reason(steady_state: SteadyState, supplies: Sequence[GPUSupply], machine: Machine | None) -> str:
    """Say which lack of memory keeps the GPUs idle. If everything fitted on each GPU, none would be."""
    gpu = min((each.gpu_kind for each in supplies), key=lambda gpu: gpu.memory_gb)
    processes = list(steady_state.replica_seconds)
    idle = sum(_unused(steady_state, supplies).values())
    is_shared = steady_state.bottleneck.is_shared
    peaks = [each.peak_bytes_on(gpu) if is_shared else each.min_bytes for each in processes]
    offloaded = sum(each.offloaded_bytes for each in processes)
    if idle and not all(gpu.fits(each.min_bytes) for each in processes):
        effect = f"so {idle} of the GPUs can take no work"
    elif idle and machine is not None and (offloaded or steady_state.bottleneck.swaps_weights_on(gpu)):
        ram = format_bytes(machine.weights_ram_bytes)
        effect = f"and {ram} of RAM cannot hold the weights for {idle} of the GPUs"
    elif offloaded:
        effect = "so it waits for offloaded weights"
    elif len(processes) == 1:
        effect = "so it waits while weights take turns"
    else:
        effect = f"so not every GPU can help {steady_state.bottleneck.name}"
        roomy = (each.weight_bytes + max(cost.ways[0].working for cost in each.stages.values()) for each in processes)
        peaks = list(roomy)
    needed = ALLOCATOR_OVERHEAD * (sum(peaks) + offloaded) + len(processes) * CUDA_CONTEXT_GB * 1e9
    sizes = f"all stages together need {format_bytes(needed)}, and a GPU has {gpu.memory_gb:.4g} GB"
    return f"GPU memory: {sizes}, {effect}"


def _deployment(
    process: Process,
    steady_state: SteadyState,
    untrimmed: SteadyState,
    supplies: Sequence[GPUSupply],
    *,
    period_seconds: float,
) -> Deployment:
    own = [assignment for assignment in steady_state.assignments if process in assignment.processes]
    positions = tuple(sorted({each for assignment in own for each in assignment.node_gpu_indices}))
    pools = {assignment.node_pool_name for assignment in steady_state.assignments if not assignment.node_gpu_indices}
    swapping = {pool for pool in pools if process in _members(pool, steady_state, untrimmed)[1]}
    on_gpus = Counter(dict.fromkeys(swapping, 0))
    for assignment in own:
        on_gpus[assignment.node_pool_name] += assignment.gpu_count
    replicas = {pool: count // process.ranks for pool, count in on_gpus.items()}
    gpu_indices = [
        gpu for assignment, numbers in _number_gpus(steady_state, supplies) if process in assignment.processes for gpu in numbers
    ]
    gpus = int(process.ranks > 1) if positions else min(_fraction_of(process, pool, steady_state, untrimmed) for pool in replicas)
    budget_bytes = steady_state.budget_bytes[process]
    return Deployment(
        name=process.name,
        stage_ids=tuple(process.stages),
        replicas_by_node_pool=dict(sorted(replicas.items())),
        num_gpus=gpus,
        utilization=steady_state.replica_seconds[process] / period_seconds if process.work_seconds else 0.0,
        gpu_indices=tuple(sorted(gpu_indices)),
        swaps_gpus=bool(swapping),
        vae_budget_bytes=budget_bytes if process.has_vae and gpus < 1 else None,
        max_batch_size=_largest_batch(process, budget_bytes) if process.is_sampler and gpus < 1 else None,
        weight_bytes=max(process.weight_bytes, process.offloaded_bytes),
        ranks_per_replica=process.ranks,
        borrowed_gpu_indices=() if process.ranks > 1 else positions,
        is_shared=process.is_shared,
    )


def _number_gpus(steady_state: SteadyState, supplies: Sequence[GPUSupply]) -> Iterator[tuple[Assignment, list[int]]]:
    """Yield each assignment with the numbers of its GPUs. Those of a group of ranks follow each other."""
    starts = accumulate((each.gpu_count for each in supplies), initial=0)
    next_gpu = dict(zip((each.user_pool.name for each in supplies), starts, strict=False))

    def take(assignment: Assignment, count: int) -> range:
        first = next_gpu[assignment.supply.user_pool.name]
        next_gpu[assignment.supply.user_pool.name] += count
        return range(first, first + count)

    gpus_by_pool: dict[str, range] = {}
    free: dict[tuple[str, tuple[int, ...]], Iterator[int]] = {}
    for assignment in steady_state.assignments:
        if not assignment.node_gpu_indices:
            yield assignment, list(take(assignment, assignment.gpu_count))
            continue
        if assignment.node_pool_name not in gpus_by_pool:
            gpus_by_pool[assignment.node_pool_name] = take(
                assignment, sum(each.gpu_count for each in steady_state.assignments if each.node_pool_name == assignment.node_pool_name)
            )
        firsts = gpus_by_pool[assignment.node_pool_name][:: _ranks_in(assignment)]
        gpus = free.setdefault(
            (assignment.node_pool_name, assignment.node_gpu_indices),
            iter([first + each for each in assignment.node_gpu_indices for first in firsts]),
        )
        yield assignment, list(islice(gpus, assignment.gpu_count))


def _ranks_in(assignment: Assignment) -> int:
    return max(each.ranks for each in assignment.processes)


def _members(pool: str, steady_state: SteadyState, untrimmed: SteadyState) -> tuple[set[Process], set[Process]]:
    """Return the processes that may be together on any GPU of a pool, and those that replace each other there."""
    present = {each for assignment in steady_state.assignments if assignment.node_pool_name == pool for each in assignment.processes}
    possible = [set(assignment.processes) for assignment in untrimmed.assignments if assignment.node_pool_name == pool]
    everywhere = possible[0].intersection(*possible)
    return present & everywhere, present.union(*possible) - everywhere


def _fraction_of(process: Process, pool: str, steady_state: SteadyState, untrimmed: SteadyState) -> float:
    """Return a fraction of a GPU with which all replicas find a GPU, in whatever order they start."""
    together, swapping = _members(pool, steady_state, untrimmed)
    if process in swapping:
        return SWAPPING_NUM_GPUS if together else 1
    return equal_fraction(len(together), of=1 - SWAPPING_NUM_GPUS if swapping else 1)


def equal_fraction(count: int, *, of: float = 1) -> float:
    """Divide a fraction of a GPU, rounding down."""
    return round(RAY_UNITS_PER_GPU * of) // count / RAY_UNITS_PER_GPU


def _largest_batch(process: Process, budget_bytes: float) -> int:
    """Return the largest batch that stays within a memory budget.

    A replica admits requests by the memory that is free at the moment. So without a limit a batch
    could take what a neighbour needs meanwhile.
    """
    batch = MAX_BATCH_SIZE
    while batch > 1 and batch * process.working_bytes > budget_bytes:
        batch //= 2  # a replica tries powers of two
    return batch


def _pool(name: str, steady_state: SteadyState, untrimmed: SteadyState, cpu_stages: Sequence[CPUStage], *, period_seconds: float) -> Pool:
    """Return a pool of nodes with one GPU or one group of ranks, large enough for any replicas that Ray puts there."""
    assignments = [assignment for assignment in steady_state.assignments if assignment.node_pool_name == name]
    given = assignments[0].supply.user_pool
    gpus = _ranks_in(assignments[0])
    if gpus > 1:
        positions = {each: len(assignment.node_gpu_indices) for assignment in assignments for each in assignment.processes}
        nodes = [
            [
                each
                for each, maximum in positions.items()
                for _ in range(gpus if each.ranks > 1 else min(maximum, steady_state.replicas(each)))
            ]
        ]
    else:
        together, swapping = _members(name, steady_state, untrimmed)
        nodes = [[*together, each] for each in swapping] or [list(together)]
    count = sum(assignment.gpu_count for assignment in assignments) // gpus
    # The replicas without a GPU on each node.
    on_cpu = [each for each in cpu_stages if each.node_pool_name == name for _ in range(math.ceil(each.replicas(period_seconds) / count))]
    buffers = [each.cost.buffers for each in on_cpu]
    size = max(node_bytes([*(each.ram_bytes_on(given.gpu_kind) for each in node), *buffers]) for node in nodes)
    cores = 1 + max(sum(_cores(each, steady_state) for each in node) for node in nodes) + sum(each.cpu_seconds > 0 for each in on_cpu)
    given_min = count * given.min // given.max
    sizes = {
        "name": name,
        "part_of": given.part_of or (given.name if name != given.name else None),
        "gpus": gpus,
        "min": max(min(len(nodes), count), given_min),
        "max": count,
        "cpus": gpus * (_cpus_per_gpu(given) or 0) or cores,
        "memory": f"{max(math.ceil(size / 2**30), gpus * given.ram_gib_per_gpu)}Gi",
        "price_per_hour": given.price or given.price_per_hour,  # a given 0 is a price
        "stages": {},
    }
    return given.model_copy(update=sizes)


def _cores(process: Process, steady_state: SteadyState) -> int:
    """Return a core that feeds the GPU, and twice those that encode on average: files come in bursts."""
    encoding = process.host_seconds / steady_state.period_seconds / steady_state.replicas(process)
    return int(process.work_seconds > 0) + min(math.ceil(2 * encoding), MAX_THREADS)
