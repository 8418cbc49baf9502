"""Choose the layout with the highest throughput, given the costs of the models' stages and the available GPUs.

Two forms of layout are compared. In "shared", each GPU has one process that runs all stages. In "pools", each stage has
its own deployment. The class `Pool` means something else: a set of equal nodes in the cluster.

Two ways to save memory have a penalty (`Variant.saving_penalty`): FP8 changes the frames, and offloading slows
every step. A model gets these options only if no layout fits without them.
"""

import math
from collections import defaultdict
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass, replace

from aiprod.capacity.gpus import format_bytes
from aiprod.capacity.layouts.arrangements import arrangements
from aiprod.capacity.layouts.costs import Costs, ModelCost, StageCost, Variant
from aiprod.capacity.layouts.layout import TARGET_GPU_UTILIZATION, Layout, LayoutChoice, LayoutForm, Machine, StageId
from aiprod.capacity.layouts.processes import Process, shared_process, stage_processes
from aiprod.capacity.layouts.rank_groups import group_arrangements, shared_groups
from aiprod.capacity.layouts.sizes import size_layout
from aiprod.capacity.layouts.throughput import MIN_SECONDS, Assignment, GPUSupply, SteadyState, find_steady_state
from aiprod.capacity.pools import Pool, with_gpus
from aiprod_components.errors import ConfigError

FORMS: tuple[LayoutForm, ...] = ("shared", "pools")
# Layouts that reach this fraction of the best throughput count as tied. The one with the fewest GPUs and options wins.
TIE_FRACTION = 0.995
# With several models, traffic may shift from one model to another. A layout is flexible if GPUs can follow that shift.
# A flexible layout is preferred if it reaches this fraction of the best throughput.
FLEXIBLE_LAYOUT_FRACTION = 0.85


@dataclass(frozen=True)
class Candidate:
    """One assignment of processes to GPUs that the planner considers."""

    variants: Sequence[Variant]  # for each model: its stages under the chosen memory-saving options
    steady_state: SteadyState  # which processes run on which GPUs, and the resulting throughput


def plan_layout(
    costs: Costs,
    pools: Sequence[Pool],
    *,
    form: LayoutForm | None = None,
    machine: Machine | None = None,
) -> LayoutChoice:
    """Choose a layout for the GPUs in `pools`. Pass `machine` if they are all in one machine rather than a cluster.

    The layout has the given `form`, or else the better of the two forms. The result also has the other form, for comparison.

    Raises ConfigError if nothing fits; the message names the memory that is lacking.
    """
    supplies = [_supply_of(pool, costs) for pool in with_gpus(pools)]  # each pool's GPUs, with their speed for these models
    found: dict[LayoutForm, Layout | str] = {}  # each form's best layout, or the reason why none fits
    penalties: dict[LayoutForm, int] = {}  # each form's saving penalty, summed over the models; lower is better
    for each in FORMS:
        best = _best_within_ram(costs.models, supplies, each, machine)
        if best is None:
            found[each] = _explain_no_fit(costs.models, supplies, each, machine)
        else:
            found[each] = size_layout(costs.models, best.variants, best.steady_state, supplies, machine)
            penalties[each] = sum(variant.saving_penalty for variant in best.variants)
    # `costs.source` says where the times come from. It is None if the stages' times are unknown.
    chosen_form = form or _better_form(found, penalties, is_timed=costs.source is not None)
    chosen = found.pop(chosen_form)
    if isinstance(chosen, str):
        raise ConfigError(chosen)
    (other,) = found.values()
    # Times are reported only if they were measured, or if the speed of every GPU is known.
    is_timed = costs.is_measured or all(each.gpu_kind.tflops for each in supplies)
    times_source = costs.source if is_timed else None
    if isinstance(other, str):
        return LayoutChoice(chosen, None, times_source, no_alternative_reason=other)
    return LayoutChoice(chosen, other, times_source)


def plan_groups(
    costs: Costs,
    pools: Sequence[Pool],
    *,
    machine: Machine | None = None,
    node_gpus: int | None = None,
) -> list[Layout]:
    """Return layouts with multi-GPU replicas (groups of ranks): for each group size, largest first, the one with
    the most throughput.

    For a single model, they are followed by the layouts in which its heavy stages share one group.
    `node_gpus` is the number of GPUs in each of a cluster's machines; by default the `gpus` of their pool.
    The layouts use the same precision as the best layout of the form "pools".
    """
    supplies = [_supply_of(pool, costs) for pool in with_gpus(pools)]
    if machine is not None and len(supplies) > 1:  # Ray would give a rank any kind of GPU
        return []
    gpus = node_gpus or max(supplies, key=lambda each: each.videos_per_second).user_pool.gpus or 1
    ram_bytes = math.inf if machine is None else machine.weights_ram_bytes
    pooled = _best_within_ram(costs.models, supplies, "pools", machine)
    choices = [] if pooled is None else _pools_with_groups(costs.models, pooled.variants, supplies, machine, node_gpus=gpus)
    if len(costs.models) == 1 and (best := pooled or _best_within_ram(costs.models, supplies, "shared", machine)):
        saving_penalty = best.variants[0].saving_penalty
        groups = shared_groups(costs.models[0], supplies, saving_penalty=saving_penalty, node_gpus=gpus, is_one_machine=machine is not None)
        choices += [[Candidate([variant], find_steady_state(assignments)) for assignments in found] for variant, found in groups]
    held = ([each for each in candidates if _weight_bytes_in_ram(each) <= ram_bytes] for candidates in choices)
    chosen = [_choose(candidates, traffic_may_shift=False) for candidates in held if candidates]
    return [size_layout(costs.models, each.variants, each.steady_state, supplies, machine) for each in chosen]


