"""Turn the chosen assignment of processes to GPUs into a `Layout`: deployments, node sizes, throughput and utilization."""

import math
from collections import Counter
from collections.abc import Iterator, Sequence
from itertools import accumulate, islice

from aiprod.capacity.gpus import format_bytes
from aiprod.capacity.layouts.arrangements import remove_surplus_replicas
from aiprod.capacity.layouts.costs import ModelCost, Variant
from aiprod.capacity.layouts.layout import HOST_BOTTLENECK, MAX_THREADS, TARGET_GPU_UTILIZATION, Deployment, Layout, Machine, StageId
from aiprod.capacity.layouts.processes import JOBS_PER_GPU, Process
from aiprod.capacity.layouts.throughput import Assignment, GPUSupply, SteadyState
from aiprod.capacity.memory.host_memory import node_bytes
from aiprod.capacity.pools import Pool
from aiprod_components.devices.vae_memory import ALLOCATOR_OVERHEAD, CUDA_CONTEXT_GB
from deployments.config.defaults import MAX_BATCH_SIZE

RAY_UNITS = 10_000  # Ray counts a GPU in this many units
# `num_gpus` of the replicas that autoscaling exchanges for each other on a GPU. It is above half, so that Ray never
# puts two of them on one GPU.
SWAPPING_FRACTION = 0.6
BATCH_SLOTS = MAX_BATCH_SIZE + 2  # job slots for a full batch, plus one job that is being encoded and one that is being decoded
# Texts for `Layout.limit`, which says why a layout with multi-GPU replicas leaves GPU time unused.
GROUPS_LIMIT = "the groups of ranks, which divide the cards in larger parts than single replicas"
SHARED_GROUP_LIMIT = "the ranks' exchanges, and the stages that use no ranks"


def size_layout(
    models: Sequence[ModelCost],
    variants: Sequence[Variant],
    full: SteadyState,
    supplies: Sequence[GPUSupply],
    machine: Machine | None,
) -> Layout:
    """Build the layout for the assignment `full`, with one variant (set of memory-saving options) for each model.

    In `full`, light stages still have a replica on every GPU that may get one. The replicas that they do not need
    are removed first.
    """
    flow = remove_surplus_replicas(full)
    host_seconds = sum(each.host_seconds for each in flow.seconds)  # CPU seconds to encode one video
    cores = _given_cores(flow) if machine is None else machine.cores  # the cores available for encoding
    period = max(flow.period, host_seconds / cores)  # seconds between two videos, limited by the GPUs or by encoding
    gpu_use = flow.computing / sum(each.count * each.speed for each in supplies)  # GPU utilization, if encoding keeps up
    use = gpu_use * flow.period / period  # the actual GPU utilization
    needed_cores = host_seconds / flow.period
    has_groups = any(each.ranks > 1 for each in flow.seconds)
    of_groups = SHARED_GROUP_LIMIT if flow.bottleneck.is_shared else GROUPS_LIMIT
    # If the utilization is below the goal, give the reasons: groups of ranks or GPU memory, and too few cores.
    limits = [of_groups if has_groups else _memory_limit(flow, supplies, machine)] if gpu_use < TARGET_GPU_UTILIZATION else []
    if use < min(TARGET_GPU_UTILIZATION, gpu_use) and period > flow.period:
        limits.append(f"the host: encoding needs {needed_cores:.1f} cores, and has {cores:g}")

    pairs = list(zip(models, variants, strict=True))
    # List the deployments in the order of the models and their stages.
    order = [StageId(model.name, stage) for model, variant in pairs for stage in variant.stages]
    processes = sorted(flow.seconds, key=lambda each: order.index(next(iter(each.stages))))
    deployments = [_deployment(each, flow, full, supplies, period=period) for each in processes]
    is_shared = all(each.is_shared for each in processes)
    if not is_shared:
        unloaded = [StageId(model.name, stage) for model in models for stage in model.unloaded]
        deployments += [Deployment(str(stage_id), (stage_id,), {}, gpus=0, busy=0) for stage_id in unloaded]
    gpus = sum(load.count for load in flow.loads)
    return Layout(
        form="shared" if is_shared else "pools",
        families=tuple({**model.args, **variant.options} for model, variant in pairs),
        options={model.name: variant.options for model, variant in pairs},
        videos={model.name: model.video for model in models if model.video},
        pools=tuple(_pool(name, flow, full) for name in sorted({load.pool for load in flow.loads})),
        gpu_kinds=tuple(each.gpu_kind for each in supplies for _ in range(each.count)),
        unused=_unused(flow, supplies),
        deployments=tuple(deployments),
        videos_per_hour=3600 / period,
        use=use,
        bottleneck=HOST_BOTTLENECK if period > flow.period else _slowest_stage(flow),
        limit="; ".join(limits) or None,
        moves=any(each.moves_on(load.supply.gpu_kind) for load in flow.loads for each in load.processes),
        cores=needed_cores,
        slots=max(JOBS_PER_GPU * gpus + math.ceil(min(needed_cores, gpus)), BATCH_SLOTS),
        is_fixed=machine is not None,
    )


