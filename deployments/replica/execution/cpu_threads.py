"""Divide a machine's CPU cores among the stages that are working, by setting PyTorch's number of threads.

A stage that works alone uses all cores. While two stages work, each uses half of the cores, and so on.
Cores that other programs keep busy are left out: while one thread waits for its core, the stage's other threads spin.

The stages find out how many are working through a lock file, which has one byte for each core. A working stage
locks one byte, and counts the bytes that other stages have locked. That takes microseconds. If a process dies,
the OS releases its lock.
"""

import os
import sys
import tempfile
from collections.abc import Sequence
from pathlib import Path
from typing import Literal

import torch

from aiprod_components.devices.cores import usable_cores
from deployments.replica.execution.other_programs import OtherPrograms
from deployments.telemetry.logs import logger

log = logger(__name__)

# The niceness (as in Unix `nice`: higher means a lower priority) of a stage that computes on the CPU.
# Only the sampling stages are listed; all other stages keep the normal priority, 0. A sampling stage that comes earlier
# in a plan gets a lower priority, so that the oldest requests finish first. Each 3 points halve a thread's share of the CPU.
NICENESS = {"denoiser": 6, "denoiser_2": 3, "refiner": 3}

Threads = int | Literal["auto"]


class CpuThreads:
    """Sets PyTorch's thread count for one stage.

    Call the methods in the thread that runs the stage's computations, since PyTorch's count is thread-local.
    Any other thread may request a count by setting `wanted`, which takes effect at the next `apply_wanted`.
    `threads` is the current count, or 0 before a count is chosen.
    """

    def __init__(self) -> None:
        self.threads = 0
        self.wanted: Threads | None = None
        self._applied: Threads | None = None  # the value of `wanted` that was applied last
        self._cores = 0  # the number of cores to divide among the stages, or 0 if the thread count is fixed
        self._file: int | None = None  # descriptor of the lock file, while this stage works
        self._has_byte = False  # whether this process has locked a byte of that file
        self._programs: OtherPrograms | None = None
        self._stage_threads = 0  # the threads of the other working stages

    def apply_wanted(self) -> None:
        """Apply `wanted` if it has changed."""
        if (wanted := self.wanted) is not None and wanted != self._applied:
            self._applied = wanted
            self.choose(wanted)

    def choose(self, threads: Threads) -> None:
        """Use this many threads from now on. With `auto`, divide the cores among the working stages."""
        self.release()
        self._cores = usable_cores() if threads == "auto" and hasattr(os, "lockf") else 0  # Windows has no `lockf`
        # Under a CPU quota the machine's load says little: the kernel takes the quota's time from the other programs.
        has_whole_cores = hasattr(os, "sched_getaffinity") and self._cores == len(os.sched_getaffinity(0))
        self._programs = OtherPrograms() if has_whole_cores else None
        self._set(usable_cores() if threads == "auto" else threads)

    def adjust(self) -> None:
        """Mark this stage as working, and set its thread count to free cores / working stages. `release` removes the mark."""
        if not self._cores:
            return
        try:
            # The file is reopened after each idle period, in case a cleanup of temporary files has removed it.
            self._file = _open() if self._file is None else self._file
        except OSError as error:
            log.warning("threads: auto cannot see other stages, so it takes all %d cores: %s; set TMPDIR or a number", self._cores, error)
            self.choose(self._cores)
            return
        file = self._file
        offsets = range(self._cores)  # one byte for each core
        if not self._has_byte:  # lock the first free byte
            self._has_byte = any(_is_free(file, offset, os.F_TLOCK) for offset in offsets)
        others = sum(not _is_free(file, offset, os.F_TEST) for offset in offsets)  # the other working stages
        free_cores = self._cores
        if self._programs is not None:
            self._programs.work(stage_threads=self._stage_threads)
            free_cores -= self._programs.cores
        self._set(max(free_cores // (others + 1), 1))
        self._stage_threads = others * self.threads

    def release(self) -> None:
        """Leave the cores to the other stages."""
        if self._programs is not None:
            self._programs.rest(stage_threads=self._stage_threads)
        if self._file is not None:
            os.close(self._file)
        self._file = None
        self._has_byte = False

    def _set(self, threads: int) -> None:
        if threads != self.threads:  # each call empties a cache of oneDNN's kernels
            torch.get_num_threads()  # else this thread's first operation takes the count that any thread has set last
            torch.set_num_threads(threads)
            self.threads = threads


def yield_to_later_stages(stages: Sequence[str]) -> None:
    """Lower the priority of this thread and of those that it starts, the more the earlier its process's stages come.

    With more working stages than cores, the newest requests would slow the last steps of the oldest, and all would queue at the decoder.
    """
    lower_priority(min(NICENESS.get(stage, 0) for stage in stages))


def lower_priority(niceness: int) -> None:
    """Add to the niceness of this thread, and of the threads and processes that it starts."""
    if sys.platform == "linux":  # elsewhere niceness is the whole process's
        os.nice(niceness)


def _open() -> int:
    return os.open(Path(tempfile.gettempdir()) / f"aiprod-cores-{os.getuid()}", os.O_RDWR | os.O_CREAT | os.O_NOFOLLOW, 0o600)


def _is_free(file: int, offset: int, command: int) -> bool:
    """Lock or test a byte, and return whether no other process has it."""
    os.lseek(file, offset, os.SEEK_SET)
    try:
        os.lockf(file, command, 1)
    except OSError:
        return False
    return True
