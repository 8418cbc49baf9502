"""Tell `aiprod serve` that a replica is still making progress with loading, by touching a file.

The libraries that download, read, convert and compile weights report no progress. But they all move data through disk or
memory, so this module measures that. CPU time would mislead: a thread uses the CPU even while it waits for a hung GPU.
"""

import os
import resource
import threading
from collections.abc import Iterator
from contextlib import contextmanager, suppress

from aiprod_components.files.digests import hashed_bytes

PROGRESS_FILE_VARIABLE = "AIPROD_START_PROGRESS"  # the environment variable with the file's path
INTERVAL_SECONDS = 5.0  # interval between two measurements
MIN_BYTES = 2_000_000  # bytes per interval that count as progress; a waiting process moves fewer
BLOCK_BYTES = 512  # bytes per block, the unit in which the system counts reads and writes


@contextmanager
def reporting_progress() -> Iterator[None]:
    """Report progress when the block begins and ends, and while this process moves data inside it."""
    ended = threading.Event()

    def watch(before: int) -> None:
        """Report each interval in which enough bytes were moved. `before` is the count of moved bytes at the start."""
        while not ended.wait(INTERVAL_SECONDS):
            moved = _moved_bytes()
            if moved - before >= MIN_BYTES:
                _report()
            before = moved

    _report()
    threading.Thread(target=watch, args=[_moved_bytes()], name="start-progress", daemon=True).start()
    try:
        yield
    finally:
        ended.set()
    _report()


def _moved_bytes() -> int:
    """Estimate the bytes that this process has moved so far: newly touched memory, disk I/O, and files read for hashing."""
    usage = resource.getrusage(resource.RUSAGE_SELF)
    page_faults = usage.ru_minflt + usage.ru_majflt
    return page_faults * resource.getpagesize() + (usage.ru_inblock + usage.ru_oublock) * BLOCK_BYTES + hashed_bytes()


def _report() -> None:
    with suppress(KeyError, OSError):  # the variable or the file is missing, so no `aiprod serve` is waiting
        os.utime(os.environ[PROGRESS_FILE_VARIABLE])