def _unused(flow: SteadyState, supplies: Sequence[GPUSupply]) -> dict[str, int]:
    left = {each.pool.name: each.count for each in supplies}
    for load in flow.loads:
        left[load.supply.pool.name] -= load.count
    return {name: count for name, count in left.items() if count}


def _given_cores(flow: SteadyState) -> float:
    """Return the cores beside the GPUs that decode; infinity where the planner chooses them."""
    loads = [load for load in flow.loads if any(each.host_seconds for each in load.processes)]
    return sum(load.count * (_cpus_a_gpu(load.supply.pool) or math.inf) for load in loads) or math.inf


def _cpus_a_gpu(pool: Pool) -> int | None:
    return pool.cpus and max(pool.cpus // (pool.gpus or 1), 1)


def _slowest_stage(flow: SteadyState) -> str:
    process = flow.bottleneck
    if not process.is_shared:
        return process.name
    sheet = next(load.supply.gpu_kind.sheet for load in flow.loads if process in load.processes)
    return str(max(process.stages, key=lambda stage_id: process.stages[stage_id].ways[0].seconds[sheet]))


def _memory_limit(flow: SteadyState, supplies: Sequence[GPUSupply], machine: Machine | None) -> str:
    """Say which lack of memory keeps the GPUs idle. If everything fitted on each GPU, none would be."""
    gpu = min((each.gpu_kind for each in supplies), key=lambda gpu: gpu.memory_gb)
    processes = list(flow.seconds)
    idle = sum(_unused(flow, supplies).values())
    is_shared = flow.bottleneck.is_shared
    peaks = [each.peak_on(gpu) if is_shared else each.min_bytes for each in processes]
    offloaded = sum(each.offloaded for each in processes)
    if idle and not all(gpu.fits(each.min_bytes) for each in processes):
        effect = f"so {idle} of the GPUs can take no work"
    elif idle and machine is not None and (offloaded or flow.bottleneck.moves_on(gpu)):
        ram = format_bytes(machine.ram)
        effect = f"and {ram} of RAM cannot hold the weights for {idle} of the GPUs"
    elif offloaded:
        effect = "so it waits for offloaded weights"
    elif len(processes) == 1:
        effect = "so it waits while weights take turns"
    else:
        effect = f"so not every card can help {flow.bottleneck.name}"
        roomy = (each.weights + max(cost.ways[0].working for cost in each.stages.values()) for each in processes)
        peaks = list(roomy)
    needed = ALLOCATOR_OVERHEAD * (sum(peaks) + offloaded) + len(processes) * CUDA_CONTEXT_GB * 1e9
    sizes = f"all stages together need {format_bytes(needed)}, and a card has {gpu.memory_gb:.4g} GB"
    return f"GPU memory: {sizes}, {effect}"


def _deployment(
    process: Process,
    flow: SteadyState,
    full: SteadyState,
    supplies: Sequence[GPUSupply],
    *,
    period: float,
) -> Deployment:
    own = [load for load in flow.loads if process in load.processes]
    positions = tuple(sorted({each for load in own for each in load.positions}))
    pools = {load.pool for load in flow.loads if not load.positions}
    swapping = {pool for pool in pools if process in _members(pool, flow, full)[1]}
    on_gpus = Counter(dict.fromkeys(swapping, 0))
    for load in own:
        on_gpus[load.pool] += load.count
    replicas = {pool: count // process.ranks for pool, count in on_gpus.items()}
    gpu_indices = [gpu for load, numbers in _number_gpus(flow, supplies) if process in load.processes for gpu in numbers]
    gpus = int(process.ranks > 1) if positions else min(_fraction_of(process, pool, flow, full) for pool in replicas)
    budget = flow.budgets[process]
    return Deployment(
        name=process.name,
        stage_ids=tuple(process.stages),
        replicas=dict(sorted(replicas.items())),
        gpus=gpus,
        busy=flow.seconds[process] / period if process.work else 0.0,
        gpu_indices=tuple(sorted(gpu_indices)),
        swaps_gpus=bool(swapping),
        budget=budget if process.tiles and gpus < 1 else None,
        batch=_largest_batch(process, budget) if process.samples and gpus < 1 else None,
        loaded=max(process.weights, process.offloaded),
        ranks=process.ranks,
        positions=() if process.ranks > 1 else positions,
        is_shared=process.is_shared,
    )


def _number_gpus(flow: SteadyState, supplies: Sequence[GPUSupply]) -> Iterator[tuple[Assignment, list[int]]]:
    """Yield each load with the numbers of its GPUs. Those of a group of ranks follow each other."""
    starts = accumulate((each.count for each in supplies), initial=0)
    next_gpu = dict(zip((each.pool.name for each in supplies), starts, strict=False))

    def take(load: Assignment, count: int) -> range:
        first = next_gpu[load.supply.pool.name]
        next_gpu[load.supply.pool.name] += count
        return range(first, first + count)

    of_groups: dict[str, range] = {}
    free: dict[tuple[str, tuple[int, ...]], Iterator[int]] = {}
    for load in flow.loads:
        if not load.positions:
            yield load, list(take(load, load.count))
            continue
        if load.pool not in of_groups:
            of_groups[load.pool] = take(load, sum(each.count for each in flow.loads if each.pool == load.pool))
        firsts = of_groups[load.pool][:: _ranks_in(load)]
        gpus = free.setdefault((load.pool, load.positions), iter([first + each for each in load.positions for first in firsts]))
        yield load, list(islice(gpus, load.count))


def _ranks_in(load: Assignment) -> int:
    return max(each.ranks for each in load.processes)


def _members(pool: str, flow: SteadyState, full: SteadyState) -> tuple[set[Process], set[Process]]:
    """Return the processes that may be together on any GPU of a pool, and those that replace each other there."""
    present = {each for load in flow.loads if load.pool == pool for each in load.processes}
    possible = [set(load.processes) for load in full.loads if load.pool == pool]
    everywhere = possible[0].intersection(*possible)
    return present & everywhere, present.union(*possible) - everywhere


def _fraction_of(process: Process, pool: str, flow: SteadyState, full: SteadyState) -> float:
    """Return a fraction of a GPU with which all replicas find a GPU, in whatever order they start."""
    together, swapping = _members(pool, flow, full)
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


def _pool(name: str, flow: SteadyState, full: SteadyState) -> Pool:
    """Return a pool of nodes with one GPU or one group of ranks, large enough for any replicas that Ray puts there."""
    loads = [load for load in flow.loads if load.pool == name]
    given = loads[0].supply.pool
    gpus = _ranks_in(loads[0])
    if gpus > 1:
        positions = {each: len(load.positions) for load in loads for each in load.processes}
        nodes = [
            [each for each, maximum in positions.items() for _ in range(gpus if each.ranks > 1 else min(maximum, flow.replicas(each)))]
        ]
    else:
        together, swapping = _members(name, flow, full)
        nodes = [[*together, each] for each in swapping] or [list(together)]
    size = max(node_bytes(each.ram_on(given.gpu_kind) for each in node) for node in nodes)
    cores = 1 + max(sum(_cores(each, flow) for each in node) for node in nodes)
    count = sum(load.count for load in loads) // gpus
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


def _cores(process: Process, flow: SteadyState) -> int:
    """Return a core that feeds the GPU, and twice those that encode on average: files come in bursts."""
    encoding = process.host_seconds / flow.period / flow.replicas(process)
    return int(process.work > 0) + min(math.ceil(2 * encoding), MAX_THREADS)
