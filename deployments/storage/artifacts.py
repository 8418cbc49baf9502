"""Implement the artifact store, which holds files by key in a local folder or a bucket. The keys are:

    videos/{job}/{attempt}/…        finished files; the job's row names the attempt that completed it
    videos/{job}/uploads/{digest}   files that were sent with the request
    videos/{job}/stream/{number}    the parts of a streamed video; under `checked-stream` once the moderator has passed them
    videos/{job}/notes/{step}       data that a step stores for itself, to read in the job's next attempt
    steps/{scope}/{identity}        cached results of steps; the scope says who may reuse them, and the identity is their hash
    steps/{scope}/{identity}.state  a long step's checkpoint, for the replica that resumes it
    files/{file}                    the requests or the results of a batch
    revoked-keys/{id}               an empty file for each API key that was revoked or deleted
    aiprod-database                 the id and the location of the job database that these files belong to

A file appears whole or not at all, even in a local folder. The user may keep other files in the same folder or bucket.
The patterns OWN_ENTRIES and OWN_KEY tell our files from the user's.
"""

import errno
import heapq
import os
import re
import secrets
import shutil
import time
from collections.abc import AsyncIterator, Callable, Iterable, Mapping, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress
from dataclasses import dataclass
from datetime import timedelta
from itertools import accumulate, chain
from pathlib import Path
from typing import IO, Any
from urllib.parse import urlsplit

import obstore
from obstore.exceptions import BaseError
from obstore.store import LocalStore, ObjectStore

from aiprod_components.errors import ConfigError, MissingArtifactError
from aiprod_components.files.private_files import denied_bits, is_private, make_private, make_private_folder
from deployments.disks import DiskSpace, measure_space
from deployments.storage.buckets import LONG_TIMEOUTS, Timeouts, open_bucket
from deployments.storage.file_names import content_disposition, with_extension
from deployments.storage.store_errors import refusal_error, translate_errors
from deployments.telemetry.logs import logger

log = logger(__name__)

CHUNK_BYTES = 1 << 20  # the size of the pieces in which a file is read
# A file goes to a bucket in parts of 5 MB. Only this many are sent at once, so that none times out on a slow connection.
PARTS_AT_ONCE = 2
LINK_SECONDS = 600  # how long a signed link to the bucket is valid
PROBE_BYTES = 1 << 20  # the size of the file that tests whether the store can be written; an empty file would fit even a full store
DELETES_AT_ONCE = 64  # concurrent requests to a bucket when many files are deleted
CREATION_TRIES = 5  # tries to create a local file, since a concurrent deletion may remove its empty folder
UNFINISHED = re.compile(r"#\d+$")  # matches an unfinished file: the storage library obstore writes KEY#1, and then renames it to KEY
ABANDONED_SECONDS = 3600.0  # an unfinished file of this age has no writer any more
BATCH_FILES = "files"  # the folder of the batches' files
REVOKED_KEYS = "revoked-keys"  # the folder of the records of revoked API keys
DATABASE_MARKER_KEY = "aiprod-database"  # the key of the file with the job database's id
JOB_ID = re.compile(r"video_[0-9a-f]{32}")
# For each top-level folder, the names that this or any earlier version of AIPROD puts directly into it.
OWN_ENTRIES = {
    "videos": JOB_ID,
    "steps": re.compile(r"shared|tenant-[0-9a-f]{32}|video_[0-9a-f]{32}"),
    BATCH_FILES: re.compile(r"file-[0-9a-f]{32}(#\d+)?"),
    REVOKED_KEYS: re.compile(r"key_[0-9a-f]{16}(#\d+)?"),
}
# Matches every key that this or any earlier version of AIPROD writes in those folders, and may delete. Beyond the keys listed at the top:
# - `try` is the file that tests whether the store can be written.
# - `.paused` marks the sampler checkpoint at which a job with `draft: true` has stopped.
# - `draft/` is written only by earlier versions.
OWN_KEY = re.compile(
    r"""
    videos/[^/]+/ (
        \d+/ (video | thumbnail | spritesheet | (checked-)?preview | try)
        | (uploads | draft)/ [0-9a-z]+ (\.state)?
        | (checked-)?stream/ \d+
        | notes/ [^/]+
    )
    | steps/[^/]+/ [0-9a-f]{64} (\.paused)? (\.state)?
    | files/file- [0-9a-f]{32}
    """,
    re.VERBOSE,
)
# Thread pools for syncing local files to disk, and for deleting.
_syncing = ThreadPoolExecutor(32, "sync")
_deleting = ThreadPoolExecutor(2 * DELETES_AT_ONCE, "delete")


def job_folder(job: str) -> str:
    return f"videos/{job}"


def video_prefix(job: str, attempt: int) -> str:
    return f"videos/{job}/{attempt}"


