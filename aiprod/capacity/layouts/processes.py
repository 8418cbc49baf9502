"""Estimate the GPU memory, RAM and time of a replica process that serves one or more stages.

The same estimates serve to choose layouts, to size Kubernetes pods, to answer `aiprod fit`, and to check the memory
before a server starts.
"""

from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass
from functools import cached_property
from typing import NamedTuple

from aiprod.capacity.gpus import GPUKind
from aiprod.capacity.layouts.costs import RunMode, StageCost
from aiprod.capacity.layouts.layout import StageId
from aiprod_components.devices.vae_memory import budget_in_pool, budget_in_shared_process
from aiprod_components.models.tile_choice import WORKSPACE_FACTOR
from aiprod_components.stage_table import SAMPLING_STAGES, VAE_STAGES
from deployments.scheduling.policy import MIN_UNFAIR_SECONDS

# The number of jobs in progress for each GPU. One job computes, while the others wait or are in another stage.
# With several jobs, the GPU does not idle when a step ends.
JOBS_PER_GPU = 3


class GPUTime(NamedTuple):
    """The time for which a GPU computes, and for which it waits for weights to arrive from RAM."""

    computing_seconds: float
    waiting_seconds: float

    @property
    def total_seconds(self) -> float:
        return self.computing_seconds + self.waiting_seconds


@dataclass(frozen=True, eq=False)
class Process:
    """Describes a replica process. It serves one stage, possibly for several models, or all stages of some models (`is_shared`).

    `ranks` is the replica's number of GPUs. When the queue is full, the ranks do not share a video: each rank works on a
    video of its own. So the estimates are for a single GPU.
    """

    name: str
    stages: Mapping[StageId, StageCost]
    is_shared: bool = False
    ranks: int = 1
    nccl_bytes: float = 0.0  # NCCL's buffers on each rank

    @cached_property
    def weight_bytes(self) -> float:
        """The bytes of its weights on the GPU. A network that several stages use counts once."""
        return sum(_networks(self.stages.values()).values())

    @cached_property
    def working_bytes(self) -> float:
        """The minimum GPU memory that the process needs beyond its weights, in bytes."""
        # `ways` lists the ways to run a stage, such as a VAE's tile sizes. The last way needs the least memory.
        return max(cost.ways[-1].working for cost in self.stages.values())

    @cached_property
    def min_bytes(self) -> float:
        """The minimum GPU memory that it needs, in bytes. Only one stage computes at a time."""
        return self.nccl_bytes + max(cost.min_bytes for cost in self.stages.values())

    @cached_property
    def gpu_lora_bytes(self) -> float:
        """The bytes of LoRAs that it caches on the GPU. It frees them for its own work, but not for another process."""
        return max(cost.loras for cost in self.stages.values())

    @cached_property
    def work_seconds(self) -> float:
        """A measure of its work that depends on no GPU: the seconds on the fastest known one."""
        return sum(min(cost.ways[0].seconds.values()) for cost in self.stages.values())

    @cached_property
    def host_seconds(self) -> float:
        return sum(cost.host_seconds for cost in self.stages.values())

    @cached_property
    def offloaded_bytes(self) -> float:
        return sum({tuple(cost.networks): cost.offloaded for cost in self.stages.values()}.values())

    @cached_property
    def buffer_bytes(self) -> float:
        return sum({stage_id.stage: cost.buffers for stage_id, cost in self.stages.items()}.values())

    @cached_property
    def host_lora_bytes(self) -> float:
        return max(cost.host_loras for cost in self.stages.values())

    @cached_property
    def is_sampler(self) -> bool:
        """Whether it has a sampler (a denoising stage)."""
        return any(stage_id.stage in SAMPLING_STAGES for stage_id in self.stages)

    @cached_property
    def has_vae(self) -> bool:
        """Whether it has a VAE, whose tile size adapts to the available memory."""
        return any(stage_id.stage in VAE_STAGES for stage_id in self.stages)

    def time_on(self, gpu: GPUKind, budget_bytes: float) -> GPUTime:
        """Return the time of an average video under load, with `budget_bytes` of working memory. A shared process computes its own."""
        computing = 0.0
        waiting = 0.0
        for cost in self.stages.values():
            seconds = self.way_of(cost, gpu, budget_bytes).seconds[gpu.timing_key]
            computing += seconds
            waiting += max(gpu.copy_seconds(cost.streamed) - seconds, 0)  # blocks arrive while others compute
        if computing and self.is_shared:
            # Waiting jobs use the loaded weights first, up to the scheduler's limit on waiting.
            jobs = min(max(MIN_UNFAIR_SECONDS / computing, 1), JOBS_PER_GPU)
            waiting += gpu.copy_seconds(self.swapped_bytes_on(gpu)) / jobs
        return GPUTime(computing, waiting)

    def way_of(self, cost: StageCost, gpu: GPUKind, budget_bytes: float) -> RunMode:
        """Return the way that one of its stages takes."""
        return cost.way_in(self._budget_of(cost, gpu) if self.is_shared else budget_bytes)

    def peak_bytes_on(self, gpu: GPUKind) -> float:
        """Return the bytes that a shared process needs to keep all of its weights on a GPU."""
        return self.nccl_bytes + self.weight_bytes + max(self._working_of(cost, gpu) for cost in self.stages.values())

    def swaps_weights_on(self, gpu: GPUKind) -> bool:
        return self.is_shared and not gpu.fits(self.peak_bytes_on(gpu))

    def ram_weight_bytes_on(self, gpu: GPUKind) -> float:
        """Return the bytes of weights that stay in RAM: offloaded ones, and copies of those that move."""
        whole = _networks(cost for cost in self.stages.values() if not cost.offloaded)
        return self.offloaded_bytes + (sum(whole.values()) if self.swaps_weights_on(gpu) else 0.0)

    def loading_ram_bytes_on(self, gpu: GPUKind) -> float:
        """Return the bytes of RAM that a stage takes beyond those, on its way to the GPU.

        Files are read and not mapped, so each process has a copy of its own.
        """
        sizes = [cost.weight_bytes for cost in self.stages.values() if not cost.offloaded]
        return 0.0 if self.swaps_weights_on(gpu) else max(sizes, default=0.0)

    def ram_bytes_on(self, gpu: GPUKind) -> float:
        """Return the peak RAM of the process. It may load new weights while it serves."""
        return self.ram_weight_bytes_on(gpu) + self.loading_ram_bytes_on(gpu) + self.buffer_bytes + self.host_lora_bytes

    def swapped_bytes_on(self, gpu: GPUKind) -> float:
        """Return the bytes that must come back to the GPU in each round of the stages."""
        return sum(self.swapped_networks_on(gpu).values())

    def swapped_networks_on(self, gpu: GPUKind) -> dict[str, float]:
        """Return the networks that must leave the GPU in each round of the stages."""
        used = [cost for cost in self.stages.values() if cost.ways[0].seconds[gpu.timing_key]]
        resident: dict[str, float] = {}
        moved: dict[str, float] = {}
        for name, size in sorted(_networks(used).items(), key=lambda item: -item[1]):
            tried = resident | {name: size}
            peaks = (sum({**tried, **cost.networks}.values()) + self._working_of(cost, gpu) for cost in used)
            if gpu.fits(self.nccl_bytes + max(peaks)):
                resident = tried
            else:
                moved[name] = size
        return moved

    def _budget_of(self, cost: StageCost, gpu: GPUKind) -> float:
        memory = gpu.memory_gb * 1e9
        return budget_in_shared_process(memory, weights=self.weight_bytes, own=cost.weight_bytes).planned

    def _working_of(self, cost: StageCost, gpu: GPUKind) -> float:
        return cost.way_in(self._budget_of(cost, gpu)).working


