"""Compute the SHA-256 of files, and cache it on disk for as long as a file is unchanged.

A file counts as unchanged while its size, mtime and ctime are the same. Programs can restore the mtime, but not the
ctime.

A process locks a large file while it hashes that file, and other processes take the unlocked files first.
So processes that start together divide the work, and read each other's digests from the cache.
"""

import hashlib
import json
import logging
import os
import re
import stat
import tempfile
import threading
import time
from collections import Counter
from collections.abc import Callable, Iterable, Iterator, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, contextmanager, suppress
from contextvars import ContextVar
from functools import cache, partial
from pathlib import Path
from typing import NamedTuple

from aiprod_components.errors import CheckpointError
from aiprod_components.files.presence import is_file
from aiprod_components.start_cache import locked, start_cache_folder

log = logging.getLogger(__name__)

LARGE_FILE_BYTES = 16 << 20  # bytes; smaller model files are hashed in each process, which is as fast as a cache lookup
LOGGED_FILE_BYTES = 10e9  # bytes; hashing a file at least this large is logged
READ_BYTES = 1 << 20  # bytes per read
HASH_THREADS = 8  # threads that hash files in parallel
# `aiprod pull FOLDER` writes a file of this name beside large files. It lists their digests, so that other machines
# that mount the folder need not hash them.
DIGESTS_FILE_NAME = ".aiprod-digests"
SHA256 = re.compile(r"[0-9a-f]{64}")
# `hf download` records each file's digest in a metadata file. That digest is trusted only if the metadata was written
# at most this long after the file's last change. Later metadata proves nothing: a repeated download renews the
# metadata even if the file has been edited.
DOWNLOAD_SECONDS = 1.0
# The resolution of a file system's timestamps. Hashing waits until a file's last change is this old, because a second
# write within the same tick would not change the timestamps.
TICK_SECONDS = 0.02
SLOW_TICK_SECONDS = 2.0  # the same, for file systems that store whole seconds

# True while requests are only planned, not run. Large files are then not read, but identified by path, size and timestamps.
_is_planning = ContextVar("is_planning", default=False)
_progress = Counter[str]()  # its entry "bytes" grows while files are hashed, which shows that a starting server makes progress


class Stamp(NamedTuple):
    """A file's name, size, mtime and ctime (in nanoseconds). A file with the same stamp counts as unchanged."""

    name: str
    size: int
    modified: int
    changed: int

    @classmethod
    def of(cls, file: Path) -> "Stamp":
        status = file.stat()
        return cls(file.name, status.st_size, status.st_mtime_ns, status.st_ctime_ns)


class DownloadMetadata(NamedTuple):
    """The metadata that `hf download --local-dir ROOT` recorded for the file at `path`."""

    root: Path
    path: str  # relative to `root`
    commit: str  # of the repository on the hub
    digest: str
    time: float  # when the metadata was written, in seconds since the epoch


