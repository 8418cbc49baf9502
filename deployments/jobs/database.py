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
from typing import Any, TypeVar

from sqlalchemy import URL, Column, Connection, CursorResult, Engine, Executable, Table
from sqlalchemy.dialects import postgresql, sqlite
from sqlalchemy.exc import DBAPIError

from aiprod_components.errors import ConfigError, DatabaseAwayError, DatabaseUnavailableError, StorageFullError
from deployments.disks import WAY_OUT
from deployments.jobs.database_errors import first_line, is_away, is_full, is_outage
from deployments.jobs.database_url import parse_url, show_url
from deployments.jobs.migrations import migrate
from deployments.jobs.pool import CONNECTIONS
from deployments.jobs.postgresql_engine import make_postgresql_engine
from deployments.jobs.sqlite_engine import BUSY_SECONDS, make_sqlite_engine
from deployments.jobs.sqlite_space import SqliteSpace
from deployments.jobs.sqlite_writers import WriterQueue
from deployments.telemetry.logs import logger

log = logger(__name__)

T = TypeVar("T")

CONNECTION_SECONDS = 30.0  # to wait for one of this process's connections
LOG_SECONDS = 60.0  # between two lines about the database's trouble
FULL = f"the disk of the server's job database is full; {WAY_OUT}"
UNREACHABLE = "the job database cannot be reached or is too busy; try again in a few seconds"
# By `time.monotonic`. A caller who was told that the database is away must be able to rely on it that nothing was written.
COMMIT_BY = ContextVar("commit_by", default=math.inf)
_migrating = threading.Lock()  # alembic has the current migration in a global variable


class Database:
    """Transactions on one database. Only SQLite has a `space`: a server's disk cannot be seen from here."""

    def __init__(self, engine: Engine) -> None:
        self.engine = engine
        self._writers = {lasts: engine.execution_options(writes=True, lasts=lasts) for lasts in (True, False)}
        self._open = threading.local()
        self.notifies: bool = engine.get_execution_options().get("notifies", False)
        self._connections = threading.Semaphore(engine.get_execution_options().get("connections", CONNECTIONS))
        self._logged_at = -math.inf
        self.space = SqliteSpace(Path(str(engine.url.database))) if engine.name == "sqlite" else None
        self.writer_queue = WriterQueue() if engine.name == "sqlite" else None

    @contextmanager
    def read(self) -> Iterator[Connection]:
        """Run a transaction that only reads. Raises UnavailableError if the database cannot be reached.

        Inside a write of this thread it is a part of that: threads that each hold a connection
        and wait for a second one could use up the pool.
        """
        if (outer := getattr(self._open, "connection", None)) is not None:
            yield outer
            return
        with self._transaction(self.engine) as connection:
            yield connection

    @contextmanager
    def write(self, *, lasts: bool = True) -> Iterator[Connection]:
        """Run a transaction that writes. Inside another one of this thread it is a part of that, so writes can share a commit.

        Without `lasts` SQLite does not wait for the disk. A power cut may then undo the transaction; a process that is killed does not.

        Raises UnavailableError. Nothing was written then, except if only the answer to the commit was lost.
        """
        if (outer := getattr(self._open, "connection", None)) is not None:
            yield outer
            return
        after_commit: list[Callable[[], None]] = []
        with self._turn_to_write(), self._transaction(self._writers[lasts]) as connection:
            self._open.connection = connection
            self._open.after_commit = after_commit
            try:
                yield connection
            finally:
                self._open.connection = None
            if time.monotonic() > COMMIT_BY.get():
                raise DatabaseUnavailableError(UNREACHABLE)
        for call in after_commit:
            call()

    def after_commit(self, call: Callable[[], None]) -> None:
        """Call a function once this thread's transaction has committed, or now if it has none."""
        if getattr(self._open, "connection", None) is None:
            call()
        else:
            self._open.after_commit.append(call)

    def run_deletion(self, delete: Callable[..., T], /, *arguments: object) -> T:
        """Call a function that deletes or cancels, and must work on a full disk too.

        There it may be called several times, with SQLite's spare space. Use this outside any transaction.
        """
        if self.space is None:
            return delete(*arguments)
        return self.space.run_with_spare(partial(delete, *arguments))

    def close(self) -> None:
        self.engine.dispose()

    @contextmanager
    def _turn_to_write(self) -> Iterator[None]:
        """Wait for this process's earlier writers, without a connection, which a reader may need."""
        seconds = min(COMMIT_BY.get() - time.monotonic(), BUSY_SECONDS)
        with nullcontext(True) if self.writer_queue is None else self.writer_queue.turn(seconds) as has_come:
            if not has_come:
                raise DatabaseUnavailableError(UNREACHABLE)
            yield

    @contextmanager
    def _transaction(self, engine: Engine) -> Iterator[Connection]:
        """Run a transaction, and translate the driver's transient errors."""
        if not self._connections.acquire(timeout=CONNECTION_SECONDS):
            raise DatabaseUnavailableError(UNREACHABLE)
        try:
            with engine.begin() as connection:
                yield connection
        except DBAPIError as error:
            if is_full(error, self.space):
                self._log_trouble("the disk of the job database is full", error)
                if self.space is not None:
                    self.space.recover()
                raise StorageFullError(FULL) from error
            if is_outage(error):
                self._log_trouble("the job database cannot be used", error)
                raise DatabaseUnavailableError(UNREACHABLE) from error
            raise
        finally:
            self._connections.release()

    def _log_trouble(self, trouble: str, error: DBAPIError) -> None:
        """Log the reason that clients are not told, such as a password that has expired."""
        if time.monotonic() - self._logged_at >= LOG_SECONDS:
            self._logged_at = time.monotonic()
            log.warning("%s: %s", trouble, first_line(error))


def open_database(url: str) -> Database:
    """Open a database and migrate its tables. Processes that start together do this one after the other.

    `sqlite:///jobs.db` is a file in the current folder, `postgresql://user@host/name` a server. Raises ConfigError.
    """
    parsed = parse_url(url)
    shown = show_url(parsed)
    with ExitStack() as undo:
        try:
            engine = BACKENDS[parsed.get_backend_name()](parsed, _to_json)
            undo.callback(engine.dispose)
            database = Database(engine)
            with _migrating:
                # A server must start on a full disk too, or nobody could delete anything.
                database.run_deletion(_migrate, database, shown)
        except StorageFullError as error:
            raise ConfigError(f"the disk of the job database {shown} is full; free some space on it") from error
        except DBAPIError as error:
            kind = DatabaseAwayError if is_away(error) else ConfigError
            raise kind(f"the job database {shown} cannot be used: {first_line(error)}") from error
        undo.pop_all()
    if database.space is not None:
        database.space.keep_spare()
    return database


def _migrate(database: Database, shown: str) -> None:
    try:
        migrate(database.engine.execution_options(writes=True), shown=shown)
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
