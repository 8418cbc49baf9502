"""Write files into the output folder of `aiprod batch`, and record their checksums, so that no user's file is overwritten."""

import hashlib
import json
from collections import defaultdict
from collections.abc import Collection, Iterable
from contextlib import suppress
from pathlib import Path
from typing import Any

from aiprod_components.errors import InvalidRequestError
from aiprod_components.files import user_files
from aiprod_components.files.presence import exists

CHECKSUMS_FILE = ".written.jsonl"  # the journal of written files and their checksums
BACKUP_FOLDER = ".replaced"  # the subfolder for backups of replaced files that have no checksum


class WrittenFiles:
    """Tracks the files that `aiprod batch` has written into a folder, and replaces only those.

    - `inputs`: the batch's own input files. They are never replaced.
    - `earlier_outputs`: the names of the output files that earlier runs recorded among their results.

    A file in `earlier_outputs` has no checksum if a release before 0.5.0 wrote it. The user may have edited such a file,
    so it is copied to BACKUP_FOLDER before it is replaced.
    """

    def __init__(self, folder: Path, *, earlier_outputs: Collection[str], inputs: Iterable[Path]) -> None:
        self._folder = folder
        self._earlier_outputs = earlier_outputs
        # The device and inode number of each input. `_identity` returns None for a missing file.
        self._inputs = {_identity(path) for path in inputs} - {None}
        self._checksums = defaultdict[str, set[str]](set)  # every checksum that was written, by file name
        for line in read_journal(folder / CHECKSUMS_FILE):
            self._checksums[line["file"]].add(line["sha256"])

    def check(self, names: Iterable[str]) -> None:
        """Raise InvalidRequestError if one of these files must not be replaced."""
        reasons = ((name, self._obstacle(name)) for name in names)
        obstacles = [f"{self._folder / name} {reason}" for name, reason in reasons if reason]
        if obstacles:
            more = f", as would {len(obstacles) - 1} more" if len(obstacles) > 1 else ""
            message = f"{obstacles[0]}, and would be replaced{more}; name another folder with -o, or rename what is in the way"
            raise InvalidRequestError(message, field="output")

    def write(self, name: str, content: bytes) -> str:
        """Write a file, and return its name. If a user's file has taken the name since `check`, use a numbered name instead."""
        path = self._folder / name
        checksum = hashlib.sha256(content).hexdigest()
        is_already_written = _checksum_of(path) == checksum
        if not is_already_written and self._obstacle(name):
            name = user_files.write_new(path, content).name
        elif not is_already_written:
            if exists(path) and name not in self._checksums:
                (self._folder / BACKUP_FOLDER).mkdir(exist_ok=True)
                user_files.write_new(self._folder / BACKUP_FOLDER / name, path.read_bytes())
            self._note(name, checksum)  # before writing, so that a kill cannot leave an unrecorded file
            user_files.write_file(path, content)
        self._note(name, checksum)
        return name

    def _obstacle(self, name: str) -> str | None:
        """Return why this file must not be replaced, or None if it may be."""
        path = self._folder / name
        if _identity(path) in self._inputs:
            return "is an input of this batch"
        if not exists(path) and not path.is_symlink():
            return None
        if name in self._checksums:
            return None if _checksum_of(path) in self._checksums[name] else "has been edited"
        return None if name in self._earlier_outputs and path.is_file() else "was not written by `aiprod batch`"

    def _note(self, name: str, checksum: str) -> None:
        if checksum not in self._checksums[name]:
            self._checksums[name].add(checksum)
            add_to_journal(self._folder / CHECKSUMS_FILE, {"file": name, "sha256": checksum})


def read_journal(path: Path) -> list[dict[str, Any]]:
    """Return the whole lines of a file of JSON lines, which may be missing."""
    lines: list[dict[str, Any]] = []
    for line in path.read_bytes().splitlines() if exists(path) else ():
        with suppress(ValueError):  # the command was killed while it wrote this line
            lines.append(json.loads(line))
    return lines


def add_to_journal(path: Path, line: dict[str, Any]) -> None:
    with user_files.streaming(path, append=True) as file:
        file.write(f"\n{json.dumps(line)}".encode())


def _checksum_of(path: Path) -> str | None:
    if not path.is_file():
        return None
    with path.open("rb") as file:
        return hashlib.file_digest(file, "sha256").hexdigest()


def _identity(path: Path) -> tuple[int, int] | None:
    """Return what all names of one file have in common, or None if there is no file."""
    try:
        status = path.stat()
    except OSError, ValueError:
        return None
    return status.st_dev, status.st_ino
