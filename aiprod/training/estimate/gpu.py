"""Choose the device that a pretraining run is planned for: a GPU that the recipe names, or one of this machine."""

from contextlib import suppress
from dataclasses import dataclass, replace
from math import nan

import torch

from aiprod.capacity.gpus import OLDER_GPUS, GPUKind, find_gpu
from aiprod.training.engine.precision import lacks_bfloat16
from aiprod.training.finetune.estimate import REACHED, free_memory, measured_speed
from aiprod.training.pretrain.recipe import ModelRecipe
from aiprod_components.devices.vae_memory import MARGIN, PROCESS_GB
from aiprod_components.errors import InvalidRequestError


@dataclass(frozen=True)
class Target:
    """Describes the device that a run is planned for.

    Its speed comes from a data sheet (`sheet`), or from a benchmark on the local device `measured`. With neither, it is unknown.
    `memory_budget` is the number of bytes that tensors may use on it (None: no limit).
    """

    name: str
    memory_budget: float | None
    sheet: GPUKind | None = None
    measured: str | None = None
    has_bfloat16: bool = True
    workers: int = 1  # training workers, each with one such device

    @property
    def is_timed(self) -> bool:
        """Whether the speed is reliable enough to choose the number of steps. A CPU's varies too much between measurements."""
        return self.sheet is not None or self.measured not in (None, "cpu")

    def speed(self, precision: str) -> float:
        """Return the FLOP/s that steps reach; nan where that is not known."""
        if self.sheet is not None:
            return REACHED * 1e12 * ((self.sheet.tflops if precision == "bfloat16" else self.sheet.float32) or nan)
        return nan if self.measured is None else measured_speed(self.measured, precision)


def target_of(recipe: ModelRecipe, *, workers: int = 1) -> Target:
    """Return the recipe's `card`, or else its device. Raises InvalidRequestError for an unknown GPU."""
    return replace(_device_of(recipe), workers=workers)


def _device_of(recipe: ModelRecipe) -> Target:
    wished = None if recipe.memory is None else _memory_budget(recipe.memory)
    if recipe.card is not None:
        gpu = find_gpu(recipe.card, also=OLDER_GPUS)
        sheet = gpu if gpu.tflops and gpu.measured is None else None
        return Target(gpu.name, _memory_budget(recipe.memory or gpu.nominal_gb), sheet, has_bfloat16=gpu.has_bfloat16)
    kind = torch.device(recipe.device).type
    if kind == "cpu" and wished is None:
        return Target("this CPU", None, measured="cpu")
    if kind not in ("cpu", "cuda"):
        return Target(recipe.device, wished, measured=recipe.device)
    if (free := free_memory(recipe.device)) is None:
        return Target("a GPU of another machine" if wished is None else f"a card of {recipe.memory:g} GB", wished)
    name = torch.cuda.get_device_name(recipe.device)
    memory_budget = free / MARGIN if wished is None else min(free / MARGIN, wished)  # `free` already excludes CUDA's own overhead
    here = Target(name, memory_budget, measured=recipe.device, has_bfloat16=not lacks_bfloat16(recipe.device))
    with suppress(InvalidRequestError):
        if (gpu := find_gpu(name, also=OLDER_GPUS)).tflops:
            return replace(here, sheet=gpu)
    return here


def _memory_budget(memory_gb: float) -> float:
    return max(memory_gb - PROCESS_GB, 0) * 1e9 / MARGIN
