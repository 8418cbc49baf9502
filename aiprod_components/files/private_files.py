"""Set file permissions so that other users of a machine cannot read our stored data.

A folder that is setgid and group-writable is shared with its group on purpose. Kubernetes' fsGroup makes such folders.
The files that we create inside such a folder keep the group's permissions.
"""

import os
import stat
from contextlib import suppress
from pathlib import Path

SHARED_WITH_GROUP = stat.S_ISGID | stat.S_IWGRP  # the mode bits of a folder that is shared on purpose


def denied_bits(folder: Path) -> int:
    """Return the permission bits that the files and folders which we create inside `folder` must not have."""
    is_shared = (folder.stat().st_mode & SHARED_WITH_GROUP) == SHARED_WITH_GROUP
    # S_IRWXO are the permissions of others, and S_IRWXG those of the group.
    return stat.S_IRWXO if is_shared else stat.S_IRWXO | stat.S_IRWXG


def make_private_folder(folder: Path) -> None:
    """Create a folder that other users cannot enter. An existing folder keeps its permissions."""
    if not folder.is_dir():
        folder.parent.mkdir(parents=True, exist_ok=True)
        folder.mkdir(0o777 & ~denied_bits(folder.parent), exist_ok=True)


def is_private(path: Path) -> bool:
    return not path.stat().st_mode & denied_bits(path.parent)


def make_private(path: Path) -> None:
    """Remove other users' permissions from a file or folder that we have written, if this user owns it.

    A symbolic link is left alone: it leads to a place that the user has chosen.
    """
    with suppress(OSError):  # it is gone, or its file system has no permissions
        found = path.lstat()
        denied = denied_bits(path.parent)
        is_exposed = bool(found.st_mode & denied)
        is_ours = found.st_uid == os.geteuid()
        if is_exposed and is_ours and not stat.S_ISLNK(found.st_mode):
            path.chmod(stat.S_IMODE(found.st_mode) & ~denied)
