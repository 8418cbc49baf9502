"""Choose the device for which a pretraining run's memory and time are estimated.

This is either a GPU model that the recipe names, which need not be present, or a device of this machine.
"""

from contextlib import suppress
from dataclasses import dataclass, replace
from math import nan

import torch

from aiprod.capacity.gpus import OLDER_GPUS, GPUKind, find_gpu
from aiprod.training.engine.precision import lacks_bfloat16
from aiprod.training.finetune.estimate import FLOPS_UTILIZATION, free_memory, measured_speed
from aiprod.training.pretrain.recipe import ModelRecipe
from aiprod_components.devices.vae_memory import ALLOCATOR_OVERHEAD, CUDA_CONTEXT_GB
from aiprod_components.errors import InvalidRequestError


@dataclass(frozen=True)
class TargetDevice:
    """Describes the device that a run is planned for. Its speed is unknown if both `datasheet` and `benchmark_device` are None."""

    name: str
    memory_budget: float | None  # bytes that tensors may use; None means no limit
    datasheet: GPUKind | None = None  # the GPU's data sheet, from which its speed is taken
    benchmark_device: str | None = None  # without a data sheet: the local device to benchmark, such as "cuda:0"
    has_bfloat16: bool = True
    workers: int = 1  # training workers, each with one such device

    @property
    def has_stable_speed(self) -> bool:
        """Whether the device's speed is known well enough to derive the run's number of steps from it.

        This is never so for a CPU, whose speed varies too much between measurements.
        """
        return self.datasheet is not None or self.benchmark_device not in (None, "cpu")

    def speed(self, precision: str) -> float:
        """Return the FLOP/s that training reaches on this device, or nan if that is unknown."""
        if self.datasheet is not None:
            peak_tflops = self.datasheet.tflops if precision == "bfloat16" else self.datasheet.float32
            return FLOPS_UTILIZATION * 1e12 * (peak_tflops or nan)
        return nan if self.benchmark_device is None else measured_speed(self.benchmark_device, precision)


def choose_target(recipe: ModelRecipe, *, workers: int = 1) -> TargetDevice:
    """Return the GPU model that the recipe's field `card` names. Without that field, return the recipe's `device`.

    Raises InvalidRequestError for an unknown GPU.
    """
    return replace(_device_of(recipe), workers=workers)


def _device_of(recipe: ModelRecipe) -> TargetDevice:
    requested_budget = None if recipe.memory is None else _memory_budget(recipe.memory)
    if recipe.card is not None:
        gpu = find_gpu(recipe.card, also=OLDER_GPUS)
        # `TargetDevice.speed` needs the peak TFLOP/s of a data sheet. Some GPUs have no such rating. A GPU that was read from
        # a report of `aiprod doctor --gpu` has measured speeds instead, which `speed` does not use.
        datasheet = gpu if gpu.tflops and gpu.measured is None else None
        return TargetDevice(gpu.name, _memory_budget(recipe.memory or gpu.nominal_gb), datasheet, has_bfloat16=gpu.has_bfloat16)
    kind = torch.device(recipe.device).type
    if kind == "cpu" and requested_budget is None:
        return TargetDevice("this CPU", None, benchmark_device="cpu")
    if kind not in ("cpu", "cuda"):
        return TargetDevice(recipe.device, requested_budget, benchmark_device=recipe.device)
    if (free := free_memory(recipe.device)) is None:
        name = "a GPU of another machine" if requested_budget is None else f"a GPU of {recipe.memory:g} GB"
        return TargetDevice(name, requested_budget)
    name = torch.cuda.get_device_name(recipe.device)
    usable = free / ALLOCATOR_OVERHEAD  # `free` already excludes CUDA's own overhead
    memory_budget = usable if requested_budget is None else min(usable, requested_budget)
    here = TargetDevice(name, memory_budget, benchmark_device=recipe.device, has_bfloat16=not lacks_bfloat16(recipe.device))
    with suppress(InvalidRequestError):
        if (gpu := find_gpu(name, also=OLDER_GPUS)).tflops:
            return replace(here, datasheet=gpu)
    return here


def _memory_budget(memory_gb: float) -> float:
    return max(memory_gb - CUDA_CONTEXT_GB, 0) * 1e9 / ALLOCATOR_OVERHEAD
