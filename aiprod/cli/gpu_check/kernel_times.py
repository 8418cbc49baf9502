"""Time the GPU kernels of a plan's step with torch's profiler, for `aiprod doctor --gpu`.

On a CPU, torch's operators are timed instead of kernels.
"""

from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import dataclass

import torch
from torch.autograd import DeviceType  # pyright: ignore[reportPrivateImportUsage]  # the profiler's events have it
from torch.profiler import ProfilerActivity, profile

from aiprod.cli.gpu_check.measurements import rounded

MAX_NAME_LENGTH = 160  # characters kept of a kernel's name; the rest is template arguments


@dataclass(frozen=True)
class KernelTime:
    """Holds the total time of all calls of one kernel, or of one kind of memory copy."""

    name: str
    calls: int
    seconds: float


@contextmanager
def timing_kernels(device: torch.device) -> Iterator[list[KernelTime]]:
    """Profile the `with` block. The yielded list is filled when the block ends, with the longest total time first."""
    is_cuda = device.type == "cuda"
    times: list[KernelTime] = []
    with profile(activities=[ProfilerActivity.CUDA if is_cuda else ProfilerActivity.CPU]) as profiler:
        yield times
    for event in profiler.key_averages():
        if is_cuda and event.device_type != DeviceType.CUDA:  # skip the CPU's calls to the CUDA driver, which are not kernels
            continue
        microseconds = event.self_device_time_total if is_cuda else event.self_cpu_time_total
        times.append(KernelTime(event.key[:MAX_NAME_LENGTH], event.count, rounded(microseconds / 1e6)))
    times.sort(key=lambda each: each.seconds, reverse=True)