def _pools_with_groups(
    models: Sequence[ModelCost],
    best: Sequence[Variant],
    supplies: Sequence[GPUSupply],
    machine: Machine | None,
    *,
    node_gpus: int,
) -> list[list[Candidate]]:
    """Return the candidates for each size of the groups, the largest first.

    Other variants with the penalty of the `best` are tried too: a video of a `split` denoiser has only the ranks of one half at a time.
    """
    pairs = zip(models, best, strict=True)
    tried = [[each for each in model.variants if each.saving_penalty == variant.saving_penalty] for model, variant in pairs]
    by_size = defaultdict[tuple[int, ...], list[Candidate]](list)
    for variants in _first_and_last(tried):
        processes = stage_processes(_stages_of(models, variants))
        for assignments in group_arrangements(processes, models, supplies, node_gpus=node_gpus, is_one_machine=machine is not None):
            ranks = {each.name: each.ranks for assignment in assignments for each in assignment.processes if each.is_sampler}
            by_size[tuple(ranks[name] for name in sorted(ranks))].append(Candidate(variants, find_steady_state(assignments)))
    return [by_size[sizes] for sizes in sorted(by_size, key=sum, reverse=True)]


def _supply_of(pool: Pool, costs: Costs) -> GPUSupply:
    gpu = pool.gpu_kind
    stages = [cost for model in costs.models for cost in model.variants[0].stages.values()]
    seconds = sum(cost.ways[0].seconds[gpu.timing_key] for cost in stages)
    return GPUSupply(pool, gpu, pool.max_gpus, 1 / max(seconds, MIN_SECONDS))


def _better_form(
    found: Mapping[LayoutForm, Layout | str],
    penalties: Mapping[LayoutForm, int],
    *,
    is_timed: bool,
) -> LayoutForm:
    shared = found["shared"]
    pools = found["pools"]
    if isinstance(pools, str):
        return "shared"
    if isinstance(shared, str):
        return "pools"
    if penalties["shared"] != penalties["pools"]:
        return min(FORMS, key=penalties.__getitem__)
    # Shared processes that keep their GPUs busy do so for other requests too, which pools may not.
    enough = TARGET_GPU_UTILIZATION if shared.gpu_utilization >= TARGET_GPU_UTILIZATION else 1.0
    is_slower = shared.videos_per_hour < enough * pools.videos_per_hour
    return "pools" if is_timed and is_slower else "shared"


def _best_within_ram(
    models: Sequence[ModelCost],
    supplies: Sequence[GPUSupply],
    form: LayoutForm,
    machine: Machine | None,
) -> Candidate | None:
    """Return the best candidate. Where a machine cannot feed all of its GPUs, the slowest stay idle."""
    ram_bytes = math.inf if machine is None else machine.weights_ram_bytes
    left = sorted(supplies, key=lambda each: -each.videos_per_second)
    while left:
        is_possible = False
        for candidates in _candidates_by_penalty(models, left, form):
            is_possible |= bool(candidates)
            if held := [each for each in candidates if _weight_bytes_in_ram(each) <= ram_bytes]:
                return _choose(held, traffic_may_shift=machine is None and len(models) > 1)
        if not is_possible:
            break
        slowest = left.pop()
        if slowest.gpu_count > 1:
            left.append(replace(slowest, gpu_count=slowest.gpu_count - 1))
    return None


def _weight_bytes_in_ram(candidate: Candidate) -> float:
    """Return the bytes of weights in RAM.

    Offloading all blocks on a single GPU is the last resort, which only the check at the start refuses.
    """
    assignments = candidate.steady_state.assignments
    is_chosen = any("offload" in each.options and not each.offloads_blocks for each in candidate.variants)
    is_last_resort = sum(assignment.gpu_count for assignment in assignments) == 1 and not is_chosen
    total = 0.0
    for assignment in assignments:
        for each in assignment.processes:
            total += assignment.gpu_count * (
                each.ram_weight_bytes_on(assignment.supply.gpu_kind) - (each.offloaded_bytes if is_last_resort else 0.0)
            )
    return total


