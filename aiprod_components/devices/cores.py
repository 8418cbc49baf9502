"""Find how many CPU cores and how much RAM this process may use.

In a container or a Slurm job, the usual system calls report the whole host, so the cgroup limits are read too.
"""

import math
import os
from collections.abc import Iterator
from contextlib import suppress
from pathlib import Path

CGROUPS = Path("/sys/fs/cgroup")
OWN_CGROUPS = Path("/proc/self/cgroup")
# The files that hold the CPU quota and its period, in cgroup v2 and v1. "max" or -1 means no limit.
QUOTA_FILES = (("cpu.max",), ("cpu.cfs_quota_us", "cpu.cfs_period_us"))
# The files that hold a RAM limit in bytes. Above `memory.high` the kernel stalls a process. "max" or a huge number
# means no limit.
MEMORY_FILES = ("memory.max", "memory.high", "memory.limit_in_bytes")
THREADS_VARIABLE = "OMP_NUM_THREADS"  # the environment variable that sets the thread count of torch and NumPy

_defaults: dict[str, str] = {}  # the environment variables that `limit_default_threads` has set, with their values


def usable_cores() -> int:
    """Return how many cores this process may run on, or fewer where its CPU quota is lower."""
    cores = len(os.sched_getaffinity(0)) if hasattr(os, "sched_getaffinity") else _host_cores()
    return min([cores, *_quotas()])


def cap_threads(wanted: int) -> int:
    """Limit a thread count to the number of usable cores. `wanted` may have been chosen for a larger machine."""
    return min(wanted, usable_cores())


def limit_default_threads() -> None:
    """Make torch and NumPy start one thread per usable core. Call this before they are imported.

    If the process may use all of the machine's cores, nothing is set. The libraries then keep their own default,
    which does not count hyperthreads.
    """
    cores = usable_cores()
    if THREADS_VARIABLE not in os.environ and cores < _host_cores():
        _defaults[THREADS_VARIABLE] = str(cores)
        os.environ.update(_defaults)


def environment_without_limit() -> dict[str, str]:
    """Return the environment for a child process, without the variable that `limit_default_threads` has set.

    Ray sets each worker's thread count itself, and an inherited variable would override that.
    """
    return {name: value for name, value in os.environ.items() if _defaults.get(name) != value}


def memory_limits() -> Iterator[int]:
    """Yield each limit in bytes that applies to this process's RAM."""
    for folder in _cgroup_folders("memory"):
        for file in MEMORY_FILES:
            with suppress(OSError, ValueError):
                yield int((folder / file).read_text())


def _host_cores() -> int:
    return os.cpu_count() or 1  # noqa: TID251


def _quotas() -> Iterator[int]:
    """Yield each CPU quota that applies to this process, rounded up to whole cores."""
    for folder in _cgroup_folders("cpu"):
        for files in QUOTA_FILES:
            with suppress(OSError, ValueError):
                text = " ".join((folder / file).read_text() for file in files)
                quota, period = map(int, text.split())
                if quota > 0:
                    yield math.ceil(quota / period)


def _cgroup_folders(controller: str) -> Iterator[Path]:
    """Yield this process's cgroups for a controller, and their parents. A container may see its own as the root."""
    yield from (CGROUPS, CGROUPS / controller)
    with suppress(OSError):
        for line in OWN_CGROUPS.read_text().splitlines():
            _, controllers, path = line.split(":", 2)
            if not controllers or controller in controllers.split(","):
                own = Path(path.lstrip("/"))
                yield from (CGROUPS / controllers / each for each in (own, *own.parents))
