"""Delete what ended downloads have left in the hub's cache.

The library writes each try to a new part, blobs/HASH.RANDOM.incomplete, and resumes none. Its writer
holds .locks/REPOSITORY/HASH.lock. On some file systems other machines do not see that lock, so a
part is deleted only if nobody holds the lock, and nobody has written to the part for a while.
"""

import fcntl
import time
from contextlib import suppress
from pathlib import Path

from aiprod_components.files.file_changes import SeenFiles

QUIET_SECONDS = 20.0  # twice the time after which the library gives up a silent connection
LOOK_SECONDS = 0.2


def clear_parts(repository: Path) -> int:
    """Delete the parts of ended downloads in the cache of a repository's folder. Return the bytes of its running ones.

    This waits up to `QUIET_SECONDS` after a download that has just been killed.
    """
    began = time.time()
    # Other programs with an older library resume their parts, whose names have no random piece.
    others = repository.parent.glob("models--*/blobs/*.????????.incomplete")
    parts = {part: SeenFiles([part]) for part in (*repository.glob("blobs/*.incomplete"), *others)}
    for part, seen in parts.items():
        with suppress(OSError):  # it is gone, or belongs to another user
            quiet_at = min(part.stat().st_mtime, began) + QUIET_SECONDS
            while not _is_locked(part) and seen.find_changed() is None:
                if time.time() >= quiet_at:
                    part.unlink()
                    break
                time.sleep(LOOK_SECONDS)
    return sum(map(_count_bytes, repository.glob("blobs/*.incomplete")))


def _is_locked(part: Path) -> bool:
    repository = part.parents[1]
    lock = repository.parent / ".locks" / repository.name / f"{part.name.partition('.')[0]}.lock"
    try:
        with lock.open("rb") as file:
            fcntl.flock(file, fcntl.LOCK_SH | fcntl.LOCK_NB)  # shared, or two that look at once would take each other for writers
    except OSError as error:  # any other: there is no such file, or the file system has no locks
        return isinstance(error, BlockingIOError)
    return False


def _count_bytes(part: Path) -> int:
    with suppress(FileNotFoundError):
        status = part.stat()
        return min(status.st_size, 512 * status.st_blocks)
    return 0
