"""Fill the GPU's memory, and check how an allocation and a convolution fail then.

The check for an allocation matters because a stage frees memory and retries only if `is_out_of_memory` recognizes the error.

A convolution may not fail at all. Its cuDNN algorithm ("engine") needs scratch memory (the "workspace"). If only the
workspace does not fit, torch silently falls back to another engine. Torch caches that choice, so convolutions of that
shape may stay slow even when memory is free again.
"""

from collections.abc import Callable, Iterator, Mapping
from contextlib import contextmanager
from dataclasses import asdict, dataclass
from functools import partial

import torch
import torch.nn.functional as F
from torch import Tensor

from aiprod.cli.gpu_check.context import CannotRunError, CheckContext
from aiprod.cli.gpu_check.measurements import (
    Findings,
    MeasuringCheck,
    free_bytes,
    half_precision_dtype,
    require_cuda,
    require_free_memory,
    rounded,
    time_call,
)
from aiprod_components.devices.out_of_memory import is_out_of_memory

# The shape of the test convolution: the last block of LTX-2's decoder at 1536x1024, with fewer frames.
CHANNELS = 128
FRAMES = 34
HEIGHT_AND_WIDTH = (256, 384)
NEEDED_BYTES = 5e9  # the convolution check needs this much for the input, the output, and a workspace with a copy of each
# The convolution check fills the GPU until this multiple of the input's size is free. The output then fits, but no workspace.
FREE_PER_INPUT_BYTE = 1.3
FREE_BYTES = 1e9  # the allocation check fills the GPU until this much is free, and then asks for twice as much
MAX_SLOWDOWN = 1.5  # a larger slowdown cannot be measurement noise, and so shows a slow engine
TIMING_SECONDS = 0.3  # seconds for which each convolution is timed


@dataclass(frozen=True)
class AllocationFailure:
    """Describes the error that an operation raised on a full GPU."""

    words: str  # the error's type, and the first line of its message
    is_recognised: bool  # whether `is_out_of_memory` accepts the error

    @property
    def error(self) -> str | None:
        """The message with which the check fails, or None if the error is recognized."""
        return None if self.is_recognised else f"a full GPU raises {self.words!r}, which stages do not recognize as out of memory"

    def __str__(self) -> str:
        first_sentence = self.words.partition(". ")[0]
        return f"fails with {first_sentence!r}, which is {'recognised' if self.is_recognised else 'not recognised'}"


@dataclass(frozen=True)
class ConvolutionCost:
    """Holds a convolution's time and workspace size. A different workspace size shows that cuDNN chose another engine."""

    seconds_per_frame: float
    workspace_gb: float


def _check_allocation(context: CheckContext) -> Findings:
    """Request more memory than is free, and report how that fails."""
    _require_dedicated_memory(context)
    with _filled_gpu(leaving_bytes=FREE_BYTES):
        failure = _catch_allocation_failure(partial(torch.empty, int(2 * FREE_BYTES), dtype=torch.uint8, device="cuda"))
    if failure is None:
        # A summary is printed after the check's name, so it begins with a verb.
        return Findings("succeeds, so the driver moves tensors to RAM, where they are slow", {"refusal": None})
    return Findings(str(failure), {"refusal": asdict(failure)}, error=failure.error)


def _check_convolution(layout: torch.memory_format, context: CheckContext) -> Findings:
    """Run a convolution without memory for its workspace, and measure whether that shape stays slow afterwards."""
    _require_dedicated_memory(context)
    require_free_memory(NEEDED_BYTES)
    weight = _noise(CHANNELS, CHANNELS, 3, 3, 3, layout=layout)
    before = _time_convolution(_noise(1, CHANNELS, FRAMES, *HEIGHT_AND_WIDTH, layout=layout), weight)
    x = _noise(1, CHANNELS, FRAMES + 1, *HEIGHT_AND_WIDTH, layout=layout)  # a shape for which torch has no engine yet
    with _filled_gpu(leaving_bytes=FREE_PER_INPUT_BYTE * x.nbytes):
        failure = _catch_allocation_failure(partial(_convolve, x, weight))
    afterwards = _time_convolution(x, weight)
    slowdown = afterwards.seconds_per_frame / before.seconds_per_frame
    keeps_slow_engine = slowdown > MAX_SLOWDOWN
    figures = {
        "refusal": None if failure is None else asdict(failure),
        "with_room": asdict(before),
        "afterwards": asdict(afterwards),
        "keeps_slow_engine": keeps_slow_engine,
    }
    workspaces = f"a workspace of {afterwards.workspace_gb:.1f} GB (before: {before.workspace_gb:.1f})"
    verdict = "torch keeps a slow engine" if keeps_slow_engine else "it is not slowed"
    summary = f"{failure or 'succeeds'}; afterwards {verdict}: {slowdown:.1f} times the seconds, with {workspaces}"
    return Findings(summary, figures, error=None if failure is None else failure.error)


def _require_dedicated_memory(context: CheckContext) -> None:
    require_cuda(context)
    if torch.cuda.get_device_properties(context.device).is_integrated:
        raise CannotRunError("this GPU has no memory of its own, and filling it would fill the RAM")


@contextmanager
def _filled_gpu(*, leaving_bytes: float) -> Iterator[None]:
    ballast = torch.empty(max(int(free_bytes() - leaving_bytes), 0), dtype=torch.uint8, device="cuda")
    try:
        yield
    finally:
        del ballast
        torch.cuda.empty_cache()


def _catch_allocation_failure(work: Callable[[], object]) -> AllocationFailure | None:
    try:
        work()
        torch.cuda.synchronize()
    except RuntimeError as error:
        said = str(error).strip().partition("\n")[0]
        return AllocationFailure(f"{type(error).__name__}: {said}", is_out_of_memory(error))
    return None


def _noise(*sizes: int, layout: torch.memory_format) -> Tensor:
    return torch.empty(sizes, device="cuda", dtype=half_precision_dtype(), memory_format=layout).normal_()


def _convolve(x: Tensor, weight: Tensor) -> Tensor:
    return F.conv3d(x, weight, padding=(0, 1, 1))


def _time_convolution(x: Tensor, weight: Tensor) -> ConvolutionCost:
    torch.cuda.reset_peak_memory_stats()
    made = _convolve(x, weight)
    workspace = torch.cuda.max_memory_allocated() - torch.cuda.memory_allocated()
    frames = made.shape[2]
    del made
    seconds = time_call(partial(_convolve, x, weight), duration=TIMING_SECONDS)
    return ConvolutionCost(rounded(seconds / frames), round(workspace / 1e9, 2))


FULL_GPU_CHECKS: Mapping[str, MeasuringCheck] = {
    "full card allocation": MeasuringCheck(_check_allocation),
    "full card convolution with channels first": MeasuringCheck(partial(_check_convolution, torch.contiguous_format)),
    "full card convolution with channels last": MeasuringCheck(partial(_check_convolution, torch.channels_last_3d)),
}
