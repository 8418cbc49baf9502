"""Create the SQLAlchemy engine for a SQLite file, which the processes of one machine share."""

import fcntl
import os
import re
import sqlite3
import time
from collections.abc import Callable
from contextlib import ExitStack, suppress
from functools import partial
from pathlib import Path
from typing import IO, Any

from sqlalchemy import URL, Connection, Engine, create_engine, event

from aiprod_components.errors import ConfigError
from aiprod_components.files.presence import is_file
from aiprod_components.files.private_files import make_private, make_private_folder
from deployments.disks import measure_space
from deployments.jobs.db.database_errors import SQLITE_LOCKS, sqlite_code
from deployments.jobs.db.pool import DIRECT_POOL_OPTIONS
from deployments.jobs.db.sqlite_files import OpenFiles
from deployments.jobs.db.sqlite_writers import Turnstile

BUSY_SECONDS = 30.0  # how long a writer waits for another one
SQLITE_NEEDED = (3, 35)  # the first version with RETURNING
PAGE_BYTES = 4096  # SQLite's default page size
CACHED_PAGES = 64  # page cache of each connection
# Prepared statements cached per connection. A query with a list of ids is a new statement, of about 20 kB, for each length of
# the list. So with the default of 128, memory would grow for hours.
CACHED_STATEMENTS = 32
MAX_WAL_PAGES = 1000  # SQLite's default: once the write-ahead log (WAL) has this many pages, it is checkpointed and reused
WAL_DISK_FRACTION = 0.05  # on a small disk, the WAL is checkpointed sooner: when it takes this fraction of the disk
MOUNTS = Path("/proc/self/mounts")
BOOT_ID = Path("/proc/sys/kernel/random/boot_id")
NETWORK = re.compile(r"(nfs|cifs|smb|ceph|lustre|gpfs|beegfs|afs|fuse\.)")  # prefixes of the names of network file systems


def make_sqlite_engine(url: URL, to_json: Callable[[Any], str]) -> Engine:
    """Create the engine, and the database file if it is missing. Raises ConfigError."""
    if sqlite3.sqlite_version_info < SQLITE_NEEDED:
        raise ConfigError(f"SQLite {sqlite3.sqlite_version} is older than 3.35; use a newer Python, or PostgreSQL as the job database")
    file = Path(str(url.database))
    try:
        make_private_folder(file.parent)
        # `os.open` creates a missing file, and raises the system's error for a file that we cannot read and write.
        # A usable file must not be opened here: SQLite may have it open already, and closing any descriptor releases all
        # of this process's locks on the file. Another process could then delete the write-ahead log.
        if not (is_file(file) and os.access(file, os.R_OK | os.W_OK)):
            os.close(os.open(file, os.O_CREAT | os.O_RDWR, mode=0o600))  # it contains prompts, which other users must not read
    except OSError as error:
        raise ConfigError(f"the job database {file} cannot be written: {error.strerror}") from error
    # Restrict the database and its helper files to this user: a restored backup may have wider permissions.
    # "-wal" and "-shm" are SQLite's own. "-turn" is the lock of `Turnstile`, and "-spare" reserves disk space.
    for suffix in ("", "-wal", "-shm", "-turn", "-spare"):
        make_private(Path(f"{file.resolve()}{suffix}"))
    # Without an isolation level the driver starts no transactions by itself; `_begin` does.
    options = {"isolation_level": None, "timeout": BUSY_SECONDS, "cached_statements": CACHED_STATEMENTS}
    engine = create_engine(url, connect_args=options, json_serializer=to_json, hide_parameters=True, **DIRECT_POOL_OPTIONS)
    event.listen(engine, "connect", partial(_set_up, _wal_checkpoint_pages(file)))
    event.listen(engine, "begin", partial(_begin, Turnstile(file)))  # the turnstile makes writing processes take turns
    OpenFiles(file).watch(engine)  # notices if the database's files are removed or replaced
    # On a network file system, lock other machines out for as long as the engine exists.
    if (kind := file_system(file)) is not None and NETWORK.match(kind):
        lock_file = _hold_for_this_machine(file, kind)
        event.listen(engine, "engine_disposed", lambda engine: lock_file.close())
    return engine