class Digests:
    """A thread-safe digest cache. For each folder of hashed files, it stores a list in the first writable folder of `caches`.

    Files below `min_bytes` are hashed without the lists. With `trusts_downloads`, a file that is unchanged since its
    download is not read: the Hub's digest is used.
    """

    def __init__(self, *caches: Path | None, min_bytes: int = 0, trusts_downloads: bool = False) -> None:
        self._caches = [each for each in caches if each is not None]
        self._min_bytes = min_bytes
        self._trusts_downloads = trusts_downloads
        self._known: dict[Path, tuple[Stamp, str]] = {}
        self._lists: dict[Path, dict[Stamp, str]] = {}
        self._lock = threading.Lock()

    def of(self, file: Path) -> str:
        """Return a file's digest. Raises OSError."""
        stamp = Stamp.of(file)
        if (known := self._known.get(file)) is not None and known[0] == stamp:
            return known[1]
        digest = (self._trusts_downloads and _find_downloaded(file, stamp)) or self._look_up(file.resolve())
        if Stamp.of(file) == stamp:
            self._known[file] = stamp, digest
        return digest

    def of_all(self, files: Sequence[Path]) -> list[str]:
        """Return the digests of files. The large ones are read in parallel, first those that no other process is reading."""
        large = sorted({file for file in files if file.stat().st_size >= LARGE_FILE_BYTES}, key=lambda file: -file.stat().st_size)
        with ThreadPoolExecutor(HASH_THREADS) as readers:
            list(readers.map(self._take_if_free, large))
            list(readers.map(self.of, large))
        return [self.of(file) for file in files]

    def given_below(self, folder: Path) -> dict[Path, str]:
        """Return the digests that this object last returned for the files of a folder."""
        return {file: digest for file, (_, digest) in self._known.copy().items() if file.is_relative_to(folder)}

    def _take_if_free(self, file: Path) -> None:
        if not (self._trusts_downloads and _find_downloaded(file, Stamp.of(file))):
            with suppress(BlockingIOError):
                self._look_up(file.resolve(), waits=False)

    def _look_up(self, file: Path, *, waits: bool = True) -> str:
        """Find a digest in the lists, or add it. Unless it `waits`, raises BlockingIOError while another process reads the file."""
        stamp = Stamp.of(file)
        if stamp.size < self._min_bytes:
            return _hash(file, stamp)
        if known := self._find(file, stamp):
            return known
        if stamp.size < LARGE_FILE_BYTES:
            return self._add(file, stamp, _hash(file, stamp))
        with self._hashing_lock(file, waits=waits) as show_life:
            return self._find(file, stamp, reads_anew=True) or self._add(file, stamp, _hash(file, stamp, show_life))

    def _find(self, file: Path, stamp: Stamp, *, reads_anew: bool = False) -> str | None:
        with self._lock:
            if reads_anew or file.parent not in self._lists:
                lists = [file.with_name(DIGESTS_FILE_NAME), *(_list_in(folder, file) for folder in self._caches)]
                self._lists[file.parent] = dict(entry for listed in lists for entry in _read(listed))
            return self._lists[file.parent].get(stamp)

    def _add(self, file: Path, stamp: Stamp, digest: str) -> str:
        if Stamp.of(file) != stamp:  # the file changed while it was hashed
            return digest
        with self._lock:
            self._lists[file.parent][stamp] = digest
            for folder in self._caches:
                with suppress(OSError):  # a full or read-only cache is no error
                    folder.mkdir(parents=True, exist_ok=True)
                    _append(_list_in(folder, file), stamp, digest)
                    break
        return digest

    @contextmanager
    def _hashing_lock(self, file: Path, *, waits: bool) -> Iterator[Callable[[], None]]:
        """Lock a file for hashing, if a cache supports locks. Yields a heartbeat function, which keeps the other
        processes waiting.
        """
        with ExitStack() as stack:
            show_life = _count_block
            for folder in self._caches:
                try:
                    folder.mkdir(parents=True, exist_ok=True)
                    path = folder / f"{_name_of(file)}.lock"
                    lock = stack.enter_context(locked(path, on_wait=_count_block if waits else _give_up))
                except BlockingIOError:
                    raise
                except TimeoutError:  # its holder hangs
                    break
                except OSError:
                    continue
                show_life = partial(_touch, lock.fileno())
                break
            yield show_life


def digest_of_file(file: Path) -> str:
    """Return the SHA-256 of a model's file. Raises OSError."""
    return digests_of_files([file])[0] if is_planning() else _of_models().of(file)


def digests_of_files(files: Sequence[Path]) -> list[str]:
    """Return the SHA-256 of each of a model's files. Raises OSError."""
    if not is_planning():
        return _of_models().of_all(files)
    return [
        _name_of(file.resolve(), Stamp.of(file)) if file.stat().st_size >= LARGE_FILE_BYTES else _of_models().of(file) for file in files
    ]


def checked_digests(files: Sequence[Path]) -> list[str]:
    """Return the SHA-256 of files as computed on this machine, never taken from the Hub's metadata. Raises OSError."""
    return _of_models(trusts_downloads=False).of_all(files)


def check_as_hashed(folder: Path) -> None:
    """Raise CheckpointError if a model's files have changed since this process hashed them. Call it before a late load."""
    for file, digest in _of_models().given_below(folder).items():
        if not is_file(file) or checked_digests([file]) != [digest]:
            raise CheckpointError(f"{file} has changed since the server started; restart it to use the new file")


def store_beside(files: Iterable[Path]) -> None:
    """Store the digests of large files in the files' own folders, for machines that share the files but no cache.
    Raises OSError.
    """
    stamps = {file.resolve(): Stamp.of(file.resolve()) for file in files if file.stat().st_size >= LARGE_FILE_BYTES}
    for (file, stamp), digest in zip(stamps.items(), digests_of_files(list(stamps)), strict=True):
        if Stamp.of(file) == stamp and stamp not in dict(_read(file.with_name(DIGESTS_FILE_NAME))):
            _append(file.with_name(DIGESTS_FILE_NAME), stamp, digest)


@contextmanager
def only_planning() -> Iterator[None]:
    """Skip the hashing of large files inside the block. Their digests then come from path, size and timestamps, and
    match no real content.
    """
    token = _is_planning.set(True)
    try:
        yield
    finally:
        _is_planning.reset(token)


def is_planning() -> bool:
    return _is_planning.get()


