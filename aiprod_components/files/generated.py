"""Mark the files that our commands generate, so that training does not mistake them for clips of a dataset.

The mark is the extended attribute in which curl and desktops record a file's creator. It changes neither the file's
bytes nor its folder, and is not copied with the file.
"""

import os
from contextlib import suppress
from pathlib import Path

CREATOR_ATTRIBUTE = "user.creator"


def mark_as_generated(file: Path) -> None:
    with suppress(OSError, AttributeError):  # not all file systems have such attributes, and Python has them only on Linux
        os.setxattr(file, CREATOR_ATTRIBUTE, _mark_of(file))


def is_generated(file: Path) -> bool:
    with suppress(OSError, AttributeError):
        return os.getxattr(file, CREATOR_ATTRIBUTE) == _mark_of(file)
    return False


def _mark_of(file: Path) -> bytes:
    """Return the attribute's value. It includes the file's size, because an attribute survives when the file is overwritten."""
    return f"AIPROD, {file.stat().st_size} bytes".encode()
