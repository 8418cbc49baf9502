"""Measure the free space of a disk, and the reserve below which new work is refused."""

import errno
import os
from dataclasses import dataclass
from pathlib import Path

from aiprod_components.errors import StorageFullError

NO_SPACE_ERRNOS = (errno.ENOSPC, errno.EDQUOT)
RESERVE_FRACTION = 0.1  # default reserve, as a fraction of the disk
MAX_RESERVE_BYTES = 1_000_000_000  # upper limit of the default reserve, in bytes
# The advice at the end of each "disk is full" message.
FULL_DISK_ADVICE = "delete videos or files, or ask the server's operator for more space"


@dataclass(frozen=True)
class DiskSpace:
    """Holds a disk's sizes in bytes. New work is refused while `free` is below `reserve`."""

    total: int
    free: int
    reserve: int

    def require(self, needed: int, *, store: str) -> None:
        """Raise StorageFullError unless `needed` bytes are free. `store` names what the disk holds, for the message."""
        if self.free < needed:
            problem = f"the disk of the server's {store} is full, or nearly so"
            raise StorageFullError(f"{problem}: {self.free} bytes are free, and {needed} are needed; {FULL_DISK_ADVICE}")


def measure_space(folder: Path, reserve_bytes: int | None = None) -> DiskSpace | None:
    """Return the space of a folder's disk, or None if its file system does not report it."""
    try:
        disk = os.statvfs(folder)
    except OSError:
        return None
    total = disk.f_blocks * disk.f_frsize
    if total == 0:  # a bucket that is mounted as a folder may report this
        return None
    lacks_inodes = disk.f_files > 0 and disk.f_favail == 0
    free = 0 if lacks_inodes else disk.f_bavail * disk.f_frsize
    if reserve_bytes is None:
        reserve_bytes = min(int(total * RESERVE_FRACTION), MAX_RESERVE_BYTES)
    return DiskSpace(total, free, reserve_bytes)
