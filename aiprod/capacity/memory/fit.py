"""Check whether each stage fits on a GPU, for `aiprod fit`. If a stage does not fit, name the options or GPUs that would help."""

from collections.abc import Callable, Iterator, Mapping, Sequence
from dataclasses import dataclass, replace
from functools import reduce
from itertools import combinations
from typing import Any

from aiprod.capacity.gpus import GPUS, GPUKind, format_bytes
from aiprod.capacity.layouts.costs import RunMode, stage_cost
from aiprod.capacity.layouts.layout import StageId
from aiprod.capacity.layouts.processes import Process, shared_process
from aiprod.capacity.layouts.variants import ModelWork, StageWork, own_costs, streamed_bytes
from aiprod.capacity.memory.placed_stages import divides_tokens
from aiprod.capacity.rehearsal.runner import Rehearsal, StageNeeds
from aiprod_components.calls import SampleRest
from aiprod_components.devices.vae_memory import NO_BUDGET, budget_in_shared_process
from aiprod_components.families.base import Family
from aiprod_components.families.options import CONDITIONING_OFFLOAD, GROUP_OFFLOAD, MemorySaving
from aiprod_components.families.weight_sizes import added_by_stage, loras_on_gpu, resident_fractions, stored_fractions
from aiprod_components.stage_table import RESIDENT_FRACTIONS
from aiprod_components.stages import stages_of

SUGGESTED_RANKS = (2, 4, 8)  # the numbers of GPUs per replica that can be suggested

# Options that save GPU memory. Each has the option's name, its value, and the stages that it affects.
# `split: true` serves a denoiser's two transformers as two stages.
SPLIT_DENOISER = MemorySaving("split", "true", ("denoiser",))
# `offload: group` keeps a network's blocks in RAM, and copies them to the GPU in every forward pass.
OFFLOAD_BLOCKS = MemorySaving("offload", GROUP_OFFLOAD, tuple(RESIDENT_FRACTIONS))
# `offload: conditioning` keeps in RAM only what runs once per video: the text encoder, and the denoiser's layers whose
# only input is the noise level.
OFFLOAD_CONDITIONING = MemorySaving("offload", CONDITIONING_OFFLOAD, ("text_encoder", "denoiser"))


def with_saving(family: Family, saving: MemorySaving) -> Family:
    """Return a copy of the family with this option set."""
    # `saving.value` is the text that users see. The option `split` needs a real boolean instead.
    return replace(family, options=family.options.changed(**{saving.option: True if saving is SPLIT_DENOISER else saving.value}))


@dataclass(frozen=True)
class StageFit:
    """Says what one stage needs, and whether it fits on the chosen GPU."""

    stage: str
    needs: StageNeeds  # the memory and work that the stage's rehearsal has counted
    peak_bytes: float  # of GPU memory
    offloaded_bytes: float  # the RAM that offloading takes
    fits: bool
    fitting_gpus: tuple[str, ...]  # names of the known GPUs that it fits on
    remedies: tuple[str, ...]  # if the stage does not fit, what the user can change to make it fit
    gpu_lora_bytes: float  # LoRAs that are cached in addition to the peak, as far as there is memory left
    streamed_bytes: float = 0.0  # the weights that offloading copies to the GPU for one video

    def seconds(self, gpu: GPUKind) -> float:
        """Return how long the stage takes.

        Offloaded blocks are copied while other blocks compute, so the slower of the two counts.
        """
        return max(self.needs.seconds(gpu), gpu.copy_seconds(self.streamed_bytes))


@dataclass(frozen=True)
class LoneVideo:
    """The time of one video in a shared process while no other video waits."""

    seconds: float  # including `swap_seconds`
    swap_seconds: float  # to copy swapped-out weights back to the GPU
    swapped_bytes: float


@dataclass(frozen=True)
class ProcessFit:
    """The memory that all stages need in one process, which loads equal networks once."""

    weight_bytes: float
    peak_bytes: float  # of GPU memory, with all weights loaded
    swaps_weights: bool  # whether the peak does not fit, so that idle weights move to RAM
    gpu_lora_bytes: float
    host_lora_bytes: float
    buffer_bytes: float  # of RAM, for frames and uploads
    # All RAM: offloaded weights, LoRAs, buffers, and the copies of swapped weights. If no weights are swapped, it counts
    # instead the largest stage while that is being loaded.
    ram_bytes: float


