"""Mark the files that our commands generate, so that training does not mistake them for clips of a dataset.

The mark is the extended attribute `user.creator`, in which programs such as curl record that they made a file.
It does not change the file's bytes, and adds no other file to the folder. A plain copy of the file does not have the mark.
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
    """Return the mark for a file.

    An attribute survives when its file is overwritten. So the mark includes the file's size, which then usually differs.
    """
    return f"AIPROD, {file.stat().st_size} bytes".encode()
