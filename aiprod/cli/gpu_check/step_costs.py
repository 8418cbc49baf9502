"""Measure the time and GPU memory of a plan's steps, and compute the estimates of `aiprod fit` for comparison."""

from collections.abc import Iterator, Mapping
from contextlib import contextmanager, suppress
from dataclasses import dataclass
from time import perf_counter

import torch

from aiprod.capacity.gpus import GPUKind, find_gpu, kind_of_measured
from aiprod.capacity.rehearsal.runner import StageNeeds
from aiprod.capacity.timing.measured_gpu import MeasuredGPU
from aiprod_components.errors import InvalidRequestError


@dataclass
class StepCost:
    """Holds the measured cost of a step. Memory is measured only on CUDA.

    peak_gb        the peak of allocated GPU memory, including the weights of other stages
    working_gb     the part of that peak that was freed by the end of the step
    out_of_memory  how often an allocation failed, even if torch or the stage then recovered
    """

    seconds: float = 0.0
    peak_gb: float | None = None
    working_gb: float | None = None
    out_of_memory: int | None = None


@dataclass(frozen=True)
class ComputedCost:
    """Holds the cost of a step as `aiprod fit` estimates it. Each time is None if the speeds that it needs are unknown."""

    seconds: float | None  # estimated from the GPU's measured speeds
    sheet_seconds: float | None  # estimated from the GPU's data sheet
    working_gb: float  # GPU memory beyond the weights


@contextmanager
def measuring_step(device: torch.device) -> Iterator[StepCost]:
    """Measure the step that runs inside the `with` block. The yielded `StepCost` is filled in when the block ends."""
    cost = StepCost()
    is_cuda = device.type == "cuda"
    earlier_failures = _count_failed_allocations() if is_cuda else 0
    if is_cuda:
        torch.cuda.reset_peak_memory_stats()
    began = perf_counter()
    yield cost
    torch.get_device_module(device).synchronize()
    cost.seconds = round(perf_counter() - began, 4)
    if is_cuda:
        peak = torch.cuda.max_memory_allocated()
        cost.peak_gb = round(peak / 1e9, 2)
        cost.working_gb = round((peak - torch.cuda.memory_allocated()) / 1e9, 2)
        cost.out_of_memory = _count_failed_allocations() - earlier_failures


def _count_failed_allocations() -> int:
    return torch.cuda.memory_stats().get("num_ooms", 0)


def compute_costs(steps: Mapping[str, StageNeeds], device: torch.device, measured: MeasuredGPU | None) -> dict[str, ComputedCost]:
    """Return the costs of rehearsed steps on this device."""
    measured_gpu = None if measured is None else kind_of_measured(measured)
    sheet = None
    if device.type == "cuda":
        with suppress(InvalidRequestError):
            sheet = find_gpu(torch.cuda.get_device_name())

    def seconds(needs: StageNeeds, gpu: GPUKind | None) -> float | None:
        return None if gpu is None or gpu.speeds is None else round(needs.seconds(gpu), 4)

    return {
        name: ComputedCost(seconds(needs, measured_gpu), seconds(needs, sheet), round(needs.working_bytes / 1e9, 2))
        for name, needs in steps.items()
    }


def describe_cost(cost: StepCost, computed: ComputedCost | None) -> str:
    said = f"{cost.seconds:.2f} s"
    if computed is not None:
        sources = {"the measured speeds": computed.seconds, "the data sheet": computed.sheet_seconds}
        if known := [f"{seconds:.2f} by {source}" for source, seconds in sources.items() if seconds is not None]:
            said += f" (computed: {', '.join(known)})"
    if cost.peak_gb is not None:
        said += f"; peak {cost.peak_gb:.1f} GB, of which {cost.working_gb:.1f} beside the weights"
        if computed is not None:
            said += f" (computed: {computed.working_gb:.1f})"
    return said
