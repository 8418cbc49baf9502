"""Measure how many of a stage's cores other programs keep busy, from Linux's CPU times. Elsewhere the count stays 0."""

import os
import time
from dataclasses import dataclass
from pathlib import Path

CPU_TIMES = Path("/proc/stat")
WINDOW_SECONDS = 0.2  # of work for one measurement; the kernel counts in hundredths of a second
MIN_CHANGE = 0.6  # in cores; Ray's own processes take less, and a count that wavers would empty oneDNN's cache each time


@dataclass(frozen=True)
class _Reading:
    at: float  # by `time.monotonic`
    cpu_seconds: float  # that all other processes have used on this process's cores


class OtherPrograms:
    """Counts the `cores` that other programs use while this stage works.

    The time between its calls can only lower the count, because earlier and later stages work then.
    """

    def __init__(self) -> None:
        self.cores = 0
        self._last: _Reading | None = None
        self._is_working = False
        self._seconds = 0.0  # worked since the last measurement
        self._cpu_seconds = 0.0  # used by other programs in that time

    def work(self, *, stage_threads: int) -> None:
        """Note that this stage works. `stage_threads` is how many threads the other working stages have together."""
        if not self._is_working:
            self._is_working = True
            seconds, cpu_seconds = self._since_last_reading()
            if seconds >= WINDOW_SECONDS and cpu_seconds / seconds < self.cores:
                self._count(cpu_seconds / seconds)
        elif self._last is not None and self._seconds + time.monotonic() - self._last.at >= WINDOW_SECONDS:
            self._add_work(stage_threads)

    def rest(self, *, stage_threads: int) -> None:
        """Note that this stage has nothing left to do."""
        if self._is_working:
            self._is_working = False
            self._add_work(stage_threads)

    def _add_work(self, stage_threads: int) -> None:
        seconds, cpu_seconds = self._since_last_reading()
        self._seconds += seconds
        self._cpu_seconds += cpu_seconds - stage_threads * seconds
        if self._seconds >= WINDOW_SECONDS:
            self._count(self._cpu_seconds / self._seconds)
            self._seconds = self._cpu_seconds = 0.0

    def _count(self, cores: float) -> None:
        if abs(cores - self.cores) >= MIN_CHANGE:
            self.cores = max(round(cores), 0)

    def _since_last_reading(self) -> tuple[float, float]:
        """Take a reading, and return the seconds and the other processes' CPU seconds since the last one."""
        before, self._last = self._last, _read()
        if before is None or self._last is None:
            return 0.0, 0.0
        return self._last.at - before.at, self._last.cpu_seconds - before.cpu_seconds


def _read() -> _Reading | None:
    try:
        lines = CPU_TIMES.read_text(encoding="ascii").splitlines()
    except OSError:
        return None
    own_cores = {f"cpu{number}" for number in os.sched_getaffinity(0)}
    rows = (line.split(maxsplit=4) for line in lines)
    ticks = sum(int(column) for row in rows if row and row[0] in own_cores for column in row[1:4])  # user, nice and system
    return _Reading(time.monotonic(), ticks / os.sysconf("SC_CLK_TCK") - time.process_time())
