"""Write a file atomically: whole or not at all.

This repeats a small part of `aiprod_components/files/user_files.py`, because the client can be installed without that
package. The same test runs against both versions.
"""

import errno
import os
import secrets
import shutil
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from pathlib import Path
from typing import BinaryIO


@contextmanager
def writing(path: Path) -> Iterator[BinaryIO]:
    """Open a temporary file that replaces `path` when the block ends. Pipes and devices are written directly."""
    is_replaceable = not path.exists() or (path.is_file() and os.access(path, os.W_OK))
    # A path such as /dev/stdout can look like a regular file if the shell has redirected it. It must not be replaced either.
    if not is_replaceable or str(path).startswith(("/dev/std", "/dev/fd/")):
        with path.open("ab") as stream:  # for a folder or a read-only file, this raises the usual error
            yield stream
        return
    target = Path(os.path.realpath(path))  # replace a symlink's target, and keep the symlink
    # Use only 50 characters of the name, so that the temporary name stays within the file system's length limit.
    partial = target.with_name(f".{target.name[:50]}.{secrets.token_hex(4)}.partial")
    try:
        with partial.open("xb") as file:
            with suppress(FileNotFoundError):
                shutil.copymode(target, partial)  # keep the permissions of the file that is replaced, if there is one
            yield file
            file.flush()
            os.fsync(file.fileno())
        try:
            partial.replace(target)
        except OSError as error:
            if error.errno != errno.EBUSY:
                raise
            # EBUSY means that the file is mounted into a container. Such a file cannot be replaced, only overwritten.
            shutil.copyfile(partial, target)
    finally:
        partial.unlink(missing_ok=True)
    # Sync the folder, so that the rename survives a crash.
    with suppress(OSError):  # Windows and some network file systems cannot sync a folder
        folder = os.open(target.parent, os.O_RDONLY)
        try:
            os.fsync(folder)
        finally:
            os.close(folder)
