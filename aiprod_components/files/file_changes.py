"""Detect that a user's file changes while it is read, or is still being copied."""

import time
from collections.abc import Iterable, Iterator
from contextlib import contextmanager
from pathlib import Path

from aiprod_components.errors import CheckpointError, FileChangingError

COPY_SECONDS = 60.0  # a file that has not been written for this long counts as completely copied


class FileSnapshot:
    """Remembers each file's inode, size and modification time, in order to detect later changes."""

    def __init__(self, files: Iterable[Path]) -> None:
        self._states = {file: _state_of(file) for file in files}

    def find_changed(self) -> Path | None:
        """Return a file that has been written, replaced or deleted since the snapshot, or None."""
        return next((file for file, state in self._states.items() if _state_of(file) != state), None)

    def check(self) -> None:
        """Raise FileChangingError if a file has changed."""
        if (file := self.find_changed()) is not None:
            raise FileChangingError(f"{file} changed while it was read", hint="try again once it has been written")

    @contextmanager
    def reading(self) -> Iterator[None]:
        """Run `check` after a `with` block, even if the block fails: a changed file is the likely cause of that failure."""
        try:
            yield
        except Exception:
            self.check()
            raise
        self.check()


def truncated_file_error(file: Path, problem: str, *, way_out: str) -> CheckpointError:
    """Return the error for a truncated file. `problem` is the error's message, and `way_out` is advice for the user.

    A file that was written recently may be an unfinished copy. The error is then a FileChangingError, which is transient.
    """
    state = _state_of(file)
    # `state[-1]` is the mtime in nanoseconds. The age needs `abs`, because a file server's clock may be ahead of ours.
    if state is not None and abs(time.time() - state[-1] / 1e9) < COPY_SECONDS:
        return FileChangingError(problem, hint=f"wait if it is still being copied, or else {way_out}")
    return CheckpointError(problem, hint=way_out)


def _state_of(file: Path) -> tuple[int, int, int] | None:
    """Return a file's inode, size and mtime in nanoseconds, or None if they cannot be read.

    The ctime is left out. It changes with every new pod, because Kubernetes then sets the owner of a volume's files.
    """
    try:
        status = file.stat()
    except OSError:
        return None
    return status.st_ino, status.st_size, status.st_mtime_ns
