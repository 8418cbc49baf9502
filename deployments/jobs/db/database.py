"""Open the job database (SQLite or PostgreSQL), migrate its tables, and run transactions."""

import json
import math
import threading
import time
from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import ExitStack, contextmanager, nullcontext
from contextvars import ContextVar
from functools import partial
from pathlib import Path
from typing import Any

from sqlalchemy import URL, Column, Connection, CursorResult, Engine, Executable, Table, event, select
from sqlalchemy.dialects import postgresql, sqlite
from sqlalchemy.exc import DBAPIError

from aiprod_components.errors import ConfigError, DatabaseAwayError, DatabaseReplacedError, DatabaseUnavailableError, StorageFullError
from deployments.disks import FULL_DISK_ADVICE
from deployments.jobs.db.database_errors import (
    REPLACED,
    first_line,
    is_dropped,
    is_full,
    is_outage,
    is_transient_open_error,
    lacks_table,
    redact_values,
)
from deployments.jobs.db.database_url import parse_url, show_url
from deployments.jobs.db.interruption import INTERRUPTION
from deployments.jobs.db.pool import CONNECTIONS
from deployments.jobs.db.postgresql_engine import make_postgresql_engine
from deployments.jobs.db.sqlite_backups import SqliteBackups
from deployments.jobs.db.sqlite_engine import BUSY_SECONDS, make_sqlite_engine
from deployments.jobs.db.sqlite_space import SqliteSpace
from deployments.jobs.db.sqlite_writers import WriterQueue
from deployments.jobs.migrations import create_tables, list_revisions, migrate, read_revision
from deployments.jobs.tables import database_identity
from deployments.telemetry.logs import logger

log = logger(__name__)


CONNECTION_SECONDS = 30.0  # max wait for a free connection in this process's pool
LOG_SECONDS = 60.0  # min interval between log messages about database errors
# Two error messages for clients.
FULL = f"the disk of the server's job database is full; {FULL_DISK_ADVICE}"
UNREACHABLE = "the job database cannot be reached or is too busy; try again in a few seconds"
# A deadline on the monotonic clock, after which a transaction must not commit. `threads.py` sets it for each function
# that it runs in a database thread. Soon after the deadline, the waiting caller gets the error "database unavailable",
# and then assumes that nothing was written.
COMMIT_DEADLINE = ContextVar("commit_by", default=math.inf)
IDENTITY = select(database_identity.c.name)  # the id that pairs this database with its artifact store
_migrating = threading.Lock()  # one migration at a time: Alembic keeps its state in a global variable


