"""Keep SQLite able to delete rows on a full disk, and remove the remains of deleted rows from its files.

Deleting a row needs disk space, because SQLite appends the change to its write-ahead log ("the log"). So a spare file
beside the database reserves some space. On a full disk, a deletion first reuses the log file's existing space.
If that space is too small, the deletion borrows more by shrinking the spare file. The spare file shrinks in small steps,
because the program that has filled the disk could take any space that is freed.
"""

import fcntl
import math
import os
import shlex
import sqlite3
import threading
import time
from collections.abc import Callable, Iterator
from contextlib import ExitStack, closing, contextmanager, suppress
from dataclasses import replace
from pathlib import Path
from tempfile import TemporaryFile

from aiprod_components.errors import DatabaseUnavailableError, StorageFullError
from deployments.disks import NO_SPACE_ERRNOS, DiskSpace, measure_space
from deployments.jobs.db.sqlite_writers import Turnstile

MIB = 1 << 20
MAX_SPARE_BYTES = 64 * MIB  # max bytes of the spare file
SPARE_FRACTION = 0.1  # max fraction of the disk for the spare file
# A deletion has several transactions, so it may write each database page to the log this many times.
# So the spare file's size is LOG_WRITES_PER_PAGE x the database's size + the log's size, within the two limits above.
LOG_WRITES_PER_PAGE = 3
# The max fraction of the spare file that a deletion borrows. The rest lets the database grow when the log is merged into it.
MAX_BORROWED_FRACTION = 0.8
PIECE_BYTES = 1 << 16  # the step by which the spare file grows or shrinks
# The log cannot be reused or truncated while a query reads it. These three timeouts limit the wait for such queries.
WAIT_SECONDS = 5.0  # to reuse the log; also the timeout for locking the spare file
TRUNCATE_SECONDS = 0.1  # to truncate the log; short, because writes are blocked meanwhile
REWRITE_SECONDS = 60.0  # to rewrite the whole database (VACUUM); also the timeout for a running write to end first


