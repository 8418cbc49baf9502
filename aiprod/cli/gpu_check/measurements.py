"""What the checks that measure have in common: their result, a timer, and the card's numbers and memory."""

import gc
from collections.abc import Callable, Mapping
from dataclasses import dataclass
from time import perf_counter
from typing import Any

import torch

from aiprod.cli.gpu_check.context import CannotRunError, Place
from aiprod_components.devices.detection import lacks_bfloat16

MAX_REPEATS = 1000


@dataclass(frozen=True)
class Measured:
    """What a check has found: a `summary` to print, and `figures` for the report. A `fault` fails it."""

    summary: str
    figures: Mapping[str, Any]
    fault: str | None = None


@dataclass(frozen=True)
class Measurement:
    """A check that returns its own findings. `measure` raises CannotRunError."""

    measure: Callable[[Place], Measured]


def need_cuda(place: Place) -> None:
    if place.device.type != "cuda":
        raise CannotRunError(f"this needs CUDA, and the device is {place.device.type}")


def need_room(nbytes: float) -> None:
    """Raise CannotRunError unless the card has so many bytes free."""
    if (free := free_bytes()) < nbytes:
        raise CannotRunError(f"this needs {nbytes / 1e9:.1f} GB of GPU memory, and {free / 1e9:.1f} GB are free")


def free_bytes() -> int:
    """Give the allocator's spare memory back to the driver, and return what that has."""
    gc.collect()
    torch.cuda.empty_cache()
    return torch.cuda.mem_get_info()[0]


def sixteen_bits() -> torch.dtype:
    """Return the dtype of 16 bits that the current card multiplies."""
    return torch.float16 if lacks_bfloat16("cuda") else torch.bfloat16


def seconds_of(work: Callable[[], object], *, lasting: float) -> float:
    """Return the mean seconds of a call that is repeated for about so long. The first call, which compiles, does not count."""
    work()
    once = _mean_seconds(work, repeats=1)
    repeats = min(round(lasting / once), MAX_REPEATS)
    return _mean_seconds(work, repeats=repeats) if repeats > 1 else once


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
