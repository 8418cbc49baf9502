"""Model a shared process that spans several GPUs (ranks), whose samplers and VAE decoder each use all ranks.

The other stages run in pools on other GPUs, or on the first rank, which swaps weights to RAM as any shared process does. The other
ranks never swap weights.
"""

from collections.abc import Mapping
from dataclasses import dataclass
from functools import cached_property

from aiprod.capacity.gpus import GPUKind
from aiprod.capacity.layouts.costs import ModelCost, StageCost, Variant, Way
from aiprod.capacity.layouts.layout import StageId
from aiprod.capacity.layouts.processes import Process, Time
from aiprod_components.devices.vae_memory import budget_in_shared_process, exchange_bytes
from aiprod_components.stage_table import SAMPLING

ON_RANKS = (*SAMPLING, "vae_decoder")  # the stages that use all ranks


@dataclass(frozen=True, eq=False)
class SharedGroup(Process):
    """One rank of the group. Its `stages` carry the whole group's times; `one_gpu` is their total time on a single GPU."""

    one_gpu: float = 0.0

    @cached_property
    def follower(self) -> Process:
        """The stages that every rank but the first holds."""
        return Process(self.name, {stage_id: cost for stage_id, cost in self.stages.items() if stage_id.stage in ON_RANKS})

    def fits(self, gpu: GPUKind) -> bool:
        return gpu.fits(self.min_bytes) and gpu.fits(self.exchange + self.follower.weights + self.follower.working)

    def time_on(self, gpu: GPUKind, budget: float) -> Time:
        """Return the GPU time of a video, which occupies all ranks. Time beyond the work of a single GPU counts as waiting."""
        held = self.ranks * super().time_on(gpu, budget).total
        return Time(min(self.one_gpu, held), max(held - self.one_gpu, 0.0))

    def waiting_on(self, gpu: GPUKind) -> float:
        return self._mean(super().waiting_on(gpu), self.follower.waiting_on(gpu))

    def loading_on(self, gpu: GPUKind) -> float:
        return self._mean(super().loading_on(gpu), self.follower.loading_on(gpu))

    def _budget_of(self, cost: StageCost, gpu: GPUKind) -> float:
        memory = gpu.memory_gb * 1e9 - exchange_bytes(self.ranks)  # as a replica counts, which knows nothing of its link
        return budget_in_shared_process(memory, weights=self.weights, own=max(cost.weights, self.follower.weights)).planned

    def _mean(self, first: float, other: float) -> float:
        return (first + (self.ranks - 1) * other) / self.ranks


def shared_group(model: ModelCost, variant: Variant, gpu: GPUKind, *, ranks: int, is_whole: bool = True) -> SharedGroup:
    """Return the process of a model on this many of these GPUs. Unless it `is_whole`, it has only the stages that use all ranks."""
    fractions = _time_fractions(model, gpu, ranks=ranks)
    own = {StageId(model.name, stage): cost for stage, cost in variant.stages.items() if is_whole or stage in ON_RANKS}
    # Halves of the ranks that take a pass each divide its tokens among fewer, and have NCCL's buffers of their own.
    groups = [ranks, ranks // 2] if ranks in model.halved else [ranks]
    parts = max(min(groups) // 2, 1)  # a rank's exchanges take about as much memory as its fraction of the tokens
    stages = {
        stage_id: _on_ranks(cost, fraction=fractions.get(stage_id.stage, 1.0), parts=parts if stage_id.stage in SAMPLING else 1)
        for stage_id, cost in own.items()
    }
    return SharedGroup(
        model.name if is_whole else str(next(iter(own))),
        stages,
        is_shared=True,
        ranks=ranks,
        exchange=gpu.exchange_bytes(groups),
        one_gpu=sum(cost.ways[0].seconds[gpu.sheet] for cost in own.values()),
    )


def _time_fractions(model: ModelCost, gpu: GPUKind, *, ranks: int) -> Mapping[str, float]:
    """Return each stage's seconds on the ranks, over its seconds on one GPU while a queue lets it batch. Ranks take no batches."""
    alone: dict[str, float] = {}
    together: dict[str, float] = {}
    for request in model.requests:
        for call in request.calls:
            seconds = call.seconds[gpu.sheet]
            alone[call.stage] = alone.get(call.stage, 0.0) + request.share * call.batched.get(gpu.sheet, seconds)
            together[call.stage] = together.get(call.stage, 0.0) + request.share * call.seconds_on(gpu, ranks=ranks)
    return {stage: together[stage] / seconds for stage, seconds in alone.items() if seconds}


def _on_ranks(cost: StageCost, *, fraction: float, parts: int) -> StageCost:
    """Return a stage with this `fraction` of its seconds, and one of this many `parts` of its working memory."""
    ways = [
        Way(working=way.working / parts, seconds={sheet: fraction * seconds for sheet, seconds in way.seconds.items()}) for way in cost.ways
    ]
    return cost.model_copy(update={"ways": tuple(ways)})