class SqliteSpace:
    """Manages the disk space of one SQLite file, for any number of threads and processes."""

    def __init__(self, file: Path) -> None:
        self._file = file.resolve()
        self._log = Path(f"{self._file}-wal")
        self._spare = Path(f"{self._file}-spare")
        # The spare file has a file lock, which is taken by polling. Polling could starve a thread, so threads queue here first.
        self._threads = threading.Lock()

    def measure(self, reserve_bytes: int | None) -> DiskSpace | None:
        """Return the total and free space of the database's disk, and the reserve: the free space below which new work is refused.

        Deleting rows does not shrink the database file, but SQLite reuses their pages. So once free space is below the
        reserve, those pages count as free.
        """
        space = measure_space(self._file.parent, reserve_bytes)
        if space is None or space.free >= space.reserve:
            return space
        unused = "SELECT freelist_count * page_size FROM pragma_freelist_count, pragma_page_size"
        return replace(space, free=space.free + (self._query_value(unused) or 0))

    def is_full(self) -> bool:
        """Return whether the disk is full, by writing a temporary file.

        SQLite's errors cannot tell, because it reports an exceeded quota like any other disk error.
        """
        try:
            with TemporaryFile(dir=self._file.parent) as probe:
                probe.write(os.urandom(PIECE_BYTES))
        except OSError as error:
            return error.errno in NO_SPACE_ERRNOS
        return False

    def keep_spare(self) -> None:
        """Let the spare file grow with the database, as far as the disk allows."""
        if _size(self._spare) < self._wanted_bytes():
            with self._locked(seconds=0) as spare:
                if spare is not None:
                    self._fill(spare)

    def recover(self) -> None:
        """Free space for the next ordinary write, so that jobs can still end.

        Half of the spare file is left to deletions.
        """
        with self._locked(seconds=0) as spare:
            if spare is not None:
                self._rewind_log(spare, keeping=self._wanted_bytes() // 2)

    def empty_log(self) -> None:
        """Truncate the log, which has the earlier versions of deleted rows, unless a reader needs it.

        On a full disk it stays: its space is needed for deletions.
        """
        space = measure_space(self._file.parent)
        if _size(self._log) and (space is None or space.free >= min(space.reserve, MAX_SPARE_BYTES)):
            self._truncate_log()

    @property
    def rewrite_command(self) -> str:
        """The shell command that does what `rewrite` does."""
        return f'sqlite3 {shlex.quote(str(self._file))} "VACUUM; PRAGMA wal_checkpoint(TRUNCATE)"'

    def rewrite(self) -> None:
        """Rewrite the database, and truncate its log. Writers wait meanwhile. Raises DatabaseUnavailableError.

        `secure_delete` alone leaves copies of rows that have moved between pages, and what was deleted without it.
        """
        problem = None
        try:
            with closing(connect(self._file, seconds=REWRITE_SECONDS)) as connection, Turnstile(self._file).passing():
                connection.execute("VACUUM")
        except sqlite3.OperationalError as error:
            problem = str(error)
        deadline = time.monotonic() + REWRITE_SECONDS
        while not self._truncate_log():  # also after a failure, which may have filled the disk
            if time.monotonic() >= deadline:
                problem = problem or "another program is reading it"
                break
            time.sleep(TRUNCATE_SECONDS)
        if problem is not None:
            way_out = f"mend that, and run: {self.rewrite_command}"
            raise DatabaseUnavailableError(
                f"the rows are deleted, but their texts may remain in the database's files: {problem}; {way_out}"
            )

    def _truncate_log(self) -> bool:
        self._query_value("PRAGMA wal_checkpoint(PASSIVE)")  # most of the work, which lets writers go on
        return self._query_value("PRAGMA wal_checkpoint(TRUNCATE)", seconds=TRUNCATE_SECONDS) == 0

    def run_with_spare[T](self, write: Callable[[], T]) -> T:
        """Call a function, and again with more spare space for as long as it raises StorageFullError."""
        space = measure_space(self._file.parent)
        if space is None or space.free >= MIB:
            with suppress(StorageFullError):
                return write()
        # One at a time: together they would need a longer log, which never returns its space.
        with self._locked(seconds=WAIT_SECONDS) as spare:
            return write() if spare is None else self._run_with_loans(spare, write)

    def _run_with_loans[T](self, spare: int, write: Callable[[], T]) -> T:
        keeping = int(_size(self._spare) * (1 - MAX_BORROWED_FRACTION))
        loan = 0
        while True:
            self._rewind_log(spare, keeping=0)
            has_more = _shrink(spare, by=loan, keeping=keeping)
            try:
                return write()
            except StorageFullError:
                if not has_more:
                    raise
            finally:
                self._fill(spare)
            loan = max(2 * loan, PIECE_BYTES)

    def _wanted_bytes(self) -> int:
        """Return the spare file's size. A larger database has more jobs to end, and larger deletions."""
        needed = LOG_WRITES_PER_PAGE * _size(self._file) + _size(self._log)
        wanted = min(math.ceil(needed / MIB) * MIB, MAX_SPARE_BYTES)
        space = measure_space(self._file.parent)
        return wanted if space is None else min(wanted, int(space.total * SPARE_FRACTION))

    def _fill(self, spare: int) -> None:
        missing = self._wanted_bytes() - os.fstat(spare).st_size
        with suppress(OSError):  # the disk is full; `keep_spare` adds the rest later
            while missing > 0:
                # Zeros would take no space on a file system that compresses.
                missing -= os.write(spare, os.urandom(min(missing, PIECE_BYTES)))

    def _rewind_log(self, spare: int, *, keeping: int) -> None:
        """Move the log into the database, which may have to grow. Writes then reuse the log's space."""
        has_more = True
        while self._query_value("PRAGMA wal_checkpoint(RESTART)") is None and has_more:
            has_more = _shrink(spare, by=PIECE_BYTES, keeping=keeping)
        self._fill(spare)

    def _query_value(self, statement: str, *, seconds: float = WAIT_SECONDS) -> int | None:
        """Run a statement outside any transaction. Return its first value, or None if it fails."""
        try:
            with closing(connect(self._file, seconds=seconds)) as connection:
                return connection.execute(statement).fetchone()[0]
        except sqlite3.OperationalError:
            return None

    @contextmanager
    def _locked(self, *, seconds: float) -> Iterator[int | None]:
        """Give the spare file's descriptor to one caller at a time, or None if it is not to be had."""
        with ExitStack() as held:
            spare = None
            if self._threads.acquire(timeout=seconds):
                held.callback(self._threads.release)
                with suppress(OSError):
                    spare = os.open(self._spare, os.O_CREAT | os.O_WRONLY | os.O_APPEND, mode=0o600)
                    held.callback(os.close, spare)
            yield spare if spare is not None and _lock(spare, seconds=seconds) else None


def connect(file: Path, *, seconds: float) -> sqlite3.Connection:
    """Open a database outside the pool. One that was removed is not created again."""
    return sqlite3.connect(f"{file.as_uri()}?mode=rw", timeout=seconds, uri=True)


def _shrink(descriptor: int, *, by: int, keeping: int) -> bool:
    """Free the end of a file, but not its first `keeping` bytes. Return whether more could be freed."""
    size = os.fstat(descriptor).st_size
    if size > keeping:
        os.ftruncate(descriptor, max(size - by, keeping))
    return size - by > keeping


def _lock(descriptor: int, *, seconds: float) -> bool:
    """Lock a file until it is closed. Return False if another holds it for more than `seconds`."""
    deadline = time.monotonic() + seconds
    while True:
        try:
            fcntl.flock(descriptor, fcntl.LOCK_EX | fcntl.LOCK_NB)
        except BlockingIOError:
            if time.monotonic() >= deadline:
                return False
            time.sleep(0.01)
        except OSError:  # a network file system without locks
            return True
        else:
            return True


def _size(file: Path) -> int:
    try:
        return file.stat().st_size
    except OSError:
        return 0
