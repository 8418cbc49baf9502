"""Tell whether files exist, without mistaking an unreadable file for a missing one.

pathlib's `exists`, `is_file`, `is_dir` and `glob` treat any OSError as "not found", even an I/O error or a stale NFS handle.
The functions here raise such errors. Use them wherever "not found" makes the caller overwrite, delete, start afresh or skip something.
"""

import errno
import stat
from collections.abc import Iterator
from fnmatch import fnmatchcase
from pathlib import Path

MISSING_ERRNOS = (errno.ENOENT, errno.ENOTDIR, errno.ELOOP)  # a loop of links leads to no file, like a broken link
WILDCARDS = frozenset("*?[")


def exists(path: Path) -> bool:
    """Return whether a path leads to anything. Raises OSError if the system cannot tell."""
    return _mode_of(path) is not None


def is_file(path: Path) -> bool:
    """Return whether a path leads to a regular file. Raises OSError if the system cannot tell."""
    return stat.S_ISREG(_mode_of(path) or 0)


def is_dir(path: Path) -> bool:
    """Return whether a path leads to a folder. Raises OSError if the system cannot tell."""
    return stat.S_ISDIR(_mode_of(path) or 0)


def list_matches(folder: Path, pattern: str) -> list[Path]:
    """Return the paths in a folder that match a glob pattern without `**`. Raises OSError if the system cannot tell."""
    paths = [folder]
    for part in pattern.split("/"):
        if WILDCARDS.isdisjoint(part):
            paths = [path / part for path in paths if exists(path / part)]
        else:
            paths = [entry for path in paths for entry in _list_entries(path) if fnmatchcase(entry.name, part)]
    return paths


def walk_files(folder: Path) -> Iterator[Path]:
    """Yield the regular files below a folder, without following links to folders. Raises OSError if the system cannot tell."""
    for path in _list_entries(folder):
        if is_file(path):
            yield path
        elif not path.is_symlink():
            yield from walk_files(path)


def _list_entries(folder: Path) -> list[Path]:
    if not is_dir(folder):
        return []
    try:
        return list(folder.iterdir())
    except FileNotFoundError:  # another process has just deleted it
        return []
    except PermissionError:  # a folder that this user may not list, such as `lost+found`, counts as empty
        return []


def _mode_of(path: Path) -> int | None:
    try:
        return path.stat().st_mode
    except OSError as error:
        if error.errno not in MISSING_ERRNOS:
            raise
        return None
    except ValueError:  # a name that no file can have, such as one with a zero byte
        return None
