"""Generate candidate layouts in which one replica spans several GPUs, to lower latency.

Such a replica is a "group" of ranks. A "sampler" is a process with a denoising stage. An "arrangement" is a list of
assignments of processes to GPUs. There are two kinds of arrangement:

- `group_arrangements`: each sampler has its own groups. Groups use the fastest GPUs, and each group has its own node.
  The other stages get the remaining GPUs, or share the ranks' GPUs. When many videos wait, a group splits up, and each
  rank works on its own video. A stage that shares a rank's GPU then slows only that one video.
- `shared_groups`: a model's "heavy" stages, which denoise or decode, share one group (see `shared_group.py`).
"""

import math
from collections.abc import Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass, replace
from itertools import groupby

from aiprod.capacity.gpus import GPUKind
from aiprod.capacity.layouts.arrangements import apportion, arrangements, pack
from aiprod.capacity.layouts.costs import ModelCost, Variant
from aiprod.capacity.layouts.layout import StageId
from aiprod.capacity.layouts.processes import Process, fit_together, stage_processes
from aiprod.capacity.layouts.shared_group import shared_group
from aiprod.capacity.layouts.throughput import MIN_SECONDS, Assignment, GPUSupply
from aiprod_components.stage_table import SAMPLING_STAGES
from aiprod_components.stages.distributed.subgroup_sizes import subgroup_sizes

MAX_TIME_FRACTION = 0.9  # a group is planned only if it cuts a call's time to at most this fraction of its time on one GPU


def group_arrangements(
    processes: Sequence[Process],
    models: Sequence[ModelCost],
    supplies: Sequence[GPUSupply],
    *,
    node_gpus: int,
    is_one_machine: bool,
) -> Iterator[list[Assignment]]:
    """Yield arrangements for each group size.

    `supplies` are the user's pools of GPUs. `node_gpus` is the number of GPUs in one machine. If the fastest pool has
    several machines, a group's size must divide `node_gpus`.
    """
    fastest, *slower = sorted(supplies, key=lambda each: -each.videos_per_second)
    samplers = [each for each in processes if each.is_sampler]
    others = [each for each in processes if not each.is_sampler]
    if not samplers or not all(fastest.gpu_kind.fits(each.min_bytes) for each in samplers):
        return
    models_by_name = {model.name: model for model in models}
    allows_any_size = is_one_machine or fastest.gpu_count <= node_gpus
    possible_sizes = {size for size in range(2, fastest.gpu_count + 1) if allows_any_size or node_gpus % size == 0}
    # For each sampler: the group sizes that the hardware allows, and that speed the sampler up.
    sizes = {each: sorted(possible_sizes.intersection(_sizes_of(each, models_by_name, fastest.gpu_kind))) for each in samplers}
    # The other stages' fraction of all work, and the same fraction of the GPUs.
    others_fraction = sum(each.work_seconds for each in others) / max(sum(each.work_seconds for each in processes), MIN_SECONDS)
    others_gpus = math.ceil(others_fraction * fastest.gpu_count)
    for max_ranks in sorted({size for own in sizes.values() for size in own}):
        for reserved in sorted({0, 1, 2, others_gpus, others_gpus + 1}):  # GPUs to set aside for the other stages
            ranks = _choose_ranks(sizes, fastest, gpu_count=fastest.gpu_count - reserved, max_ranks=max_ranks)
            if max_ranks not in ranks.values():  # no sampler got a group of this size
                continue
            grouped = [_with_ranks(each, fastest.gpu_kind, ranks=count) for each, count in ranks.items()]
            sampler_assignments = _fill(grouped, fastest, gpu_count=fastest.gpu_count - reserved)
            # The fastest GPUs that no group uses.
            spare = replace(fastest, gpu_count=fastest.gpu_count - sum(assignment.gpu_count for assignment in sampler_assignments))
            # Place the other stages either on the ranks' GPUs, or on the spare GPUs.
            if beside := _beside_ranks(sampler_assignments, others):
                yield beside
            for assignments in _on_spare_gpus(others, [spare, *slower], is_one_machine=is_one_machine):
                yield [*sampler_assignments, *assignments]


