"""Delete the partial files that interrupted downloads have left in the Hugging Face cache.

huggingface_hub writes each download attempt to a new file, blobs/HASH.RANDOM.incomplete, and never resumes one.
The writer holds .locks/REPOSITORY/HASH.lock. On some file systems other machines do not see that lock, so a partial
file is deleted only if nobody holds the lock and nobody has written to it for a while.
"""

import fcntl
import time
from contextlib import suppress
from pathlib import Path

from aiprod_components.files.file_changes import FileSnapshot

QUIET_SECONDS = 20.0  # min time without a write before deletion; twice huggingface_hub's timeout for a silent connection
POLL_SECONDS = 0.2  # interval between two checks of a partial file


def delete_partial_downloads(repository: Path) -> int:
    """Delete the partial files of dead downloads. Return the bytes that running downloads of this repository have written.

    `repository` is its folder in the cache. After a download has just been killed, this waits up to `QUIET_SECONDS`.
    """
    began = time.time()
    # Other repositories are cleaned too, but only of files with a random part in their names. The others come from
    # older versions of huggingface_hub, which resume them.
    others = repository.parent.glob("models--*/blobs/*.????????.incomplete")
    parts = {part: FileSnapshot([part]) for part in (*repository.glob("blobs/*.incomplete"), *others)}
    for part, seen in parts.items():
        with suppress(OSError):  # already deleted, or another user's
            quiet_at = min(part.stat().st_mtime, began) + QUIET_SECONDS
            while not _is_locked(part) and seen.find_changed() is None:
                if time.time() >= quiet_at:
                    part.unlink()
                    break
                time.sleep(POLL_SECONDS)
    return sum(map(_count_bytes, repository.glob("blobs/*.incomplete")))


def _is_locked(part: Path) -> bool:
    repository = part.parents[1]
    lock = repository.parent / ".locks" / repository.name / f"{part.name.partition('.')[0]}.lock"
    try:
        with lock.open("rb") as file:
            # Shared, or two concurrent checks would mistake each other for writers.
            fcntl.flock(file, fcntl.LOCK_SH | fcntl.LOCK_NB)
    except OSError as error:  # other errors: there is no lock file, or the file system has no locks
        return isinstance(error, BlockingIOError)
    return False


def _count_bytes(part: Path) -> int:
    with suppress(FileNotFoundError):
        status = part.stat()
        return min(status.st_size, 512 * status.st_blocks)
    return 0
