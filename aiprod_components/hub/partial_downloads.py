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

# A partial file is deleted only after this long without a write. This is twice huggingface_hub's timeout for a
# silent connection.
QUIET_SECONDS = 20.0
POLL_SECONDS = 0.2  # interval between two checks of a partial file


def delete_partial_downloads(repository: Path) -> int:
    """Delete the partial files of dead downloads. Return the bytes in the repository's remaining partial files.

    `repository` is the repository's folder in the cache. If a download has just been killed, this function waits up
    to `QUIET_SECONDS`.
    """
    began = time.time()
    # Other repositories are cleaned too, but there only the names HASH.RANDOM.incomplete are matched. A file
    # without RANDOM comes from an older version of huggingface_hub, which can resume that download.
    in_any_repository = repository.parent.glob("models--*/blobs/*.????????.incomplete")
    # A snapshot records a file's present state, so that a later write can be noticed.
    snapshots = {part: FileSnapshot([part]) for part in (*repository.glob("blobs/*.incomplete"), *in_any_repository)}
    for part, snapshot in snapshots.items():
        with suppress(OSError):  # the file is already deleted, or belongs to another user
            # `min` bounds the wait if the file's modification time lies in the future.
            delete_at = min(part.stat().st_mtime, began) + QUIET_SECONDS
            while not _is_locked(part) and snapshot.find_changed() is None:
                if time.time() >= delete_at:
                    part.unlink()
                    break
                time.sleep(POLL_SECONDS)
    return sum(map(_count_bytes, repository.glob("blobs/*.incomplete")))


def _is_locked(part: Path) -> bool:
    repository = part.parents[1]
    lock = repository.parent / ".locks" / repository.name / f"{part.name.partition('.')[0]}.lock"
    try:
        with lock.open("rb") as file:
            # Take a shared lock. With exclusive locks, two concurrent checks would mistake each other for writers.
            fcntl.flock(file, fcntl.LOCK_SH | fcntl.LOCK_NB)
    except OSError as error:  # other errors: there is no lock file, or the file system has no locks
        return isinstance(error, BlockingIOError)
    return False


def _count_bytes(part: Path) -> int:
    with suppress(FileNotFoundError):
        status = part.stat()
        # A sparse file is longer than what has been written to it. `st_blocks` counts stored blocks of 512 bytes.
        return min(status.st_size, 512 * status.st_blocks)
    return 0
