"""Provide helpers for the GPU checks that measure something, such as speed, instead of comparing two results.

The helpers are a result type, a timer, and functions that require CUDA or free GPU memory.
"""

import gc
from collections.abc import Callable, Mapping
from dataclasses import dataclass
from time import perf_counter
from typing import Any

import torch

from aiprod.cli.gpu_check.context import CannotRunError, CheckContext
from aiprod_components.devices.detection import lacks_bfloat16

MAX_REPEATS = 1000  # a timing averages over at most this many calls


@dataclass(frozen=True)
class Findings:
    """Holds the findings of a check."""

    summary: str  # the text that is printed
    figures: Mapping[str, Any]  # the measured values, by name
    error: str | None = None  # why the check has failed, or None if it has passed


@dataclass(frozen=True)
class MeasuringCheck:
    """Describes a check that measures something. `measure` raises CannotRunError if this machine cannot run the check."""

    measure: Callable[[CheckContext], Findings]


def require_cuda(context: CheckContext) -> None:
    """Raise CannotRunError unless the device is a CUDA GPU."""
    if context.device.type != "cuda":
        raise CannotRunError(f"this needs CUDA, and the device is {context.device.type}")


def require_free_memory(nbytes: float) -> None:
    """Raise CannotRunError unless the GPU has `nbytes` free."""
    if (free := free_bytes()) < nbytes:
        raise CannotRunError(f"this needs {nbytes / 1e9:.1f} GB of GPU memory, and {free / 1e9:.1f} GB are free")


def free_bytes() -> int:
    """Empty torch's allocator cache, and return the free GPU memory."""
    gc.collect()
    torch.cuda.empty_cache()
    return torch.cuda.mem_get_info()[0]


def half_precision_dtype() -> torch.dtype:
    """Return bfloat16 if the current GPU supports it, else float16."""
    return torch.float16 if lacks_bfloat16("cuda") else torch.bfloat16


def time_call(work: Callable[[], object], *, duration: float) -> float:
    """Repeat a call for about `duration` seconds, and return its mean time. The first call, which compiles, does not count."""
    work()
    first_seconds = _mean_seconds(work, repeats=1)
    repeats = min(round(duration / first_seconds), MAX_REPEATS)
    return _mean_seconds(work, repeats=repeats) if repeats > 1 else first_seconds


def _mean_seconds(work: Callable[[], object], *, repeats: int) -> float:
    torch.cuda.synchronize()
    began = perf_counter()
    for _ in range(repeats):
        work()
    torch.cuda.synchronize()
    return (perf_counter() - began) / repeats


def rounded(value: float) -> float:
    """Keep three significant digits."""
    return float(f"{value:.3g}")
