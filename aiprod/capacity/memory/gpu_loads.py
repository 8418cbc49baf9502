"""Check, before the server starts, that each GPU has enough memory for the stages that share it.

A "group" is the stages that share one GPU. There are two checks:

- If a family's smallest video cannot fit, the server refuses to start. A refusal must never be a false alarm, so this
  check uses a lower bound of the memory that is needed.
- If the default video may not fit, the server only warns. This check uses the estimate of `aiprod fit`, with its safety margins.
"""

from collections.abc import Iterator, Mapping, Sequence
from dataclasses import replace

from aiprod.capacity.gpus import GPUS, GPUKind, format_bytes
from aiprod.capacity.layouts.processes import Process, fit_together
from aiprod.capacity.memory.fit import OFFLOAD_BLOCKS, find_enough, with_saving
from aiprod.capacity.memory.placed_stages import PlacedStage, StagesOnOneGPU, describe_stages
from aiprod.capacity.rehearsal.runner import Rehearsal, StageNeeds, cut_after
from aiprod.capacity.sample_requests import default_request, smallest_request
from aiprod_components.devices.vae_memory import MemoryBudget, budget_in_pool
from aiprod_components.families.base import Family
from aiprod_components.families.options import MemorySaving
from aiprod_components.pipelines.request.video_request import VideoRequest

# Working memory is what a stage needs in addition to its weights. Its estimate is accurate within 10 %.
# So this fraction of the estimate is a lower bound.
LOWER_BOUND_FRACTION = 0.9


def find_refusals(family: Family, groups: Sequence[StagesOnOneGPU], gpu: GPUKind) -> Iterator[str]:
    """Yield a message for each group whose GPU is too small for the smallest video. Raises AiprodError if the rehearsal fails."""
    request = smallest_request(family)
    rehearsal = _rehearse(family, request, groups, gpu)
    for group in groups:
        needs = _needs_of(group, family, rehearsal, gpu)
        # The lower bound counts the weights of all stages. It counts the working memory of only one replica, the largest,
        # as if no two replicas computed at once.
        weight_bytes = sum(each.weight_bytes for each in needs.values())
        replicas = _replica_processes(needs)
        max_working_bytes = max(each.working_bytes for each in replicas)
        min_bytes = weight_bytes + LOWER_BOUND_FRACTION * max_working_bytes
        if min_bytes > gpu.memory_gb * 1e9:
            problem = f"{describe_stages(group)}: not even the smallest video ({request.video.describe()}) fits on {_describe_gpu(gpu)}"
            yield f"{problem}, it needs at least {format_bytes(min_bytes)}; {_remedy(group, family, rehearsal, gpu)}"


def find_warnings(family: Family, groups: Sequence[StagesOnOneGPU], gpu: GPUKind) -> Iterator[str]:
    """Yield a message for each group whose GPU may be too small for the default video. Raises AiprodError if the rehearsal fails."""
    request = default_request(family)
    rehearsal = _rehearse(family, request, groups, gpu)
    for group in groups:
        needs = _needs_of(group, family, rehearsal, gpu)
        if not _fits(needs, gpu):
            problem = f"the default video of {family.name} ({request.video.describe()}) may run out of memory on {_describe_gpu(gpu)}"
            taken = f"it needs {format_bytes(sum(each.min_bytes for each in _replica_processes(needs)))} and a margin"
            yield f"{describe_stages(group)}: {problem}, {taken}; ask for smaller videos, or {_remedy(group, family, rehearsal, gpu)}"


def _rehearse(family: Family, request: VideoRequest, groups: Sequence[StagesOnOneGPU], gpu: GPUKind) -> Rehearsal:
    """Rehearse a request's plan. Stop after the last step whose stage is in one of the groups."""
    stages = {each.stage for group in groups for each in group if each.family == family.name}
    return Rehearsal(family, cut_after(request.plan(family), stages), gpu)


def _needs_of(
    group: StagesOnOneGPU, family: Family, rehearsal: Rehearsal, gpu: GPUKind, changed: Mapping[str, Family] | None = None
) -> dict[PlacedStage, StageNeeds]:
    """Return the memory that each stage of a group needs. A stage that the request does not call needs only its weights.

    `changed` maps some stages to a copy of the family with other options, to see whether those would help.
    """
    needs = {each: StageNeeds(int(each.weights), int(each.weights)) for each in group}
    weights = float(sum(each.replicas * each.resident * each.weights for each in group))
    processes = sum(each.replicas for each in group)
    for each in group:
        if each.family == family.name and rehearsal.calls(each.stage):
            budget = budget_in_pool(gpu.memory_gb * 1e9, weights=weights, fraction=each.gpus, processes=processes)
            if each.budget is not None:
                budget = MemoryBudget(each.budget, each.budget)
            needs[each] = rehearsal.needs_in(budget, each.stage, (changed or {}).get(each.stage))
    return needs


def _replica_processes(needs: Mapping[PlacedStage, StageNeeds]) -> list[Process]:
    """Return all replicas: they compute at the same time, and PyTorch keeps what each has taken once."""
    return [
        placed.process(weights=each.weight_bytes, working=each.working_bytes)
        for placed, each in needs.items()
        for _ in range(placed.replicas)
    ]


def _fits(needs: Mapping[PlacedStage, StageNeeds], gpu: GPUKind) -> bool:
    buffers = sum(gpu.exchange_bytes(each.groups) for each in needs)
    return fit_together(_replica_processes(needs), replace(gpu, memory_gb=gpu.memory_gb - buffers / 1e9))


def _remedy(group: StagesOnOneGPU, family: Family, rehearsal: Rehearsal, gpu: GPUKind) -> str:
    """Name the fewest options with which the rehearsed request fits, and the GPUs on which it does without them."""
    needs = _needs_of(group, family, rehearsal, gpu)
    options = _fitting_options(group, family, rehearsal, gpu)
    ways = [f"set {options} in the args of {family.name}"] if options else []
    if len(group) > 1 and all(_fits({placed: each}, gpu) for placed, each in needs.items()):
        ways.append("spread these stages over more GPUs")
    larger = next((each for each in GPUS if each.nominal_gb > gpu.memory_gb and _fits(needs, each)), None)
    ways.append("see `aiprod fit` for what each stage needs" if larger is None else f"use a GPU with {larger.nominal_gb:g} GB")
    return ", or ".join(ways)


def _fitting_options(group: StagesOnOneGPU, family: Family, rehearsal: Rehearsal, gpu: GPUKind) -> str | None:
    """Return the fewest of the family's options that make it fit, or None. Offloading is the slowest, and comes last."""
    stages = {each.stage for each in group if each.family == family.name}
    savings = [each for each in family.options.savings() if stages & set(each.stages)]

    def fits(chosen: Sequence[MemorySaving]) -> bool:
        changed = {stage: with_saving(family, saving) for saving in chosen if saving is not OFFLOAD_BLOCKS for stage in saving.stages}
        fractions = family.offload_fractions if OFFLOAD_BLOCKS in chosen else {}
        placed = [
            replace(each, resident=fractions.get(each.stage, each.resident)) if each.family == family.name else each for each in group
        ]
        return _fits(_needs_of(placed, family, rehearsal, gpu, changed), gpu)

    for offered in (savings, [*savings, OFFLOAD_BLOCKS]) if family.options.can_offload else (savings,):
        if chosen := next(find_enough(offered, fits), None):
            return " and ".join(map(str, chosen))
    return None


def _describe_gpu(gpu: GPUKind) -> str:
    return f"{gpu.name} with {format_bytes(gpu.memory_gb * 1e9)}"
