"""Cache on disk what a stage computes while it loads, so that its next start and other replicas are faster.

An entry is a file that ends with a checksum. One process writes it under a temporary name, while the others wait for
it. A cache that is read-only, full or damaged only costs time.
"""

import fcntl
import hashlib
import logging
import math
import mmap
import os
import re
import shutil
import time
import uuid
import zlib
from collections.abc import Callable, Iterable, Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager, suppress
from dataclasses import dataclass
from pathlib import Path
from typing import IO

from aiprod_components.errors import ConfigError

log = logging.getLogger(__name__)

# The environment variables that set the cache's folder, its max size, and extra disk space to leave free.
FOLDER_VARIABLE = "AIPROD_START_CACHE"
LIMIT_VARIABLE = "AIPROD_START_CACHE_GB"
RESERVE_VARIABLE = "AIPROD_START_CACHE_RESERVE_GB"
DEFAULT_GB = 100.0  # the cache's max size if its variable is not set
FREE_FRACTION = 0.2  # min fraction of the disk that stays free; Kubernetes evicts pods below 0.15
SMALL_ENTRY_BYTES = 1 << 16  # entries up to this many bytes are written however full the disk is
# Entries used within this time are not evicted. Otherwise, if the cache is too small for two networks, their entries
# would evict each other at every start.
RECENT_SECONDS = 3600.0
STALLED_SECONDS = 120.0  # stop waiting for a writer that has made no progress for this long
# The checksum first sums each page of this many bytes, and then hashes the sums. That is faster than hashing all bytes.
PAGE_BYTES = 1 << 12
READ_BYTES = 1 << 19  # bytes per read, small enough to stay in the CPU cache
SHARD_BYTES = 1 << 26  # a file is divided into shards of this size, whose checksums are computed in parallel
CHECKSUM_BYTES = hashlib.sha256().digest_size  # length in bytes of the checksum at the end of an entry
SPACE_LOCK = "room.lock"  # held while files are counted, added or renamed
OWN_FILE = re.compile(r"[0-9a-f]{64}\.(entry|lock|\w+\.part)")  # names of the cache's files; others are left alone

MakeContent = Callable[[], Iterable[bytes | memoryview]]  # a function that yields an entry's content, piece by piece


