"""a model's stages and a number of ranks -> one shared process, whose samplers and decoder use all ranks in turn

The other stages compute on the first rank, which moves weights as any shared process does, or in pools on other GPUs.
No weights leave the other ranks.
"""

from collections.abc import Mapping
from dataclasses import dataclass
from functools import cached_property

from aiprod.capacity.gpus import GPUKind
from aiprod.capacity.layouts.costs import ModelCost, StageCost, Variant, Way
from aiprod.capacity.layouts.layout import Place
from aiprod.capacity.layouts.processes import Process, Time
from aiprod_components.devices.vae_memory import budget_in_shared_process, exchange_bytes
from aiprod_components.stage_table import SAMPLING

ON_RANKS = (*SAMPLING, "vae_decoder")


@dataclass(frozen=True, eq=False)
class SharedGroup(Process):
    """Stands for one of the ranks. Its `stages` have the seconds of the whole group, and `one_gpu` are those of all without ranks."""

    one_gpu: float = 0.0

    @cached_property
    def follower(self) -> Process:
        """What each rank but the first holds."""
        return Process(self.name, {place: cost for place, cost in self.stages.items() if place.stage in ON_RANKS})

    def fits(self, gpu: GPUKind) -> bool:
        return gpu.fits(self.least) and gpu.fits(self.exchange + self.follower.weights + self.follower.working)

    def time_on(self, gpu: GPUKind, room: float) -> Time:
        """A video holds all ranks. What they take beyond one GPU's work counts as waiting."""
        held = self.ranks * super().time_on(gpu, room).total
        return Time(min(self.one_gpu, held), max(held - self.one_gpu, 0.0))

    def waiting_on(self, gpu: GPUKind) -> float:
        return self._mean(super().waiting_on(gpu), self.follower.waiting_on(gpu))

    def loading_on(self, gpu: GPUKind) -> float:
        return self._mean(super().loading_on(gpu), self.follower.loading_on(gpu))

    def _room_of(self, cost: StageCost, gpu: GPUKind) -> float:
        memory = gpu.memory_gb * 1e9 - exchange_bytes(self.ranks)  # as a replica counts, which knows nothing of its link
        return budget_in_shared_process(memory, weights=self.weights, own=max(cost.weights, self.follower.weights)).planned

    def _mean(self, first: float, other: float) -> float:
        return (first + (self.ranks - 1) * other) / self.ranks


def shared_group(model: ModelCost, variant: Variant, gpu: GPUKind, *, ranks: int, is_whole: bool = True) -> SharedGroup:
    """Return the process of a model on so many of these GPUs. Unless it `is_whole`, it has only the stages that use all ranks."""
    shares = _shares_of_seconds(model, gpu, ranks=ranks)
    own = {Place(model.name, stage): cost for stage, cost in variant.stages.items() if is_whole or stage in ON_RANKS}
    # Halves of the ranks that take a pass each divide its tokens among fewer, and have NCCL's buffers of their own.
    groups = [ranks, ranks // 2] if ranks in model.halved else [ranks]
    parts = max(min(groups) // 2, 1)  # a rank's exchanges take about as much memory as its share of the tokens
    stages = {
        place: _on_ranks(cost, share=shares.get(place.stage, 1.0), parts=parts if place.stage in SAMPLING else 1)
        for place, cost in own.items()
    }
    return SharedGroup(
        model.name if is_whole else str(next(iter(own))),
        stages,
        is_shared=True,
        ranks=ranks,
        exchange=gpu.exchange_bytes(groups),
        one_gpu=sum(cost.ways[0].seconds[gpu.sheet] for cost in own.values()),
    )


def _shares_of_seconds(model: ModelCost, gpu: GPUKind, *, ranks: int) -> Mapping[str, float]:
    """Return each stage's seconds on the ranks, over its seconds on one GPU while a queue lets it batch. Ranks take no batches."""
    alone: dict[str, float] = {}
    together: dict[str, float] = {}
    for request in model.requests:
        for call in request.calls:
            seconds = call.seconds[gpu.sheet]
            alone[call.stage] = alone.get(call.stage, 0.0) + request.share * call.batched.get(gpu.sheet, seconds)
            together[call.stage] = together.get(call.stage, 0.0) + request.share * call.seconds_on(gpu, ranks=ranks)
    return {stage: together[stage] / seconds for stage, seconds in alone.items() if seconds}


def _on_ranks(cost: StageCost, *, share: float, parts: int) -> StageCost:
    """Return a stage with this `share` of its seconds, and one of so many `parts` of its working memory."""
    ways = [
        Way(working=way.working / parts, seconds={sheet: share * seconds for sheet, seconds in way.seconds.items()}) for way in cost.ways
    ]
    return cost.model_copy(update={"ways": tuple(ways)})
