"""a file -> the SHA-256 of its content, remembered between commands for as long as the file is unchanged"""

import hashlib
import json
import os
import threading
from contextlib import suppress
from pathlib import Path

Stamp = tuple[str, int, int, int]  # a file's name, its size, and when its content and its inode last changed


class Digests:
    """Keeps a list for each folder of clips in `cache` (None: keeps nothing). Threads may share it."""

    def __init__(self, cache: Path | None) -> None:
        self._cache = cache
        self._lists: dict[Path, dict[Stamp, str]] = {}
        self._lock = threading.Lock()

    def of(self, file: Path) -> str:
        """Return a file's digest. Raises OSError."""
        if self._cache is None:
            return _hash(file)
        file = file.resolve()
        status = file.stat()
        stamp = (file.name, status.st_size, status.st_mtime_ns, status.st_ctime_ns)
        listed = self._cache / f"digests-{hashlib.sha256(os.fsencode(file.parent)).hexdigest()[:32]}.jsonl"
        with self._lock:
            if listed not in self._lists:
                self._lists[listed] = _read(listed)
        if (known := self._lists[listed].get(stamp)) is not None:
            return known
        digest = _hash(file)
        with self._lock, suppress(OSError):  # the file is not at fault for a full or read-only cache
            self._cache.mkdir(parents=True, exist_ok=True)
            with listed.open("a", encoding="ascii") as lines:
                lines.write("\n" + json.dumps([*stamp, digest]))  # a killed command may have left a line open
        return digest


def _hash(file: Path) -> str:
    with file.open("rb") as content:
        return hashlib.file_digest(content, "sha256").hexdigest()


def _read(listed: Path) -> dict[Stamp, str]:
    found: dict[Stamp, str] = {}
    with suppress(OSError), listed.open("rb") as lines:
        for line in lines:
            with suppress(ValueError, TypeError):
                name, size, modified, changed, digest = json.loads(line)
                found[name, size, modified, changed] = digest
    return found
