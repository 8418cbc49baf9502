"""Detect a hung compute thread, without mistaking a long step for a hang.

The thread sends a heartbeat after each sampler step. In a call without sampler steps, it sends one after each part of
the work. Between two heartbeats, the thread must show activity:
- On a CPU, activity means that the thread uses CPU time.
- On a GPU, it means new memory allocations or copies. CPU time does not count there, because a thread keeps a core
  busy even while it waits for a stuck kernel or for NCCL.

Two settings give the time limits: `hung_seconds` without activity, and `max_step_seconds` without a heartbeat.
"""

import time
from collections.abc import Callable
from dataclasses import dataclass

from aiprod_components.stages.activity import Activity, watch_this_thread
from deployments.config.settings import StageConfig
from deployments.replica.gpu.residency import GPU

BUSY_FRACTION = 0.02  # fraction of a core that counts as activity; a thread that only polls uses less
# Reading the activity takes the lock of the GPU's allocator. So the watchdog reads it only when the last heartbeat is
# older than this fraction of `hung_seconds`.
QUIET_FRACTION = 0.1


@dataclass(frozen=True)
class _Beat:
    """A heartbeat, which marks the beginning of a piece of work."""

    at: float
    is_loading: bool  # the work may be idle while it waits for storage, so it need not show activity
    read: Callable[[], Activity]  # returns the watched thread's activity counters


@dataclass(frozen=True)
class _Reading:
    """The activity counters that were read at the time `at`, during the work that began with `beat`."""

    beat: _Beat
    at: float
    activity: Activity


class Watchdog:
    """Watches one thread. The thread calls `beat` to send a heartbeat, and `rest` when it has no more work.

    The owner sets the attribute `config`, which has the time limits. For a thread that works only on the CPU, `gpu` is None.
    """

    def __init__(self, gpu: GPU | None = None) -> None:
        self.config = StageConfig()
        # Returns a counter that grows while the GPU is given work, or None if there is no such counter.
        self._count_operations: Callable[[], int | None] = gpu.count_operations if gpu else lambda: None
        self._beat: _Beat | None = None
        self._reading: _Reading | None = None
        self._active_at = 0.0  # when activity was last seen

    def beat(self, *, is_loading: bool = False, read_remote_activity: Callable[[], Activity] | None = None) -> None:
        """Note that a piece of work begins. With `is_loading`, the work may wait for a slow disk without showing activity.

        If this thread only waits for another process, pass `read_remote_activity`, a function that reads that process's activity.
        """
        self._beat = _Beat(time.monotonic(), is_loading, read_remote_activity or watch_this_thread(self._count_operations))

    def rest(self) -> None:
        """Note that the thread has no work."""
        self._beat = None

    def find_hang(self) -> str | None:
        """Return why the thread counts as hung, or None. Call it regularly, from another thread."""
        beat = self._beat
        now = time.monotonic()
        if beat is None:
            return None
        if now - beat.at >= self.config.max_step_seconds:
            return f"a step took longer than max_step_seconds ({self.config.max_step_seconds:g})"
        if beat.is_loading or now - beat.at < QUIET_FRACTION * self.config.hung_seconds:
            return None
        reading = _Reading(beat, now, beat.read())
        if _shows_activity(self._reading, reading):
            self._active_at = now
        self._reading = reading
        if now - self._active_at >= self.config.hung_seconds:
            return f"its work has not advanced for hung_seconds ({self.config.hung_seconds:g})"
        return None


def _shows_activity(before: _Reading | None, after: _Reading) -> bool:
    if before is None or before.beat is not after.beat or after.activity.is_compiling:
        return True
    if after.activity.allocations is not None:
        return after.activity.allocations != before.activity.allocations
    return after.activity.cpu_seconds - before.activity.cpu_seconds > BUSY_FRACTION * (after.at - before.at)
