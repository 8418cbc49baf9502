"""Open the job database (SQLite or PostgreSQL), migrate its tables, and run transactions."""

import json
import math
import threading
import time
from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import ExitStack, contextmanager
from contextvars import ContextVar
from functools import partial
from typing import Any

from sqlalchemy import URL, Column, Connection, CursorResult, Engine, Executable, Table, make_url
from sqlalchemy.dialects import postgresql, sqlite
from sqlalchemy.exc import ArgumentError, DBAPIError, InterfaceError, OperationalError
from sqlalchemy.exc import TimeoutError as PoolTimeoutError

from aiprod_components.errors import ConfigError, DatabaseUnavailableError
from deployments.jobs.migrations import migrate
from deployments.jobs.postgresql_engine import make_postgresql_engine
from deployments.jobs.sqlite_engine import make_sqlite_engine

# Classes and codes of PostgreSQL's errors that pass: no connection, a read-only or restarting server, a conflict, no resources, a time
# limit, a lock that another process holds, and a pooler that changed the connection between two statements.
PASSING = ("08", "25", "40", "53", "55P03", "57", "58", "26000", "42P05")
UNREACHABLE = "the job database cannot be reached or is too busy; try again in a few seconds"
# By `time.monotonic`. A caller who was told that the database is away must be able to rely on it that nothing was written.
COMMIT_BY = ContextVar("commit_by", default=math.inf)
_migrating = threading.Lock()  # alembic has the current migration in a global variable


class Database:
    """Transactions on one database."""

    def __init__(self, engine: Engine) -> None:
        self.engine = engine
        self._writers = {lasts: engine.execution_options(writes=True, lasts=lasts) for lasts in (True, False)}
        self._open = threading.local()
        self.notifies: bool = engine.get_execution_options().get("notifies", False)

    @contextmanager
    def read(self) -> Iterator[Connection]:
        """Run a transaction that only reads. Raises UnavailableError if the database cannot be reached."""
        with _explained(), self.engine.begin() as connection:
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
        with _explained(), self._writers[lasts].begin() as connection:
            self._open.connection = connection
            try:
                yield connection
            finally:
                self._open.connection = None
            if time.monotonic() > COMMIT_BY.get():
                raise DatabaseUnavailableError(UNREACHABLE)

    def close(self) -> None:
        self.engine.dispose()


def open_database(url: str) -> Database:
    """Open a database and migrate its tables. Processes that start together do this one after the other.

    `sqlite:///jobs.db` is a file in the current folder, `postgresql+psycopg://user@host/name` a server. Raises ConfigError.
    """
    parsed = _parse(url)
    shown = parsed.render_as_string(hide_password=True)
    with ExitStack() as undo:
        try:
            engine = BACKENDS[parsed.get_backend_name()](parsed, _to_json)
            undo.callback(engine.dispose)
            with _migrating:
                migrate(engine.execution_options(writes=True), shown=shown)
        except DBAPIError as error:
            raise ConfigError(f"the job database {shown} cannot be used: {_first_line(error)}") from error
        undo.pop_all()
    return Database(engine)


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


def _parse(url: str) -> URL:
    known = "use sqlite:///FILE or postgresql+psycopg://USER:PASSWORD@HOST/NAME"
    try:
        parsed = make_url(url)
    except (ArgumentError, ValueError) as error:
        raise ConfigError(f"the job database's URL is invalid; {known}") from error  # not shown, because it may contain a password
    if parsed.drivername not in ("sqlite", "postgresql", "postgresql+psycopg"):
        raise ConfigError(f"the job database cannot be {parsed.drivername}; {known}")
    if parsed.get_backend_name() == "sqlite" and parsed.database in (None, "", ":memory:"):
        raise ConfigError("the job database cannot be in memory, where it would be lost; use a file: sqlite:///jobs.db")
    return parsed


_to_json = partial(json.dumps, allow_nan=False, separators=(",", ":"))  # PostgreSQL's JSON has no NaN
BACKENDS: dict[str, Callable[[URL, Callable[[Any], str]], Engine]] = {"sqlite": make_sqlite_engine, "postgresql": make_postgresql_engine}


@contextmanager
def _explained() -> Iterator[None]:
    try:
        yield
    except (DBAPIError, PoolTimeoutError) as error:
        if not _passes(error):
            raise
        raise DatabaseUnavailableError(UNREACHABLE) from error


def _passes(error: DBAPIError | PoolTimeoutError) -> bool:
    """Return whether the same transaction may succeed later. Drivers' classes alone do not tell: a read-only server is an InternalError."""
    state = getattr(error.orig, "sqlstate", None) if isinstance(error, DBAPIError) else None
    return isinstance(error, (OperationalError, InterfaceError, PoolTimeoutError)) or (state is not None and state.startswith(PASSING))


def _first_line(error: DBAPIError) -> str:
    return str(error.orig).strip().partition("\n")[0]