def _hold_for_this_machine(file: Path, kind: str) -> IO[bytes]:
    """Lock a database on a network file system against other machines, until the returned file is closed. Raises ConfigError.

    SQLite does not detect this danger: it works there, until a process on another machine opens the file and damages it.
    """
    machine = BOOT_ID.read_bytes()  # identifies the machine: its containers have different host names, but the same boot id
    way_out = "set `data` or AIPROD_DATA to a folder on a local disk, or use PostgreSQL"
    with ExitStack() as undo:
        try:
            descriptor = os.open(f"{file.resolve()}-machine", os.O_CREAT | os.O_RDWR, 0o600)
            held = undo.enter_context(os.fdopen(descriptor, "r+b", buffering=0))
            with suppress(BlockingIOError):  # else nobody has the database open
                fcntl.flock(held, fcntl.LOCK_EX | fcntl.LOCK_NB)
                os.pwrite(descriptor, machine, 0)
                os.fsync(descriptor)
            fcntl.flock(held, fcntl.LOCK_SH)
            user = os.pread(descriptor, len(machine), 0)
        except OSError as error:
            raise ConfigError(f"the job database {file} cannot be locked on {kind} ({error.strerror}); {way_out}") from error
        if user != machine:
            problem = f"the job database {file} is open on another machine, and using it from two over {kind} would damage it"
            raise ConfigError(f"{problem}; run this on that machine, or {way_out}")
        undo.pop_all()
    return held


def file_system(path: Path) -> str | None:
    """Return the kind of file system that a path is on, such as ext4. None where the system does not say."""
    try:
        mounts = [line.split(" ")[1:3] for line in MOUNTS.read_text(encoding="utf-8", errors="surrogateescape").splitlines()]
    except OSError:
        return None
    where = path.resolve()
    # Spaces are written as \040. Of two mounts in one place the later one is seen.
    around = [(len(at), number, kind) for number, (at, kind) in enumerate(mounts) if where.is_relative_to(at.replace("\\040", " "))]
    return max(around)[2] if around else None


def _wal_checkpoint_pages(file: Path) -> int:
    """Return the size of the write-ahead log, in pages, at which SQLite should checkpoint it."""
    if (space := measure_space(file.parent)) is None:
        return MAX_WAL_PAGES
    return min(int(space.total * WAL_DISK_FRACTION / PAGE_BYTES), MAX_WAL_PAGES)


def _set_up(checkpoint_pages: int, connection: sqlite3.Connection, record: object) -> None:
    _use_write_ahead_log(connection)
    connection.execute("PRAGMA foreign_keys = ON")
    connection.execute("PRAGMA secure_delete = ON")  # overwrites deleted prompts; only some builds do so by default
    connection.execute(f"PRAGMA wal_autocheckpoint = {checkpoint_pages}")
    # Each connection has a cache, which any other's commit empties. The next thread fills it again from its own arena of malloc,
    # so with the default of 2 MB a process grows in steps for hours. The system caches the file anyway.
    connection.execute(f"PRAGMA cache_size = {CACHED_PAGES}")


def _use_write_ahead_log(connection: sqlite3.Connection) -> None:
    """Let readers work while another process writes. Raises ConfigError if the file system does not support it."""
    deadline = time.monotonic() + BUSY_SECONDS
    while True:
        try:
            (mode,) = connection.execute("PRAGMA journal_mode = WAL").fetchone()
        except sqlite3.OperationalError as error:  # another process is switching; SQLite does not wait here by itself
            if sqlite_code(error) not in SQLITE_LOCKS or time.monotonic() > deadline:
                raise
            time.sleep(0.02)
            continue
        if mode != "wal":
            raise ConfigError("the job database's file system has no shared memory for SQLite; use a local disk, or PostgreSQL")
        return


def _begin(turnstile: Turnstile, connection: Connection) -> None:
    options = connection.get_execution_options()
    if not options.get("writes"):
        connection.exec_driver_sql("BEGIN")
        return
    # An accepted job survives a power cut. NORMAL writes to the disk later, which takes milliseconds.
    synchronous = "FULL" if options.get("durable", True) else "NORMAL"
    if connection.info.get("synchronous") != synchronous:  # `info` lasts as long as the driver's connection
        connection.exec_driver_sql(f"PRAGMA synchronous = {synchronous}")
        connection.info["synchronous"] = synchronous
    # A transaction that reads first and writes later fails if another one writes in between, so writers lock at the beginning.
    with turnstile.passing():
        connection.exec_driver_sql("BEGIN IMMEDIATE")
