"""Notice when SQLite's files are removed or replaced under a running process.

Without this check, the process's open connections would keep writing to deleted files, and a new connection would
create an empty database.
"""

import sqlite3
from contextlib import suppress
from pathlib import Path

from sqlalchemy import Connection, Engine, event

from aiprod_components.errors import DatabaseReplacedError
from deployments.jobs.db.database_errors import REPLACED


class OpenFiles:
    """Remembers the inodes of the database file and of its write-ahead log (WAL), and checks before each use that they are unchanged."""

    def __init__(self, file: Path) -> None:
        self._file = file.resolve()
        self._log = Path(f"{self._file}-wal")
        self._inodes: dict[Path, int | None] = {}  # each file's inode when it was first opened
        self._connections: set[sqlite3.Connection] = set()  # this process's open connections

    def watch(self, engine: Engine) -> None:
        """Make the engine raise DatabaseReplacedError on a new connection or transaction, if the files have changed."""
        event.listen(engine, "do_connect", self._check_before_connecting)
        event.listen(engine, "connect", self._note_opened)
        event.listen(engine, "close", self._note_closed)
        event.listen(engine, "begin", self._check_before_beginning, insert=True)  # `insert` puts it before other listeners

    def _have_changed(self) -> bool:
        return any(_read_inode(path) != inode for path, inode in self._inodes.copy().items())

    def _note_opened(self, connection: sqlite3.Connection, record: object) -> None:
        connection.execute("PRAGMA schema_version").fetchall()  # the first read creates the log
        self._connections.add(connection)
        for path in (self._file, self._log):
            self._inodes.setdefault(path, _read_inode(path))

    def _note_closed(self, connection: sqlite3.Connection, record: object) -> None:
        self._connections.discard(connection)
        # SQLite itself deletes the log once no process has a connection. So the log may rightly be replaced while this
        # process has no connection. Forget its inode until the next connection opens.
        if not self._connections:
            self._inodes.pop(self._log, None)

    def _check_before_connecting(self, *_: object) -> None:
        if self._have_changed():
            raise DatabaseReplacedError(REPLACED)

    def _check_before_beginning(self, connection: Connection) -> None:
        if self._have_changed():
            # Before failing, move the log's content into the database file that is still open, and empty the log.
            # This saves the latest commits if the database file was only moved, or if only the log was deleted.
            # It also keeps the old log from damaging a database file that has replaced the old one.
            with suppress(sqlite3.Error):
                connection.connection.cursor().execute("PRAGMA wal_checkpoint(TRUNCATE)")
            raise DatabaseReplacedError(REPLACED)


def _read_inode(path: Path) -> int | None:
    try:
        return path.stat().st_ino
    except OSError:
        return None