def _candidates_by_penalty(
    models: Sequence[ModelCost],
    supplies: Sequence[GPUSupply],
    form: LayoutForm,
) -> Iterator[list[Candidate]]:
    """Yield the candidates without a penalty. Then the model with the largest stage takes its next higher penalty."""
    left = [list(model.variants) for model in models]
    while True:
        tried = [[each for each in own if each.saving_penalty == own[0].saving_penalty] for own in left]
        yield [
            Candidate(variants, find_steady_state(assignments))
            for variants in _first_and_last(tried)
            for processes in _process_sets(_stages_of(models, variants), form)
            for assignments in arrangements(processes, supplies)
        ]
        able = [number for number, own in enumerate(left) if len(own) > len(tried[number])]
        if not able:
            return
        largest = max(able, key=lambda number: max(cost.min_bytes for cost in tried[number][-1].stages.values()))
        left[largest] = left[largest][len(tried[largest]) :]


def _first_and_last(variants: Sequence[Sequence[Variant]]) -> list[list[Variant]]:
    """Return the plainest of each model's variants, and if they differ the ones that need the least memory."""
    first = [own[0] for own in variants]
    last = [own[-1] for own in variants]
    return [first] if first == last else [first, last]


def _stages_of(models: Sequence[ModelCost], variants: Sequence[Variant]) -> dict[StageId, StageCost]:
    pairs = zip(models, variants, strict=True)
    return {StageId(model.name, stage): cost for model, each in pairs for stage, cost in each.stages.items()}


def _process_sets(stages: Mapping[StageId, StageCost], form: LayoutForm) -> Iterator[list[Process]]:
    if form == "pools":
        yield stage_processes(stages)
        return
    names = list(dict.fromkeys(stage_id.family for stage_id in stages))
    yield [shared_process(stages, names)]
    if len(names) > 1:
        yield [shared_process(stages, [name]) for name in names]


def _choose(candidates: Sequence[Candidate], *, traffic_may_shift: bool) -> Candidate:
    """Return the fastest candidate, unless one that is nearly as fast serves better.

    If the traffic may shift between models, their samplers should have the same pools.
    """

    def sampling(candidate: Candidate) -> list[Assignment]:
        return [assignment for assignment in candidate.steady_state.assignments if any(each.is_sampler for each in assignment.processes)]

    def has_one_speed(candidate: Candidate) -> bool:
        return len({assignment.supply.videos_per_second for assignment in sampling(candidate)}) <= 1

    def can_shift(candidate: Candidate) -> bool:
        samplers = defaultdict[tuple[GPUSupply, str], set[Process]](set)
        for assignment in sampling(candidate):
            samplers[assignment.supply, assignment.node_pool_name].update(each for each in assignment.processes if each.is_sampler)
        different = {(supply, frozenset(each)) for (supply, _), each in samplers.items()}
        return len(different) == len({supply for supply, _ in samplers})

    def expense(candidate: Candidate) -> tuple[float, ...]:
        assignments = candidate.steady_state.assignments
        options = sum(len(each.options) for each in candidate.variants)
        pools = len({assignment.node_pool_name for assignment in assignments})
        return (
            sum(assignment.gpu_count for assignment in assignments),
            options,
            pools,
            len(assignments),
            candidate.steady_state.period_seconds,
        )

    if traffic_may_shift:
        candidates = list(filter(can_shift, _reaching(FLEXIBLE_LAYOUT_FRACTION, candidates))) or candidates
    # A video that is sampled on a much slower GPU takes many times as long, for little gain.
    candidates = list(filter(has_one_speed, _reaching(TARGET_GPU_UTILIZATION, candidates))) or candidates
    return min(_reaching(TIE_FRACTION, candidates), key=expense)


def _reaching(fraction: float, candidates: Sequence[Candidate]) -> list[Candidate]:
    shortest = min(each.steady_state.period_seconds for each in candidates)
    return [each for each in candidates if fraction * each.steady_state.period_seconds <= shortest]


def _explain_no_fit(
    models: Sequence[ModelCost],
    supplies: Sequence[GPUSupply],
    form: LayoutForm,
    machine: Machine | None,
) -> str:
    """Say which memory prevents every layout of a form, and the way out."""
    gpu = max((each.gpu_kind for each in supplies), key=lambda gpu: gpu.memory_gb)
    processes = stage_processes(_stages_of(models, [model.variants[-1] for model in models]))
    largest = max(processes, key=lambda each: each.min_bytes)
    total = format_bytes(sum(each.min_bytes for each in processes))
    size = f"{gpu.memory_gb:.4g} GB"
    if not gpu.fits(largest.min_bytes):
        problem = f"{largest.name} needs {format_bytes(largest.min_bytes)}, for which a GPU of {size} is too small"
    elif machine is not None and _best_within_ram(models, supplies, form, None):
        ram = f"{format_bytes(machine.weights_ram_bytes)} of RAM"
        problem = f"the stages need {total}, for which a GPU of {size} with {ram} is too small"
    else:
        count = sum(each.gpu_count for each in supplies)
        problem = f"the stages need {total} in processes of their own, for which {count} × {size} is too small"
    barred = dict.fromkeys(name for model in models for name in model.args_that_prevent_savings)
    without = "".join(f"leave out --arg {name}, " for name in barred)
    return f"{problem}; {without}plan for a smaller video, or use more or larger GPUs"