def fit(rehearsal: Rehearsal, family: Family, gpu: GPUKind) -> list[StageFit]:
    """Return for each stage whether it fits on a GPU of its own."""

    def fitted(stage: str, needs: StageNeeds) -> StageFit:
        peak_bytes, ram_bytes = memory_of(family, stage, needs)
        # On a smaller GPU a VAE takes smaller tiles.
        minimum = peak_bytes if GPUS[0].fits(peak_bytes) else memory_of(family, stage, rehearsal.needs_in(NO_BUDGET, stage))[0]
        gpus = tuple(each.name for each in GPUS if each.fits(minimum))
        remedies = () if gpu.fits(peak_bytes) else tuple(_remedies(stage, needs, rehearsal, family, gpu))
        streamed = streamed_bytes(family, stage, weights=needs.weight_bytes, passes=rehearsal.passes_of(stage))
        return StageFit(stage, needs, peak_bytes, ram_bytes, gpu.fits(peak_bytes), gpus, remedies, loras_on_gpu(family, stage), streamed)

    return [fitted(stage, needs) for stage, needs in rehearsal.stages.items()]


def fit_together(rehearsal: Rehearsal, family: Family, gpu: GPUKind) -> ProcessFit:
    """Return what a shared process needs on the GPU, and beside it."""
    process = _shared_process(rehearsal, family, gpu)
    added = added_by_stage(family, rehearsal.stages)
    return ProcessFit(
        weight_bytes=process.weight_bytes,
        peak_bytes=process.peak_bytes_on(gpu),
        swaps_weights=process.swaps_weights_on(gpu),
        gpu_lora_bytes=sum(added[stage_id.stage] * cost.loras for stage_id, cost in process.stages.items()),
        host_lora_bytes=process.host_lora_bytes,
        buffer_bytes=process.buffer_bytes,
        ram_bytes=process.ram_bytes_on(gpu),
    )


def time_lone_video(rehearsal: Rehearsal, family: Family, gpu: GPUKind) -> LoneVideo:
    """Return what each video takes after the first, if they come one at a time. The GPU's speed must be known."""
    process = _shared_process(rehearsal, family, gpu)
    moved = process.swapped_bytes_on(gpu) if process.swaps_weights_on(gpu) else 0.0
    stages = sum(max(cost.ways[0].seconds[gpu.timing_key], gpu.copy_seconds(cost.streamed)) for cost in process.stages.values())
    moving = gpu.copy_seconds(moved)
    return LoneVideo(stages + moving, moving, moved)


def _shared_process(rehearsal: Rehearsal, family: Family, gpu: GPUKind) -> Process:
    """Return the process with all stages. Its VAE takes smaller tiles if only the weights fit."""

    def process_with(stages: Mapping[str, StageNeeds]) -> Process:
        works: dict[str, StageWork] = {}
        for stage, needs in rehearsal.stages.items():
            way = RunMode(working=stages[stage].working_bytes, seconds={gpu.timing_key: needs.seconds(gpu)})
            weights = needs.weight_bytes / stored_fractions(family).get(stage, 1)
            works[stage] = StageWork(weights, (way,), forward_passes=rehearsal.passes_of(stage))
        costs = own_costs(ModelWork({}, family, works))
        return shared_process({StageId(family.name, stage): cost for stage, cost in costs.items()}, [family.name])

    process = process_with(rehearsal.stages)
    decoder = rehearsal.stages.get("vae_decoder")
    if decoder is None or not gpu.fits(process.weight_bytes) or not process.swaps_weights_on(gpu):
        return process
    budget = budget_in_shared_process(gpu.memory_gb * 1e9, weights=process.weight_bytes, own=decoder.weight_bytes)
    return process_with({stage: rehearsal.needs_in(budget, stage) for stage in rehearsal.stages})


def memory_of(family: Family, stage: str, needs: StageNeeds) -> tuple[float, float]:
    """Return a stage's peak GPU memory and peak RAM, in bytes."""
    way = RunMode(working=needs.working_bytes, seconds={})
    cost = stage_cost(stage, {stage: needs.weight_bytes}, [way], resident_fraction=resident_fractions(family).get(stage, 1))
    return cost.min_bytes, cost.offloaded


