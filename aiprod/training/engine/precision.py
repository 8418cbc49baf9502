"""Choose the dtype, bfloat16 or float32, in which a device trains fastest."""

from functools import cache
from timeit import repeat

import torch
from torch import nn

from aiprod_components.devices.detection import lacks_bfloat16
from aiprod_components.errors import InvalidRequestError

TIMED_RUNS = 4  # timed runs per dtype; the fastest counts, since warm-up and other programs only add time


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
    """Time the forward and backward pass of a small network in both dtypes, and return the faster dtype.

    CPUs without instructions for bfloat16 emulate it, and are then up to 20 times slower than in float32.
    """
    # The backward pass needs gradients, even if the caller is in inference mode. `fork_rng` restores the caller's random state.
    with torch.inference_mode(False), torch.enable_grad(), torch.random.fork_rng(devices=[]):
        # The input is small, because this is timed at every start of training, and a large emulated pass takes seconds.
        layers = nn.Sequential(nn.Conv3d(64, 64, 3, padding=1), nn.Flatten(2), nn.Linear(4 * 8 * 8, 256))
        clip = torch.zeros(2, 64, 4, 8, 8)
        # `timeit.repeat` returns the seconds of each run. A dtype is ranked by its fastest run.
        return min(
            (torch.float32, torch.bfloat16),
            key=lambda dtype: min(repeat(lambda: _compute(layers, clip, dtype), number=1, repeat=TIMED_RUNS)),
        )


def autocast(device: str, dtype: torch.dtype) -> torch.autocast:
    """Return a context in which networks compute in `dtype`. For float32, autocast is disabled."""
    kind = torch.device(device).type
    # Autocast's cache is on only for a CPU: on a GPU, it would hold a bfloat16 copy of all weights.
    # The meta device has no autocast of its own, so it gets the CPU's.
    return torch.autocast("cpu" if kind == "meta" else kind, torch.bfloat16, enabled=dtype == torch.bfloat16, cache_enabled=kind == "cpu")


def _compute(layers: nn.Module, clip: torch.Tensor, dtype: torch.dtype) -> None:
    with autocast("cpu", dtype):
        layers(clip).float().sum().backward()
