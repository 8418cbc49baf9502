"""Turn the various errors of a full disk into one StorageFullError that says how to resume."""

import errno
import os
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

from aiprod_components.errors import StorageFullError

DISK_FULL_ERRNOS = (errno.ENOSPC, errno.EDQUOT)  # no space left, or quota exceeded


@contextmanager
def full_disk_errors(folder: Path) -> Iterator[None]:
    """Raise StorageFullError if torch, safetensors or Python fail inside the `with` block because a disk is full.

    `folder` is the run's folder, which the error's message names.
    """
    try:
        yield
    except Exception as error:
        if not _is_full_disk(error):
            raise
        raise StorageFullError(
            f"the disk is full under {folder}, its cache or its output; free some space and repeat the command, which resumes from the "
            "last checkpoint"
        ) from error


def _is_full_disk(error: BaseException | None) -> bool:
    """Return whether `error`, or an earlier error in its chain, reports a full disk."""
    if error is None:
        return False
    # Compare the message text, since errors of safetensors carry no errno.
    return any(os.strerror(number) in str(error) for number in DISK_FULL_ERRNOS) or _is_full_disk(error.__context__)