def file_key(prefix: str, name: str) -> str:
    """Return the key of a file of a video: `video`, `thumbnail`, `spritesheet` or `preview`."""
    return f"{prefix}/{name}"


def preview_key(job: str, attempt: int, *, is_checked: bool = False) -> str:
    """Return the key of an attempt's preview, which changes while the video is made. One that the moderator has passed has its own."""
    return file_key(video_prefix(job, attempt), "checked-preview" if is_checked else "preview")


def part_key(job: str, number: int, *, is_checked: bool) -> str:
    folder = "checked-stream" if is_checked else "stream"
    return f"videos/{job}/{folder}/{number}"


def upload_folder(job: str) -> str:
    return f"videos/{job}/uploads"


def upload_key(job: str, digest: str) -> str:
    return f"{upload_folder(job)}/{digest}"


def note_key(job: str, step: str, retried_at: float | None = None) -> str:
    """Name a step's notes. A retried job gets new ones, or it would find the same failure again."""
    key = f"videos/{job}/notes/{step}"
    return key if retried_at is None else f"{key}.{retried_at}"


def batch_file_key(file: str) -> str:
    return f"{BATCH_FILES}/{file}"


def step_key(scope: str, identity: str) -> str:
    return f"steps/{scope}/{identity}"


def state_key(scope: str, identity: str) -> str:
    return f"{step_key(scope, identity)}.state"


@dataclass(frozen=True)
class Stat:
    """Holds the size of a file in bytes, and a tag that changes with its content."""

    size: int
    etag: str


