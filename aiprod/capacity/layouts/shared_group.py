"""Estimate the memory and time of a "shared group": a replica that serves several stages and spans several GPUs.

The group has one rank for each GPU. The denoising stages and the VAE decoder compute on all ranks together.
The other stages run either on the first rank, or in their own pools on other GPUs.

When the first rank's GPU is full, that rank swaps idle weights to RAM, as any shared process does.
The other ranks ("followers") never swap weights.
"""

from collections.abc import Mapping
from dataclasses import dataclass
from functools import cached_property

from aiprod.capacity.gpus import GPUKind
from aiprod.capacity.layouts.costs import ModelCost, RunMode, StageCost, Variant
from aiprod.capacity.layouts.layout import StageId
from aiprod.capacity.layouts.processes import GPUTime, Process
from aiprod_components.devices.vae_memory import budget_in_shared_process, nccl_buffer_bytes
from aiprod_components.stage_table import SAMPLING_STAGES

MULTI_GPU_STAGES = (*SAMPLING_STAGES, "vae_decoder")  # the stages that use all ranks


@dataclass(frozen=True, eq=False)
class SharedGroup(Process):
    """Describes a shared group. Its memory is that of one rank, but its stages' seconds are those of the whole group."""

    single_gpu_seconds: float = 0.0  # the total seconds of the same stages on a single GPU

    @cached_property
    def follower(self) -> Process:
        """The process of any rank but the first, which has only the stages in MULTI_GPU_STAGES."""
        return Process(self.name, {stage_id: cost for stage_id, cost in self.stages.items() if stage_id.stage in MULTI_GPU_STAGES})

    def fits(self, gpu: GPUKind) -> bool:
        """Return whether every rank fits on such a GPU. The first rank may swap weights, but a follower holds all of its own."""
        return gpu.fits(self.min_bytes) and gpu.fits(self.nccl_bytes + self.follower.weight_bytes + self.follower.working_bytes)

    def time_on(self, gpu: GPUKind, budget_bytes: float) -> GPUTime:
        """Return the GPU seconds of one video, summed over all ranks, with `budget_bytes` of working memory.

        For example, a video takes 10 seconds on one GPU, and 3 seconds on 4 ranks. The ranks are then occupied for
        12 GPU seconds, of which 10 count as computing and 2 as waiting.
        """
        occupied_seconds = self.ranks * super().time_on(gpu, budget_bytes).total_seconds
        return GPUTime(min(self.single_gpu_seconds, occupied_seconds), max(occupied_seconds - self.single_gpu_seconds, 0.0))

    def ram_weight_bytes_on(self, gpu: GPUKind) -> float:
        """Return the bytes of weights that stay in RAM, averaged over the ranks."""
        return self._mean(super().ram_weight_bytes_on(gpu), self.follower.ram_weight_bytes_on(gpu))

    def loading_ram_bytes_on(self, gpu: GPUKind) -> float:
        """Return the bytes of RAM that loading a stage takes, averaged over the ranks."""
        return self._mean(super().loading_ram_bytes_on(gpu), self.follower.loading_ram_bytes_on(gpu))

    def _budget_of(self, cost: StageCost, gpu: GPUKind) -> float:
        """Return the bytes of working memory that a stage gets for VAE tiles."""
        # Subtract the size that NCCL's buffers have with NVLink, even if these GPUs have none. A real replica does
        # the same, since it does not know whether its GPUs have NVLink.
        memory = gpu.memory_gb * 1e9 - nccl_buffer_bytes(self.ranks)
        # `own` is the weights that cannot be swapped out: this stage's, or a follower's if those are larger.
        return budget_in_shared_process(memory, weights=self.weight_bytes, own=max(cost.weight_bytes, self.follower.weight_bytes)).planned

    def _mean(self, first: float, other: float) -> float:
        """Average over the ranks a value that is `first` on the first rank, and `other` on each follower."""
        return (first + (self.ranks - 1) * other) / self.ranks


def shared_group(model: ModelCost, variant: Variant, gpu: GPUKind, *, ranks: int, has_all_stages: bool = True) -> SharedGroup:
    """Return a model's shared process on `ranks` GPUs. Without `has_all_stages`, it has only MULTI_GPU_STAGES."""
    fractions = _time_fractions(model, gpu, ranks=ranks)
    own = {StageId(model.name, stage): cost for stage, cost in variant.stages.items() if has_all_stages or stage in MULTI_GPU_STAGES}
    # With guidance, each half of the ranks may run one pass. A half is a smaller group, with NCCL buffers of its own.
    groups = [ranks, ranks // 2] if ranks in model.halved else [ranks]
    # A sampler's working memory is divided by this. It is half the number of ranks, because a rank's exchanges take
    # about as much memory again as its part of the tokens.
    parts = max(min(groups) // 2, 1)
    stages = {
        stage_id: _on_ranks(cost, fraction=fractions.get(stage_id.stage, 1.0), parts=parts if stage_id.stage in SAMPLING_STAGES else 1)
        for stage_id, cost in own.items()
    }
    return SharedGroup(
        model.name if has_all_stages else str(next(iter(own))),
        stages,
        is_shared=True,
        ranks=ranks,
        nccl_bytes=gpu.exchange_bytes(groups),
        single_gpu_seconds=sum(cost.ways[0].seconds[gpu.timing_key] for cost in own.values()),
    )


def _time_fractions(model: ModelCost, gpu: GPUKind, *, ranks: int) -> Mapping[str, float]:
    """Return each stage's seconds on the ranks, over its seconds on one GPU while a queue lets it batch. Ranks take no batches."""
    alone: dict[str, float] = {}
    together: dict[str, float] = {}
    for request in model.requests:
        for call in request.calls:
            seconds = call.seconds[gpu.timing_key]
            alone[call.stage] = alone.get(call.stage, 0.0) + request.share * call.batched.get(gpu.timing_key, seconds)
            together[call.stage] = together.get(call.stage, 0.0) + request.share * call.seconds_on(gpu, ranks=ranks)
    return {stage: together[stage] / seconds for stage, seconds in alone.items() if seconds}


def _on_ranks(cost: StageCost, *, fraction: float, parts: int) -> StageCost:
    """Return a stage with this `fraction` of its seconds, and one of this many `parts` of its working memory."""
    ways = [
        RunMode(working=way.working / parts, seconds={sheet: fraction * seconds for sheet, seconds in way.seconds.items()})
        for way in cost.ways
    ]
    return cost.model_copy(update={"ways": tuple(ways)})