def is_as_downloaded(link: Path) -> bool:
    """Return whether a file in the hub's cache has not changed since its snapshot got the link to it."""
    return link.is_symlink() and link.readlink().parent.name == "blobs" and link.stat().st_ctime_ns <= link.lstat().st_mtime_ns


def read_note(file: Path) -> DownloadMetadata | None:
    """Return the metadata of a file's download, or None."""
    file = file.absolute()
    for root in file.parents:
        path = file.relative_to(root).as_posix()
        with suppress(OSError, ValueError):
            commit, digest, noted = (root / ".cache/huggingface/download" / f"{path}.metadata").read_text().split()
            return DownloadMetadata(root, path, commit, digest, float(noted))
    return None


def hashed_bytes() -> int:
    """Return a count that grows while this process hashes, or waits for another that does."""
    return _progress["bytes"]


def _of_models(*, trusts_downloads: bool = True) -> Digests:
    return _digests_in(start_cache_folder(), trusts_downloads)


@cache
def _digests_in(folder: Path, trusts_downloads: bool) -> Digests:
    caches = [folder / "digests"]
    nearest = next((each for each in (caches[0], *caches[0].absolute().parents) if os.path.lexists(each)), folder)
    if not os.access(nearest, os.W_OK | os.X_OK) or not nearest.is_dir():
        caches += _temporary_cache()
    return Digests(*caches, min_bytes=LARGE_FILE_BYTES, trusts_downloads=trusts_downloads)


def _temporary_cache() -> list[Path]:
    """Return a folder for a user whose home is read-only, unless another user has taken its name."""
    with suppress(OSError):
        folder = Path(tempfile.gettempdir(), f"aiprod-digests-{os.getuid()}")
        folder.mkdir(mode=0o700, exist_ok=True)
        status = folder.lstat()
        if stat.S_ISDIR(status.st_mode) and status.st_uid == os.getuid():
            return [folder]
    return []


def _find_downloaded(file: Path, stamp: Stamp) -> str | None:
    """Return the hub's SHA-256 of a large file that has not changed since `hf download` fetched it."""
    if stamp.size < LARGE_FILE_BYTES:
        return None
    if is_as_downloaded(file) and SHA256.fullmatch(blob := file.readlink().name):
        return blob
    if (note := read_note(file)) is None or not SHA256.fullmatch(note.digest):
        return None
    # A later download renews the metadata without touching the file, even an edited one, so later metadata proves
    # nothing.
    return note.digest if 0 <= note.time - stamp.changed / 1e9 <= DOWNLOAD_SECONDS else None


def _hash(file: Path, stamp: Stamp, show_life: Callable[[], None] = lambda: None) -> str:
    # A write in the same tick of the file system's clock would leave the stamp as it is.
    tick = TICK_SECONDS if stamp.changed % 10**9 else SLOW_TICK_SECONDS
    if 0 <= (age := time.time() - stamp.changed / 1e9) < tick:
        time.sleep(tick - age)
    if stamp.size >= LOGGED_FILE_BYTES:
        log.info("hashing %.0f GB of %s, once", stamp.size / 1e9, file)
    digest = hashlib.sha256()
    block = memoryview(bytearray(min(READ_BYTES, stamp.size + 1)))
    shown_at = time.monotonic()
    with file.open("rb", buffering=0) as content:
        while count := content.readinto(block):
            digest.update(block[:count])
            _count_block()
            if time.monotonic() > shown_at + 1:
                shown_at = time.monotonic()
                show_life()
    return digest.hexdigest()


def _count_block() -> None:
    _progress["bytes"] += READ_BYTES


def _touch(descriptor: int) -> None:
    with suppress(OSError):  # the lock's file is another user's
        os.utime(descriptor)


def _give_up() -> None:
    raise BlockingIOError


def _name_of(path: Path, stamp: Stamp | None = None) -> str:
    return hashlib.sha256(os.fsencode(f"{path}{stamp or ''}")).hexdigest()[:32]


def _list_in(folder: Path, file: Path) -> Path:
    return folder / f"digests-{_name_of(file.parent)}.jsonl"


def _append(listed: Path, stamp: Stamp, digest: str) -> None:
    with listed.open("a", encoding="ascii") as lines:
        lines.write("\n" + json.dumps([*stamp, digest]))  # a killed command may have left a line open


def _read(listed: Path) -> Iterator[tuple[Stamp, str]]:
    with suppress(OSError), listed.open("rb") as lines:
        for line in lines:
            with suppress(ValueError, TypeError):
                *stamp, digest = json.loads(line)
                if SHA256.fullmatch(digest):
                    yield Stamp(*stamp), digest