class Database:
    """Runs transactions on one database.

    Three helpers exist only for SQLite: `space` manages the disk space, `backups` manages the backups, and `writer_queue`
    lets one thread write at a time. They are None for PostgreSQL, whose server manages its own disk and writers.
    """

    def __init__(self, engine: Engine) -> None:
        self.engine = engine
        self.name = show_url(engine.url)
        self.identity: str | None = None  # the database's id when the server started
        self.is_outdated = False  # if set, the tables still need a migration, and writes are refused
        # Two engines for write transactions, keyed by `durable`: whether a commit waits for the disk.
        self._writers = {durable: engine.execution_options(writes=True, durable=durable) for durable in (True, False)}
        self._open = threading.local()  # the write transaction that each thread has open
        # Whether PostgreSQL's LISTEN works. It does not with SQLite, or behind a connection pooler.
        self.notifies: bool = engine.get_execution_options().get("notifies", False)
        self._connections = threading.Semaphore(engine.get_execution_options().get("connections", CONNECTIONS))
        self._logged_at = -math.inf  # when a database error was last logged
        self.space = SqliteSpace(Path(str(engine.url.database))) if engine.name == "sqlite" else None
        self.backups = SqliteBackups(Path(str(engine.url.database))) if engine.name == "sqlite" else None
        self.writer_queue = WriterQueue() if engine.name == "sqlite" else None

    @contextmanager
    def read(self) -> Iterator[Connection]:
        """Run a transaction that only reads. Raises UnavailableError if the database cannot be reached.

        Inside a write of the same thread, the read joins that transaction. Otherwise threads that each hold one connection
        and wait for a second could exhaust the pool.
        """
        if (outer := getattr(self._open, "connection", None)) is not None:
            yield outer
            return
        with self._transaction(self.engine) as connection:
            yield connection

    @contextmanager
    def write(self, *, durable: bool = True) -> Iterator[Connection]:
        """Run a transaction that writes. Inside another write of the same thread, it joins that transaction and shares its commit.

        With `durable=False`, SQLite commits without waiting for the disk. Such a commit survives a killed process, but a power
        cut may undo it. Raises UnavailableError; nothing was written then, unless only the response to the commit was lost.
        """
        if (outer := getattr(self._open, "connection", None)) is not None:
            yield outer
            return
        if self.is_outdated:
            raise self._refuse_outdated()
        after_commit: list[Callable[[], None]] = []
        with self._turn_to_write(), self._transaction(self._writers[durable]) as connection:
            self._open.connection = connection
            self._open.after_commit = after_commit
            try:
                yield connection
            finally:
                self._open.connection = None
            if time.monotonic() > COMMIT_DEADLINE.get():
                raise DatabaseUnavailableError(UNREACHABLE)
        for call in after_commit:
            call()

    def after_commit(self, call: Callable[[], None]) -> None:
        """Call a function once this thread's transaction has committed, or now if it has none."""
        if getattr(self._open, "connection", None) is None:
            call()
        else:
            self._open.after_commit.append(call)

    def run_deletion[T](self, delete: Callable[..., T], /, *arguments: object) -> T:
        """Call a function that deletes or cancels, and must work on a full disk too.

        There it may be called several times, with SQLite's spare space. Use this outside any transaction.
        """
        if self.space is None:
            return delete(*arguments)
        return self.space.run_with_spare(partial(delete, *arguments))

    def read_identity(self) -> str | None:
        with self.read() as connection:
            return connection.scalar(IDENTITY)

    def check_identity(self) -> None:
        """Raise DatabaseReplacedError if this is not the database that the server has started with. Call it before accepting work."""
        if self.identity is None:
            return
        try:
            found = self.read_identity()
        except DBAPIError as error:  # as when SQLite's file was overwritten
            self._log_trouble("the job database is damaged", first_line(error))
            raise DatabaseReplacedError(REPLACED) from error
        if found != self.identity:
            raise DatabaseReplacedError(REPLACED)

    def close(self) -> None:
        self.engine.dispose()

    @contextmanager
    def _turn_to_write(self) -> Iterator[None]:
        """Wait for this process's earlier writers, without a connection, which a reader may need."""
        seconds = min(COMMIT_DEADLINE.get() - time.monotonic(), BUSY_SECONDS)
        with nullcontext(True) if self.writer_queue is None else self.writer_queue.turn(seconds) as has_come:
            if not has_come:
                raise DatabaseUnavailableError(UNREACHABLE)
            yield

    @contextmanager
    def _transaction(self, engine: Engine) -> Iterator[Connection]:
        """Run a transaction, and translate the driver's transient errors."""
        if not self._connections.acquire(timeout=CONNECTION_SECONDS):
            raise DatabaseUnavailableError(UNREACHABLE)
        interruption = INTERRUPTION.get()
        try:
            with engine.begin() as connection, nullcontext() if interruption is None else interruption.watching(connection):
                yield connection
        except DatabaseReplacedError:
            self._log_trouble("the job database was removed or replaced", self.name)
            raise
        except DBAPIError as error:
            if self.is_outdated and lacks_table(error):
                raise self._refuse_outdated() from error
            if self.identity is not None and (lacks_table(error) or is_dropped(error)):
                self._log_trouble("the job database was removed or replaced", first_line(error))
                raise DatabaseReplacedError(REPLACED) from error
            if is_full(error, self.space):
                self._log_trouble("the disk of the job database is full", first_line(error))
                if self.space is not None:
                    self.space.recover()
                raise StorageFullError(FULL) from error
            if is_outage(error):
                self._log_trouble("the job database cannot be used", first_line(error))
                raise DatabaseUnavailableError(UNREACHABLE) from error
            raise
        finally:
            self._connections.release()

    def _refuse_outdated(self) -> ConfigError:
        return ConfigError(
            f"the job database {self.name} is of an older release, and only a server migrates it; "
            "start this release's server once, or run this command with the release that serves"
        )

    def _log_trouble(self, trouble: str, reason: str) -> None:
        """Log the reason that clients are not told, such as a password that has expired."""
        if time.monotonic() - self._logged_at >= LOG_SECONDS:
            self._logged_at = time.monotonic()
            log.warning("%s: %s", trouble, reason)