@dataclass(frozen=True)
class StartCache:
    """A cache folder of at most `limit` bytes. It leaves `FREE_FRACTION` of its disk free, plus `reserve` bytes."""

    folder: Path
    limit: float
    reserve: float = 0.0
    threads: int = 1  # number of threads that compute an entry's checksum

    def fetch(self, key: str, make: MakeContent, *, size: int) -> memoryview | None:
        """Memory-map an entry, writing it first if it is missing. Return None if it cannot be stored.

        `key` is a SHA-256 in hex, and `size` the max number of bytes that `make` yields. Changes to the returned memory
        do not reach the file.
        """
        if size > self.limit:
            return None
        try:
            return self._read(key) or self._write_once(key, make, size)
        except OSError as error:
            log.warning("the start cache %s keeps no entry of %d bytes: %s", self.folder, size, error)
            return None

    def _write_once(self, key: str, make: MakeContent, size: int) -> memoryview | None:
        self.folder.mkdir(parents=True, exist_ok=True)
        with locked(self.folder / f"{key}.lock") as lock:
            if found := self._read(key):
                return found
            entry = self.folder / f"{key}.entry"
            for broken in (entry, *self.folder.glob(f"{key}.*.part")):
                broken.unlink(missing_ok=True)
            with self._reserved(key, size + CHECKSUM_BYTES) as part, part.open("r+b") as file:
                for piece in make():
                    file.write(piece)
                    os.utime(lock.fileno())
                file.truncate()
                file.write(self._checksum(key, file, file.tell()))
                file.flush()
                with locked(self.folder / SPACE_LOCK):
                    part.replace(entry)
                return _map(file)

    def _read(self, key: str) -> memoryview | None:
        entry = self.folder / f"{key}.entry"
        with suppress(FileNotFoundError), entry.open("rb") as file:
            size = os.fstat(file.fileno()).st_size - CHECKSUM_BYTES
            with suppress(OSError):  # a read-only cache
                os.utime(entry)
            if size > 0 and os.pread(file.fileno(), CHECKSUM_BYTES, size) == self._checksum(key, file, size):
                return _map(file)
            log.warning("%s is damaged, and is computed again", entry)
        return None

    def _checksum(self, key: str, file: IO[bytes], size: int) -> bytes:
        """Hash a file's first `size` bytes. They are not mapped for this, since a disk error would end the process."""

        import numpy as np  # commands that only find this folder start faster without it

        def check(first: int) -> int:
            pages = np.zeros((READ_BYTES // PAGE_BYTES, PAGE_BYTES // 8), np.uint64)
            block = pages.data.cast("B")
            checksum = 0
            for start in range(first, min(first + SHARD_BYTES, size), READ_BYTES):
                os.preadv(file.fileno(), [block[: size - start]], start)
                checksum = zlib.crc32(pages.sum(axis=1).data, checksum)  # a CRC of all bytes takes six times as long
            return checksum

        with ThreadPoolExecutor(self.threads) as readers:
            checksums = list(readers.map(check, range(0, size, SHARD_BYTES)))
        return hashlib.sha256(f"{key} {size} {checksums}".encode()).digest()

    @contextmanager
    def _reserved(self, key: str, size: int) -> Iterator[Path]:
        """Give a temporary file that has its size already, so that other writers count it."""
        part = self.folder / f"{key}.{uuid.uuid4().hex}.part"
        try:
            with locked(self.folder / SPACE_LOCK):
                self._free_space(size)
                with part.open("xb") as file:
                    file.truncate(size)
            yield part
        finally:
            part.unlink(missing_ok=True)

    def _free_space(self, size: int) -> None:
        """Evict the least recently used entries. Raises OSError if that would not free enough space."""
        files = self._list_files()
        lacking = sum(status.st_size for status in files.values()) + size - self.limit
        if size > SMALL_ENTRY_BYTES:
            disk = shutil.disk_usage(self.folder)
            promised = sum(status.st_size for path, status in files.items() if path.suffix == ".part")
            usable = disk.free - promised - FREE_FRACTION * disk.total - self.reserve
            lacking = max(lacking, size - usable)
        leaving: list[Path] = []
        for path, status in sorted(files.items(), key=lambda item: item[1].st_mtime):
            is_old = status.st_mtime < time.time() - RECENT_SECONDS
            if is_old and (lacking > 0 or path.suffix != ".entry") and not _is_in_use(path):
                leaving.append(path)
                lacking -= status.st_size
        if lacking > 0:
            raise OSError(
                f"it lacks {lacking / 1e9:.1f} GB; raise {LIMIT_VARIABLE}, or set {FOLDER_VARIABLE} to a folder on an emptier disk"
            )
        for path in leaving:
            path.unlink(missing_ok=True)

    def _list_files(self) -> dict[Path, os.stat_result]:
        found: dict[Path, os.stat_result] = {}
        for path in self.folder.iterdir():
            if OWN_FILE.fullmatch(path.name):
                with suppress(FileNotFoundError):  # its writer has given up
                    found[path] = path.stat()
        return found


def start_cache(*, threads: int = 1) -> StartCache:
    """Return the cache that the environment describes. Raises ConfigError for a wrong size."""
    # A pod cannot see the size limit of its volumes, and is evicted beyond it.
    default = 0.0 if "KUBERNETES_SERVICE_HOST" in os.environ else DEFAULT_GB
    return StartCache(start_cache_folder(), _read_bytes(LIMIT_VARIABLE, default), _read_bytes(RESERVE_VARIABLE, 0.0), threads)


def start_cache_folder() -> Path:
    home = os.environ.get("XDG_CACHE_HOME") or "~/.cache"
    return Path(os.path.expanduser(os.environ.get(FOLDER_VARIABLE) or f"{home}/aiprod/start"))  # noqa: PTH111  # Path raises without a home


def _read_bytes(variable: str, default: float) -> float:
    text = os.environ.get(variable) or default
    with suppress(ValueError):
        if 0 <= float(text) < math.inf:
            return float(text) * 1e9
    raise ConfigError(f"{variable} is {text!r}; set it to a number of gigabytes, such as 50", field=variable)


def _map(file: IO[bytes]) -> memoryview:
    """Map an entry. The map keeps the file open, and with it the lock that prevents its eviction."""
    with suppress(OSError):  # a file system without locks
        fcntl.flock(file, fcntl.LOCK_SH | fcntl.LOCK_NB)
    return memoryview(mmap.mmap(file.fileno(), 0, access=mmap.ACCESS_COPY))[:-CHECKSUM_BYTES]


def _is_in_use(path: Path) -> bool:
    with suppress(FileNotFoundError), path.open("r+b") as file:
        return not _try_lock(file)
    return False


def _try_lock(file: IO[bytes]) -> bool:
    try:
        fcntl.flock(file, fcntl.LOCK_EX | fcntl.LOCK_NB)
    except BlockingIOError:
        return False
    return True


@contextmanager
def locked(path: Path, *, on_wait: Callable[[], None] = lambda: None) -> Iterator[IO[bytes]]:
    """Hold a lock, and call `on_wait` before each pause until then. Raises TimeoutError when its holder stops touching the file."""
    began = time.time()
    with path.open("ab") as file:
        while not _try_lock(file):
            if time.time() > max(began, os.fstat(file.fileno()).st_mtime) + STALLED_SECONDS:
                raise TimeoutError(f"the process that holds {path.name} makes no progress")
            on_wait()
            time.sleep(0.05)
        yield file