def find_enough(savings: Sequence[MemorySaving], fits: Callable[[Sequence[MemorySaving]], bool]) -> Iterator[Sequence[MemorySaving]]:
    """Yield each choice of savings that `fits` and has none needlessly, the smallest first."""
    enough: list[set[MemorySaving]] = []
    for count in range(1, len(savings) + 1):
        for chosen in combinations(savings, count):
            if not any(fewer <= set(chosen) for fewer in enough) and fits(chosen):
                enough.append(set(chosen))
                yield chosen


def _remedies(stage: str, needs: StageNeeds, rehearsal: Rehearsal, family: Family, gpu: GPUKind) -> Iterator[str]:
    """Name the options with which a stage fits; then ranks, and a larger GPU."""

    def memory_with(chosen: Sequence[MemorySaving]) -> tuple[float, float]:
        # A rehearsal is the same with and without offloading.
        rehearsed = reduce(with_saving, (each for each in chosen if each.option != OFFLOAD_BLOCKS.option), family)
        changed = needs if rehearsed is family else rehearsal.needs_of(stage, rehearsed)
        return memory_of(reduce(with_saving, chosen, family), stage, changed)

    savings = [each for each in _savings_of(family) if stage in each.stages]
    for chosen in find_enough(savings, lambda chosen: gpu.fits(memory_with(chosen)[0])):
        peak_bytes, ram_bytes = memory_with(chosen)
        beside = f", and {format_bytes(ram_bytes)} of RAM" if ram_bytes else ""
        yield f"{' and '.join(map(str, chosen))} ({format_bytes(peak_bytes)}{beside})"
    peak_bytes = memory_of(family, stage, needs)[0]
    possible = (count for count in SUGGESTED_RANKS if divides_tokens(family, stage, ranks=count))
    if ranks := next((count for count in possible if gpu.fits(peak_bytes - needs.working_bytes * (1 - 1 / count))), None):
        yield f"{ranks} GPUs for each video"
    if larger := next((each.name for each in GPUS if each.memory_gb > gpu.memory_gb and each.fits(peak_bytes)), None):
        yield f"a pool of {larger}"


def _savings_of(family: Family) -> list[MemorySaving]:
    """Return the options that the family takes beside those that it has, and that save memory."""
    can_split = family.can_split and SampleRest.stage not in stages_of(family)
    offloads = [OFFLOAD_CONDITIONING] * family.can_precompute + [OFFLOAD_BLOCKS] * family.options.can_offload
    return [*family.options.savings(), *[SPLIT_DENOISER] * can_split, *offloads]


def describe_together(together: ProcessFit) -> dict[str, Any]:
    sizes = {
        "weights_gb": together.weight_bytes,
        "peak_gb": together.peak_bytes,
        "loras_gb": together.gpu_lora_bytes,
        "host_loras_gb": together.host_lora_bytes,
        "waiting_gb": together.buffer_bytes,
        "main_memory_gb": together.ram_bytes,
    }
    return {key: round(nbytes / 1e9, 3) for key, nbytes in sizes.items()} | {"moves": together.swaps_weights}


def describe_lone_video(video: LoneVideo) -> dict[str, float]:
    return {
        "seconds": round(video.seconds, 4),
        "moving_seconds": round(video.swap_seconds, 4),
        "moved_gb": round(video.swapped_bytes / 1e9, 3),
    }


def describe(fits: list[StageFit], gpu: GPUKind) -> list[dict[str, Any]]:
    """Return the stages as JSON; seconds are null where the GPU's speed is not known."""

    def known(seconds: float) -> float | None:
        return None if gpu.speeds is None else round(seconds, 4)

    return [
        {
            "stage": each.stage,
            "weights_gb": round(each.needs.weight_bytes / 1e9, 3),
            "peak_gb": round(each.peak_bytes / 1e9, 3),
            "main_memory_gb": round(each.offloaded_bytes / 1e9, 3),
            "loras_gb": round(each.gpu_lora_bytes / 1e9, 3),
            "tflop": round(each.needs.flops / 1e12, 4),
            "moved_gb": round(each.needs.moved_bytes / 1e9, 3),
            "launches": round(each.needs.launches),
            "seconds": known(each.seconds(gpu)),
            "card_seconds": known(each.needs.gpu_seconds(gpu)),
            "launch_seconds": known(each.needs.launch_seconds(gpu)),
            "offload_seconds": known(gpu.copy_seconds(each.streamed_bytes)),
            "host_cpu_seconds": round(each.needs.host_cpu_seconds, 2),
            "fits": each.fits,
            "cards": list(each.fitting_gpus),
            "ways_out": list(each.remedies),
        }
        for each in fits
    ]