def open_database(url: str) -> Database:
    """Open a database for a server, and migrate its tables. Processes that start together do this one after the other.

    `sqlite:///jobs.db` is a file in the current folder, `postgresql://user@host/name` a server. Raises ConfigError.
    """
    with _opening(url) as database, _migrating:
        # A server must start on a full disk too, or nobody could delete anything.
        database.run_deletion(_migrate, database)
    if database.space is not None:
        database.space.keep_spare()
    return database


def find_database(url: str) -> Database | None:
    """Open a database as it is, or return None if there is none yet. Raises ConfigError."""
    parsed = parse_url(url)
    if parsed.get_backend_name() == "sqlite" and _is_missing(Path(str(parsed.database))):
        return None
    with _opening(url) as database, _migrating, database.engine.begin() as connection:
        revision = read_revision(connection, database_name=database.name)
    if revision is None:
        database.close()
        return None
    database.is_outdated = revision != list_revisions()[0]
    return database


def find_or_create_database(url: str) -> Database:
    """Open a database as it is, or create it if there is none yet. Raises ConfigError."""
    while (found := find_database(url)) is None:
        with _opening(url) as database, _migrating:
            create_tables(database.engine.execution_options(writes=True), database_name=database.name)
        database.close()
    return found


def _is_missing(file: Path) -> bool:
    try:
        file.stat()
    except OSError as error:  # another user's folder may well have a database
        return isinstance(error, FileNotFoundError)
    return False


@contextmanager
def _opening(url: str) -> Iterator[Database]:
    """Give a database that stays open unless the block fails, and turn the block's errors into ConfigError."""
    parsed = parse_url(url)
    shown = show_url(parsed)
    with ExitStack() as undo:
        try:
            engine = BACKENDS[parsed.get_backend_name()](parsed, _to_json)
            undo.callback(engine.dispose)
            event.listen(engine, "handle_error", redact_values)
            database = Database(engine)
            database.name = shown  # without the options that the engine has added
            yield database
        except StorageFullError as error:
            raise ConfigError(f"the disk of the job database {shown} is full; free some space on it") from error
        except DBAPIError as error:
            kind = DatabaseAwayError if is_transient_open_error(error) else ConfigError
            raise kind(f"the job database {shown} cannot be used: {first_line(error)}") from error
        undo.pop_all()


def _migrate(database: Database) -> None:
    copy = None if database.backups is None else database.backups.make
    try:
        migrate(database.engine.execution_options(writes=True), database_name=database.name, before=copy)
    except DBAPIError as error:
        if is_full(error, database.space):
            raise StorageFullError(FULL) from error
        raise


class Upsert:
    """Inserts rows, or changes those whose primary key exists. `change` gets the columns of the new row; `fixed` values are SQL."""

    def __init__(
        self, table: Table, change: Callable[[Any], Mapping[str, Any]], *, returning: Sequence[Column[Any]] = (), **fixed: Any
    ) -> None:
        self._statements: dict[str, Executable] = {}
        for dialect, insert in (("sqlite", sqlite.insert(table)), ("postgresql", postgresql.insert(table))):
            statement = insert.values(fixed).on_conflict_do_update(index_elements=list(table.primary_key), set_=change(insert.excluded))
            self._statements[dialect] = statement.returning(*returning) if returning else statement

    def __call__(self, connection: Connection, rows: Mapping[str, Any] | Sequence[Mapping[str, Any]]) -> CursorResult[Any]:
        return connection.execute(self._statements[connection.dialect.name], rows)


_to_json = partial(json.dumps, allow_nan=False, separators=(",", ":"))  # PostgreSQL's JSON has no NaN
BACKENDS: dict[str, Callable[[URL, Callable[[Any], str]], Engine]] = {"sqlite": make_sqlite_engine, "postgresql": make_postgresql_engine}
