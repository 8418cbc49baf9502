"""Write a run's files so that they outlast a power cut, and name a full disk as such."""

import errno
import os
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from pathlib import Path
from typing import BinaryIO

from aiprod_components.errors import StorageFullError

FULL = (errno.ENOSPC, errno.EDQUOT)


@contextmanager
def synced_file(file: Path) -> Iterator[BinaryIO]:
    """Open a file whose content is on the disk when the block has ended."""
    try:
        with file.open("wb") as stream:
            yield stream
            stream.flush()
            os.fsync(stream.fileno())
    except BaseException:
        with suppress(OSError):
            os.truncate(file, 0)  # the disk may be full
        raise


def write_text(text: str, file: Path) -> None:
    """Replace a file whole or not at all."""
    partial = file.with_name(f".{file.name}.partial")
    with synced_file(partial) as stream:
        stream.write(text.encode())
    partial.replace(file)
    sync(file.parent)


def sync(*paths: Path) -> None:
    """Write files, or the names in folders, to the disk."""
    for path in paths:
        descriptor = os.open(path, os.O_RDONLY)
        try:
            os.fsync(descriptor)
        except OSError as error:
            if error.errno != errno.EINVAL:  # some network file systems cannot sync a folder
                raise
        finally:
            os.close(descriptor)


@contextmanager
def full_disk_errors(folder: Path) -> Iterator[None]:
    """Raise StorageFullError for what torch, safetensors or Python raise on a full disk."""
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
    if error is None:
        return False
    # By the text, since safetensors has no errno.
    return any(os.strerror(number) in str(error) for number in FULL) or _is_full_disk(error.__context__)