def shared_groups(
    model: ModelCost, supplies: Sequence[GPUSupply], *, saving_penalty: int, node_gpus: int, is_one_machine: bool
) -> Iterator[tuple[Variant, list[list[Assignment]]]]:
    """Yield the arrangements in which a model's heavy stages share one group, each with the variant that it needs.

    For each group size, largest first, it takes the variants that fit and give up the least to save memory (`Variant.saving_penalty`).
    No variant gives up more than `saving_penalty`, except for offloading: that changes no frame, and the simulation counts its time.
    """
    fastest = max(supplies, key=lambda each: each.videos_per_second)
    calls = [call for request in model.requests for call in request.calls if call.stage in SAMPLING_STAGES]
    allowed = [
        each for each in model.variants if "split" not in each.options and (each.saving_penalty <= saving_penalty or each.offloads_blocks)
    ]
    machine_gpus = fastest.gpu_count if is_one_machine else min(node_gpus, fastest.gpu_count)
    for size in sorted(model.ranks, reverse=True):
        if size > machine_gpus or all(call.on_ranks[fastest.gpu_kind.timing_key][size] > MAX_TIME_FRACTION for call in calls):
            continue
        groups = _SharedGroups(model, supplies, size, machine_gpus, is_one_machine)
        for _, variants in groupby(allowed, key=lambda each: each.saving_penalty):
            if found := list(groups.arrange(variants)):
                yield from found
                break