def _networks(costs: Iterable[StageCost]) -> dict[str, float]:
    return {name: size for cost in costs for name, size in cost.networks.items()}


def stage_processes(stages: Mapping[StageId, StageCost]) -> list[Process]:
    """Return a process for each stage that needs a GPU. Models share one where the networks are equal."""
    equal: dict[tuple[str, ...], dict[StageId, StageCost]] = {}
    for stage_id, cost in stages.items():
        if not cost.is_on_cpu:
            equal.setdefault((stage_id.stage, *cost.networks), {})[stage_id] = cost
    return [Process(str(next(iter(each))), each) for each in equal.values()]


def shared_process(stages: Mapping[StageId, StageCost], families: Sequence[str]) -> Process:
    """Return the process with all stages of these families."""
    own = {stage_id: cost for stage_id, cost in stages.items() if stage_id.family in families}
    return Process("-".join(families), own, is_shared=True)


def fit_together(processes: Sequence[Process], gpu: GPUKind) -> bool:
    """Return whether processes can compute on a GPU at once. A shared one needs it whole."""
    if len(processes) > 1 and processes[0].is_shared:
        return False
    return gpu.fits(_min_together(processes), processes=len(processes))


def _min_together(processes: Sequence[Process]) -> float:
    loras = sum(each.gpu_lora_bytes for each in processes) if len(processes) > 1 else 0.0
    return sum(each.min_bytes for each in processes) + loras


def divide_memory(processes: Sequence[Process], gpu: GPUKind) -> dict[Process, float]:
    """Return the bytes beside its weights that each process on a GPU may take.

    VAEs get what their largest tiles need, the busiest first. The rest is divided among those that
    can use it, for larger videos and for batches.
    """
    minimum = _min_together(processes)
    spare = budget_in_pool(gpu.memory_gb * 1e9, weights=minimum, processes=len(processes)).limit
    budgets = {each: each.working_bytes for each in processes}
    for each in sorted(processes, key=lambda each: -each.work_seconds):
        if each.has_vae:
            maximum = each.working_bytes + spare
            wanted = WORKSPACE_FACTOR * max(cost.way_in(maximum).working for cost in each.stages.values())
            budgets[each] = min(wanted, maximum)
            spare = maximum - budgets[each]
    growing = [each for each in processes if each.has_vae or each.is_sampler]
    for each in growing:
        budgets[each] += spare / len(growing)
    return budgets
