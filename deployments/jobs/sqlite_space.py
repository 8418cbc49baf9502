"""Keep SQLite able to delete on a full disk.

Deleting a row is a write, which SQLite appends to its log. So a spare file beside the database
holds some space. It is emptied while a deletion needs that space, and filled again at once,
before whatever has filled the disk takes this too.
"""

import fcntl
import math
import os
import sqlite3
import time
from collections.abc import Iterator
from contextlib import closing, contextmanager, suppress
from dataclasses import replace
from pathlib import Path
from tempfile import TemporaryFile

from deployments.disks import NO_SPACE, Space, measure_space

MIB = 1 << 20
LARGEST_SPARE = 64 * MIB
SPARE_SHARE = 0.1  # of the disk, at most
COPIES = 3  # of a page that a deletion may log: one for each of its transactions
PIECE_BYTES = 1 << 16
WAIT_SECONDS = 5.0  # for another user of the spare file, and for readers of the log


class SqliteSpace:
    """The disk space of one SQLite file, for any number of threads and processes."""

    def __init__(self, file: Path) -> None:
        self._file = file.resolve()
        self._log = Path(f"{self._file}-wal")
        self._spare = Path(f"{self._file}-spare")

    def measure(self, reserve_bytes: int | None) -> Space | None:
        """Return the space of the disk.

        The file never shrinks. So once the reserve is reached, the pages of deleted rows count as free.
        """
        space = measure_space(self._file.parent, reserve_bytes)
        if space is None or space.free >= space.reserve:
            return space
        unused = "SELECT freelist_count * page_size FROM pragma_freelist_count, pragma_page_size"
        return replace(space, free=space.free + (self._ask(unused) or 0))

    def is_full(self) -> bool:
        """Try a write. SQLite reports an exceeded quota like any other fault of the disk."""
        try:
            with TemporaryFile(dir=self._file.parent) as probe:
                probe.write(os.urandom(PIECE_BYTES))
        except OSError as error:
            return error.errno in NO_SPACE
        return False

    def keep_spare(self) -> None:
        """Let the spare file grow with the database, as far as the disk allows."""
        if _size(self._spare) < self._wanted_bytes():
            with self._locked(seconds=0) as spare:
                if spare is not None:
                    self._fill(spare)

    def recover(self) -> None:
        """Make room for the next ordinary write, so that jobs can still end.

        Half of the spare file is left to deletions.
        """
        if not self._rewind_log() and _size(self._spare) > self._wanted_bytes() / 2:
            with self.lend_spare(seconds=0):
                pass  # it rewinds the log

    @contextmanager
    def lend_spare(self, *, seconds: float = WAIT_SECONDS) -> Iterator[None]:
        """Free the spare file's space for a block, unless another has it for more than `seconds`."""
        with self._locked(seconds=seconds) as spare:
            if spare is None:
                yield
                return
            os.ftruncate(spare, 0)
            try:
                self._rewind_log()
                yield
            finally:
                self._fill(spare)

    def _wanted_bytes(self) -> int:
        """Return the spare file's size. A larger database has more jobs to end, and larger deletions."""
        needed = COPIES * _size(self._file) + _size(self._log)
        wanted = min(math.ceil(needed / MIB) * MIB, LARGEST_SPARE)
        space = measure_space(self._file.parent)
        return wanted if space is None else min(wanted, int(space.total * SPARE_SHARE))

    def _fill(self, spare: int) -> None:
        missing = self._wanted_bytes() - os.fstat(spare).st_size
        with suppress(OSError):  # the disk is full; `keep_spare` adds the rest later
            while missing > 0:
                # Zeros would take no space on a file system that compresses.
                missing -= os.write(spare, os.urandom(min(missing, PIECE_BYTES)))

    def _rewind_log(self) -> bool:
        """Move the log into the database, so that writes reuse its space. Return whether that worked."""
        return self._ask("PRAGMA wal_checkpoint(RESTART)") == 0

    def _ask(self, statement: str) -> int | None:
        """Run a statement outside any transaction. Return its first value, or None if it fails."""
        try:
            with closing(sqlite3.connect(self._file, timeout=WAIT_SECONDS)) as connection:
                return connection.execute(statement).fetchone()[0]
        except sqlite3.OperationalError:
            return None

    @contextmanager
    def _locked(self, *, seconds: float) -> Iterator[int | None]:
        """Give the spare file's descriptor to one caller at a time, or None if it is not to be had."""
        try:
            spare = os.open(self._spare, os.O_CREAT | os.O_WRONLY | os.O_APPEND, mode=0o600)
        except OSError:
            yield None
            return
        try:
            yield spare if _lock(spare, seconds=seconds) else None
        finally:
            os.close(spare)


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