class ArtifactStore:
    """Files under a URL: file:///folder, s3://bucket/prefix, gs://… or az://…; credentials come from the environment.

    Besides the errors named below, every method raises StoreRefusedError if only the operator can help, and StoreUnavailableError if a
    later try may succeed. Writes raise StorageFullError when a disk or a quota is used up.
    `links`: whether clients may be sent to the bucket, or the address at which they reach it.
    """

    def __init__(self, url: str, *, timeouts: Timeouts = LONG_TIMEOUTS, links: bool | str = True, reserve_bytes: int | None = None) -> None:
        self.url = url
        self._reserve_bytes = reserve_bytes
        self._folder = Path(url.removeprefix("file://")) if url.startswith("file://") else None
        self._linked: ObjectStore | None = None
        # Raises StoreRefusedError if the files are another database's. A server sets it (`pairing.py`), and each deletion calls it.
        self.check_owner: Callable[[], None] = lambda: None
        try:
            if self._folder is not None:
                make_private_folder(self._folder)
                self._store: ObjectStore = LocalStore(self._folder, automatic_cleanup=True)
            else:
                self._store = open_bucket(url, timeouts=timeouts)
                if links:
                    self._linked = self._store if links is True else open_bucket(url, timeouts=timeouts, endpoint=links)
        except (BaseError, ValueError, OSError) as error:
            raise ConfigError(
                f"artifacts {url!r} cannot be opened ({error}); name file:///FOLDER, s3://BUCKET/PREFIX, gs://… or az://…"
            ) from error

    @property
    def folder(self) -> Path | None:
        """Return the store's folder, or None for a bucket."""
        return self._folder

    def put(self, key: str, data: bytes | memoryview | IO[bytes], *, media_type: str | None = None, is_lasting: bool = True) -> None:
        """Write a file. A lasting one outlives a power cut from then on. A bucket sends it with its type and name."""
        try:
            with translate_errors(key):
                if self._folder is None:
                    attributes: Any = None if media_type is None else _headers(key, media_type)
                    obstore.put(self._store, key, data, attributes=attributes, max_concurrency=PARTS_AT_ONCE)
                    return
                make_private_folder(self._folder)  # it may have been removed
                if is_private(self._folder):
                    obstore.put(self._store, key, data)
                else:
                    _write_private(self._folder / key, data, mode=0o666 & ~denied_bits(self._folder))
                if is_lasting:
                    sync(self._folder, key)
        except MissingArtifactError as error:  # a write misses the bucket, not the file
            raise refusal_error(key, error) from error

    def put_durably(self, files: Mapping[str, tuple[str, bytes]]) -> None:
        """Write files by key, each with its media type, in this order. All outlive a power cut from then on."""
        for key, (media_type, data) in files.items():
            self.put(key, data, media_type=media_type, is_lasting=False)
        if self._folder is not None:
            with translate_errors(", ".join(files)):
                sync(self._folder, *files)

    def make_private(self) -> None:
        """Take other users' rights from what an earlier release or a copy has put into a folder that they may enter."""
        if self._folder is not None and not is_private(self._folder):
            for name, own in OWN_ENTRIES.items():
                with suppress(OSError):
                    for entry in (self._folder / name).iterdir():
                        if own.fullmatch(entry.name):
                            make_private(entry)

    def measure_space(self) -> DiskSpace | None:
        """Return the space of the folder's disk. A bucket has none."""
        return None if self._folder is None else measure_space(self._folder, self._reserve_bytes)

    def check_space(self) -> None:
        """Raise StorageFullError if no job should begin. Accepted jobs may use half of the reserve."""
        if (space := self.measure_space()) is not None:
            space.require(space.reserve // 2, store="artifacts")

    def check(self, prefix: str) -> None:
        """Write and delete a file, to find out whether the store accepts files and has space for them."""
        self.check_space()
        self.check_owner()  # first, or the file would stay
        key = file_key(prefix, "try")
        self.put(key, os.urandom(PROBE_BYTES), is_lasting=False)
        self.delete(key)

    def get(self, key: str) -> bytes:
        """Return a file's content. Raises MissingArtifactError."""
        with translate_errors(key):
            return bytes(obstore.get(self._store, key).bytes())

    def get_range(self, key: str, *, start: int, end: int) -> bytes:
        """Return the bytes from `start` to before `end`. Raises MissingArtifactError."""
        with translate_errors(key):
            return bytes(obstore.get_range(self._store, key, start=start, end=end))

    def stat(self, key: str) -> Stat | None:
        """Return a file's size and tag, or None if there is no such file."""
        try:
            with translate_errors(key):
                meta = obstore.head(self._store, key)
        except MissingArtifactError:
            return None
        return Stat(meta["size"], (meta["e_tag"] or f"{meta['last_modified'].timestamp()}-{meta['size']}").strip('"'))

    async def read(self, key: str, *, start: int, end: int) -> AsyncIterator[bytes]:
        """Yield the bytes from `start` to before `end`, in chunks. Raises MissingArtifactError."""
        for at in range(start, end, CHUNK_BYTES):
            with translate_errors(key):
                chunk = bytes(await obstore.get_range_async(self._store, key, start=at, end=min(at + CHUNK_BYTES, end)))
            yield chunk

    def copy(self, source: str, target: str) -> None:
        """Copy a file. Raises MissingArtifactError."""
        with translate_errors(source):
            if self._folder is not None and not is_private(self._folder):
                make_private(self._folder / source)  # the copy is a link to it
            obstore.copy(self._store, source, target)
            if self._folder is not None:
                sync(self._folder, target)

    def delete(self, *keys: str) -> None:
        """Delete files. Missing ones are no error."""
        if keys:
            self.check_owner()
            self._ask_each(self._delete_one, keys)

    def _ask_each[T](self, ask: Callable[[str], T], names: Sequence[str]) -> list[T]:
        """Make a request for each name. A bucket gets them side by side."""
        run = _deleting.map if self._folder is None else map
        # In groups, so that a client's deletion does not wait behind all the keys of a sweep.
        starts = range(0, len(names), DELETES_AT_ONCE)
        return [answer for start in starts for answer in run(ask, names[start : start + DELETES_AT_ONCE])]

    def _delete_one(self, key: str) -> None:
        with suppress(MissingArtifactError), translate_errors(key):
            obstore.delete(self._store, key)

    def delete_under(self, *prefixes: str) -> None:
        """Delete the files under some prefixes that have names of ours."""
        self.delete(*filter(OWN_KEY.fullmatch, chain.from_iterable(self._ask_each(self.keys_under, prefixes))))
        if self._folder is None or not prefixes:
            return
        self.check_owner()
        for prefix in prefixes:  # unfinished files and empty folders are not listed
            for file in _find_unfinished(self._folder, prefix):
                with suppress(OSError):
                    file.unlink()
            for folder, _, _ in os.walk(self._folder / prefix, topdown=False):
                with suppress(OSError):  # it is not empty
                    Path(folder).rmdir()

    def delete_abandoned(self, prefixes: Iterable[str]) -> None:
        """Delete the unfinished files of killed processes under some prefixes. In a bucket, a lifecycle rule does this."""
        if self._folder is not None:
            for prefix in prefixes:
                for file in _find_unfinished(self._folder, prefix):
                    _delete_if_abandoned(file)

    def keys_under(self, prefix: str) -> list[str]:
        with translate_errors(prefix):
            return [meta["path"] for batch in obstore.list(self._store, f"{prefix.rstrip('/')}/") for meta in batch]

    def folders(self, prefix: str) -> list[str]:
        """Return the names of the folders directly under a prefix."""
        with translate_errors(prefix):
            found = obstore.list_with_delimiter(self._store, f"{prefix.rstrip('/')}/")
        return [str(folder).rstrip("/").rpartition("/")[2] for folder in found["common_prefixes"]]

    def folders_after(self, prefix: str, name: str, *, limit: int) -> list[str]:
        """Return the first folders under a prefix whose names come after `name`. A bucket lists no others."""
        if self._folder is not None:  # a folder's listing has no order
            with suppress(FileNotFoundError), os.scandir(self._folder / prefix) as entries:
                return heapq.nsmallest(limit, (entry.name for entry in entries if entry.name > name and entry.is_dir()))
            return []
        found: dict[str, None] = {}
        with translate_errors(prefix):
            for batch in obstore.list(self._store, f"{prefix}/", offset=f"{prefix}/{name}"):
                names = (meta["path"].removeprefix(f"{prefix}/").partition("/")[0] for meta in batch)
                found |= dict.fromkeys(each for each in names if each > name)
                if len(found) >= limit:
                    break
        return list(found)[:limit]

    def link(self, key: str) -> str | None:
        """Return a URL where the bucket itself serves the file for ten minutes; None where the server has to send it."""
        if self._linked is None:
            return None
        try:
            return obstore.sign(self._linked, "GET", key, timedelta(seconds=LINK_SECONDS))  # type: ignore[arg-type]
        except (BaseError, OSError, ValueError) as error:
            # A SAS token cannot sign, nor can a workload identity without a role of its own. Both can read.
            self._linked = None
            reason = str(error).partition("\n")[0]
            log.warning("links to the artifact bucket cannot be signed, so its files are sent through the API: %s", reason)
            return None

    @property
    def origin(self) -> str | None:
        """Return the web origin of links, for the browser's content policy; None without links."""
        link = self.link("any")
        return None if link is None else "://".join(urlsplit(link)[:2])


def has_only_artifacts(folder: Path) -> bool:
    """Return whether nothing of the user's is in a store's folder, or directly in those below it."""
    try:
        names = {entry.name for entry in folder.iterdir()} - {DATABASE_MARKER_KEY}
        entries = (entry for name in names for entry in (folder / name).iterdir())
        return names <= OWN_ENTRIES.keys() and all(OWN_ENTRIES[entry.parent.name].fullmatch(entry.name) for entry in entries)
    except OSError:
        return False


def _write_private(file: Path, data: bytes | memoryview | IO[bytes], *, mode: int) -> None:
    """Write a file as obstore does, which cannot choose its mode."""
    unfinished = Path(f"{file}#{secrets.randbits(48)}")
    try:
        with os.fdopen(_create(unfinished, mode=mode), "wb") as written:
            if isinstance(data, bytes | memoryview):
                written.write(data)
            else:
                shutil.copyfileobj(data, written, CHUNK_BYTES)
        unfinished.replace(file)
    except OSError:
        with suppress(OSError):
            unfinished.unlink()
        raise


def _create(file: Path, *, mode: int) -> int:
    """Return the descriptor of a new file. A deletion beside it may remove its empty folders at any moment."""
    for _ in range(CREATION_TRIES - 1):
        with suppress(FileNotFoundError):
            return os.open(file, os.O_CREAT | os.O_EXCL | os.O_WRONLY, mode)
        with suppress(FileNotFoundError, FileExistsError):
            file.parent.mkdir(parents=True, exist_ok=True)
    return os.open(file, os.O_CREAT | os.O_EXCL | os.O_WRONLY, mode)


def _find_unfinished(root: Path, prefix: str) -> list[Path]:
    """Return the files under a prefix that a writer of ours has begun."""
    files = (Path(folder, name) for folder, _, names in os.walk(root / prefix) for name in filter(UNFINISHED.search, names))
    return [file for file in files if OWN_KEY.fullmatch(UNFINISHED.sub("", file.relative_to(root).as_posix()))]


def _delete_if_abandoned(file: Path) -> None:
    with suppress(FileNotFoundError):  # it was finished meanwhile
        if time.time() - file.stat().st_mtime > ABANDONED_SECONDS:
            file.unlink()


def sync(root: Path, *keys: str) -> None:
    """Write files and the folders above them to the disk. The store only renames files into their places.

    All at once: a disk takes as long for seven as for one, which is 4 ms on a virtual machine.
    """
    folders = {folder for key in keys for folder in accumulate(key.split("/")[:-1], "{}/{}".format)}
    list(_syncing.map(_sync_path, [root, *(root / each for each in (*keys, *folders))]))


def _sync_path(path: Path) -> None:
    try:
        descriptor = os.open(path, os.O_RDONLY)
    except FileNotFoundError:  # it was deleted meanwhile
        return
    try:
        os.fsync(descriptor)
    except OSError as error:
        if error.errno != errno.EINVAL:  # some file systems cannot sync a folder
            raise
    finally:
        os.close(descriptor)


def _headers(key: str, media_type: str) -> dict[str, str]:
    """Return the headers that a bucket keeps with a file. Links cannot name it anew: their signature covers no such parameter."""
    name = with_extension(key.rpartition("/")[2], media_type)
    return {"Content-Type": media_type, "Content-Disposition": content_disposition(name)}
