"""Choose the dtype, bfloat16 or float32, in which a device trains fastest."""

from concurrent.futures import ThreadPoolExecutor
from functools import cache
from timeit import timeit

import torch
import torch.nn.functional as F

from aiprod_components.devices.detection import lacks_bfloat16
from aiprod_components.devices.plain_threads import make_thread_use_one_core
from aiprod_components.errors import InvalidRequestError

TIMED_SIDE = 320  # of the matrices; their product takes about a millisecond, so most runs are not interrupted
MIN_SPEEDUP = 1.5  # of that product in bfloat16, since autocast also spends time on conversions
TIMED_RUNS = 8  # timed runs per dtype; the fastest counts, since warm-up and other programs only add time


def fastest_dtype(device: str) -> torch.dtype:
    """Return bfloat16 or float32, whichever trains faster on this device.

    A run may be planned on a machine without a GPU. The GPU that it will train on is then assumed to support bfloat16.
    """
    if torch.device(device).type == "cpu":
        return _fastest_on_cpu()
    return torch.float32 if lacks_bfloat16(device) else torch.bfloat16


def check_precision(precision: str, *, device: str, way_out: str = "leave it out, or write precision=float32") -> None:
    """Raise InvalidRequestError for bfloat16 on a GPU that lacks it. `way_out` is the advice that ends the error message."""
    if precision == "bfloat16" and lacks_bfloat16(device):
        gpu = torch.cuda.get_device_name(device)
        raise InvalidRequestError(f"precision is bfloat16, which the {gpu} lacks; {way_out}", field="precision")


@cache
def _fastest_on_cpu() -> torch.dtype:
    """Time a matrix product in both dtypes, on one core, and return bfloat16 if it is clearly faster.

    CPUs without instructions for bfloat16 emulate it, and are then up to 20 times slower than in float32. With them, the product is
    several times faster. A small network would gain too little for a busy machine to tell.
    """
    with ThreadPoolExecutor(1, initializer=make_thread_use_one_core) as thread:
        pairs = [list(thread.map(_time_product, (torch.float32, torch.bfloat16))) for _ in range(TIMED_RUNS)]
    float32, bfloat16 = map(min, zip(*pairs, strict=True))
    return torch.bfloat16 if float32 > MIN_SPEEDUP * bfloat16 else torch.float32


def _time_product(dtype: torch.dtype) -> float:
    matrix = torch.ones(TIMED_SIDE, TIMED_SIDE, dtype=dtype, device="cpu")
    return timeit(lambda: F.linear(matrix, matrix), number=1)


def autocast(device: str, dtype: torch.dtype) -> torch.autocast:
    """Return a context in which networks compute in `dtype`. For float32, autocast is disabled."""
    kind = torch.device(device).type
    # Autocast's cache is on only for a CPU: on a GPU, it would hold a bfloat16 copy of all weights.
    # The meta device has no autocast of its own, so it gets the CPU's.
    return torch.autocast("cpu" if kind == "meta" else kind, torch.bfloat16, enabled=dtype == torch.bfloat16, cache_enabled=kind == "cpu")