@dataclass(frozen=True)
class _SharedGroups:
    """Arranges shared groups of one size on the fastest GPUs."""

    model: ModelCost
    supplies: Sequence[GPUSupply]
    ranks_per_group: int
    gpus_per_machine: int
    is_one_machine: bool

    @property
    def _fastest(self) -> GPUSupply:
        return max(self.supplies, key=lambda each: each.videos_per_second)

    @property
    def _max_groups(self) -> int:
        machines, rest = divmod(self._fastest.gpu_count, self.gpus_per_machine)
        return machines * (self.gpus_per_machine // self.ranks_per_group) + rest // self.ranks_per_group

    def arrange(self, variants: Iterable[Variant]) -> Iterator[tuple[Variant, list[list[Assignment]]]]:
        """Yield the variants that fit, until one moves no weights. Light stages that do not fit on the first GPU get other GPUs."""
        gpu = self._fastest.gpu_kind
        for variant in variants:
            whole = shared_group(self.model, variant, gpu, ranks=self.ranks_per_group)
            if whole.fits(gpu):
                yield variant, [[self._assignment_of(whole, groups=self._max_groups)]]
                if not whole.swaps_weights_on(gpu):
                    return
            if apart := self._apart(variant):
                yield variant, apart
                return

    def _apart(self, variant: Variant) -> list[list[Assignment]]:
        """Return the arrangements with the most groups beside pools for the light stages."""
        fastest = self._fastest
        heavy = shared_group(self.model, variant, fastest.gpu_kind, ranks=self.ranks_per_group, has_all_stages=False)
        stages = {StageId(self.model.name, stage): cost for stage, cost in variant.stages.items()}
        light = stage_processes({stage_id: cost for stage_id, cost in stages.items() if stage_id not in heavy.stages})
        slower = [each for each in self.supplies if each is not fastest]
        for groups in range(self._max_groups, 0, -1) if heavy.fits(fastest.gpu_kind) else ():
            left = fastest.gpu_count - groups * self.ranks_per_group
            if groups > 1 and (rest := self.gpus_per_machine % self.ranks_per_group):
                left = min(left, rest)  # more pods could land on one machine, and take a group's place
            if found := _on_spare_gpus(light, [replace(fastest, gpu_count=left), *slower], is_one_machine=self.is_one_machine):
                return [[self._assignment_of(heavy, groups=groups), *assignments] for assignments in found]
        return []

    def _assignment_of(self, group: Process, *, groups: int) -> Assignment:
        return Assignment(
            self._fastest,
            groups * self.ranks_per_group,
            (group,),
            f"{self._fastest.user_pool.name}-x{self.ranks_per_group}",
            tuple(range(self.ranks_per_group)),
        )


def _on_spare_gpus(processes: Sequence[Process], supplies: Sequence[GPUSupply], *, is_one_machine: bool) -> list[list[Assignment]]:
    """Return the arrangements of processes on the GPUs that groups leave."""
    spare = [each for each in supplies if each.gpu_count]
    found = arrangements(processes, spare) if spare else ()
    return [assignments for assignments in found if not is_one_machine or _is_placed_by_fractions(assignments)]


def _with_ranks(sampler: Process, gpu: GPUKind, *, ranks: int) -> Process:
    return replace(sampler, ranks=ranks, nccl_bytes=gpu.exchange_bytes(subgroup_sizes(ranks)))


def _sizes_of(sampler: Process, models: Mapping[str, ModelCost], gpu: GPUKind) -> list[int]:
    """Return the group sizes that speed a sampler up, and whose NCCL buffers fit. A pool that models share can have none."""
    if len(sampler.stages) > 1:
        return []
    (stage_id,) = sampler.stages
    model = models[stage_id.family]
    # With `split`, the calls of both halves are those of the denoiser.
    stages = {stage_id.stage, stage_id.stage.removesuffix("_2")}
    calls = [
        call
        for each in models.values()
        for request in each.requests
        for call in request.calls
        if call.stage in stages and (call.family or each.name) == model.name
    ]
    cost = sampler.stages[stage_id]
    if (
        gpu.copy_seconds(cost.streamed) > MAX_TIME_FRACTION * cost.ways[0].seconds[gpu.timing_key]
    ):  # each rank would fetch all offloaded weights
        return []
    faster = [size for size in model.ranks if any(call.on_ranks[gpu.timing_key][size] <= MAX_TIME_FRACTION for call in calls)]
    return [size for size in faster if gpu.fits(_with_ranks(sampler, gpu, ranks=size).min_bytes)]


def _choose_ranks(sizes: Mapping[Process, Sequence[int]], supply: GPUSupply, *, gpu_count: int, max_ranks: int) -> dict[Process, int]:
    """Give each sampler the largest group within its fraction of the GPUs. Empty: there are too few."""
    assignments = apportion([(each,) for each in sizes], [replace(supply, gpu_count=max(gpu_count, 0))], lambda *_: True)
    allotted = {assignment.processes[0]: min(assignment.gpu_count, max_ranks) for assignment in assignments}
    return {each: max((size for size in sizes[each] if size <= limit), default=1) for each, limit in allotted.items()}


def _fill(samplers: Sequence[Process], supply: GPUSupply, *, gpu_count: int) -> list[Assignment]:
    """Give each sampler a group, and the slowest one more while there are GPUs for that."""
    seconds = {each: max(each.time_on(supply.gpu_kind, math.inf).total_seconds, MIN_SECONDS) for each in samplers}
    counts = {each: each.ranks for each in samplers}
    while (slowest := min(samplers, key=lambda each: counts[each] / seconds[each])).ranks <= gpu_count - sum(counts.values()):
        counts[slowest] += slowest.ranks
    assignments: list[Assignment] = []
    for number, each in enumerate(samplers, start=1):
        pool = f"{supply.user_pool.name}-x{each.ranks}" + (f"-part{number}" if number > 1 else "")
        assignments.append(Assignment(supply, counts[each], (each,), pool, tuple(range(each.ranks)) if each.ranks > 1 else ()))
    return assignments


def _beside_ranks(sampling: Sequence[Assignment], others: Sequence[Process]) -> list[Assignment]:
    """Put the other stages on the GPUs of the sampler that has the most. Return an empty list if they do not fit there.

    On one machine Ray chooses the GPUs of the ranks, so they must fit beside the largest sampler.
    """
    host, *rest = sorted(sampling, key=lambda assignment: -assignment.gpu_count)
    (sampler,) = host.processes
    if sampler.ranks == 1:
        return []
    largest = max((assignment.processes[0] for assignment in sampling), key=lambda each: each.min_bytes)
    packs = pack(sorted(others, key=lambda each: -each.work_seconds), (largest,), host.supply.gpu_kind)
    node = replace(host.supply, gpu_count=sampler.ranks)
    assignments: list[Assignment] = []
    first = 0
    for assignment in apportion(packs, [node], lambda group, _: fit_together((largest, *group), node.gpu_kind)):
        positions = tuple(range(first, first + assignment.gpu_count))
        first += assignment.gpu_count
        assignments.append(
            Assignment(
                host.supply,
                assignment.gpu_count * host.gpu_count // sampler.ranks,
                (sampler, *assignment.processes),
                host.node_pool_name,
                positions,
            )
        )
    # Their memory budgets are planned beside this sampler.
    return [*assignments, *rest] if assignments and sampler.min_bytes == largest.min_bytes else []


def _is_placed_by_fractions(assignments: Sequence[Assignment]) -> bool:
    """Return whether Ray puts these stages as planned: all that share a GPU share the same one."""
    shared = [assignment for assignment in assignments if len(assignment.processes) > 1]
    alone = {assignment.processes[0] for assignment in assignments if len(assignment.processes) == 1}
    return sum(assignment.gpu_count for assignment in shared) <= 1 and all(alone.isdisjoint(assignment.processes) for assignment in shared)
