"""Classify a database driver's error: the disk is full, the database is unavailable, or the statement itself was refused.

The drivers' exception classes do not distinguish these cases. For example, a missing table in SQLite is an
OperationalError, and a read-only PostgreSQL gives an InternalError. So this module reads error codes and messages.
"""

import re
import sqlite3

from sqlalchemy.engine import ExceptionContext
from sqlalchemy.exc import DBAPIError, InterfaceError, OperationalError

from deployments.jobs.db.sqlite_space import SqliteSpace

# The message of DatabaseReplacedError.
REPLACED = (
    "the job database was removed or replaced while the server was running, so no job is accepted; "
    "the server's operator must put the database in its place, and restart the server"
)
POSTGRESQL_FULL = "53100"  # SQLSTATE for a full disk
# PostgreSQL's SQLSTATE codes for an outage. Two characters stand for a whole class of codes.
POSTGRESQL_OUTAGES = (
    "08",  # no connection
    "25006",  # a read-only server, as after a failover
    "25P03",  # a transaction was idle for too long
    "25P04",  # a transaction took too long
    "26000",  # a prepared statement is missing, because a connection pooler has switched the connection
    "42P05",  # a prepared statement exists already, for the same reason
    "40",  # a conflict with another transaction
    "53",  # no memory, or too many connections
    "55P03",  # another process holds a lock
    "57",  # a time limit, or a restart
    "58",  # an I/O error on the server's disk
)
# A failed connection has no SQLSTATE, so its message is matched. A message that matches POSTGRESQL_REFUSALS means wrong
# credentials or settings, unless it matches POSTGRESQL_NOT_YET too: the server is then starting, stopping or full.
POSTGRESQL_REFUSALS = re.compile(r"FATAL|no password|pg_hba\.conf|invalid |certificate|does not support SSL")
POSTGRESQL_NOT_YET = re.compile(r"the database system is|too many|connection slots|no more connections|terminating connection")
# SQLite's result codes for an outage.
SQLITE_LOCKS = (sqlite3.SQLITE_BUSY, sqlite3.SQLITE_LOCKED, sqlite3.SQLITE_PROTOCOL)
SQLITE_DISK_ERRORS = (sqlite3.SQLITE_IOERR, sqlite3.SQLITE_CANTOPEN)
SQLITE_OUTAGES = (*SQLITE_LOCKS, *SQLITE_DISK_ERRORS, sqlite3.SQLITE_READONLY)
# Errors for a table, a column or a whole database that does not exist.
POSTGRESQL_MISSING = ("42P01", "42703")  # undefined table; undefined column
SQLITE_MISSING = re.compile("no such (table|column)")
POSTGRESQL_DROPPED = re.compile(r'database ".*" does not exist')
# Errors whose messages may quote users' data, such as prompts. `redact_values` removes that data before it is logged.
POSTGRESQL_QUOTING = ("22", "P0")  # SQLSTATE classes: an invalid value; a trigger's own message
SQLITE_QUOTING = " with text "  # when SQLite cannot decode a value, its message quotes the value after these words


def is_full(error: DBAPIError, space: SqliteSpace | None) -> bool:
    """Return whether the error means a full disk. `space` watches the disk of a SQLite file, and is None for PostgreSQL."""
    if space is None:
        return getattr(error.orig, "sqlstate", None) == POSTGRESQL_FULL
    code = sqlite_code(error.orig)
    return code == sqlite3.SQLITE_FULL or (code in SQLITE_DISK_ERRORS and space.is_full())


def is_outage(error: DBAPIError) -> bool:
    """Return whether the same transaction may succeed later."""
    if error.connection_invalidated:
        return True
    if isinstance(error.orig, sqlite3.Error):
        return sqlite_code(error.orig) in SQLITE_OUTAGES
    if (state := getattr(error.orig, "sqlstate", None)) is not None:
        return state.startswith(POSTGRESQL_OUTAGES)
    # Without a statement, connecting has failed. With one, the driver has refused to send it.
    return error.statement is None and isinstance(error, OperationalError | InterfaceError)


def is_transient_open_error(error: DBAPIError) -> bool:
    """Return whether a failure to open the database is temporary, so that waiting helps. A wrong URL or password is not."""
    if isinstance(error.orig, sqlite3.Error):
        return sqlite_code(error.orig) in SQLITE_LOCKS
    said = str(error.orig)
    is_refused = POSTGRESQL_REFUSALS.search(said) and not POSTGRESQL_NOT_YET.search(said)
    return is_outage(error) and not is_refused


def lacks_table(error: DBAPIError) -> bool:
    """Return whether a statement names a table or a column that the database does not have."""
    if isinstance(error.orig, sqlite3.Error):
        return SQLITE_MISSING.match(str(error.orig)) is not None
    return getattr(error.orig, "sqlstate", None) in POSTGRESQL_MISSING


def is_dropped(error: DBAPIError) -> bool:
    """Return whether PostgreSQL has refused a connection because it has no such database."""
    return error.statement is None and POSTGRESQL_DROPPED.search(str(error.orig)) is not None


def redact_values(context: ExceptionContext) -> None:
    """Take the values of rows out of a driver's error, which is logged with its causes. They may be prompts."""
    error = context.original_exception
    said = str(error)
    if isinstance(error, sqlite3.Error):
        redacted = said.partition(SQLITE_QUOTING)[0]
    elif (state := getattr(error, "sqlstate", None)) is not None:
        # The further lines are DETAIL and CONTEXT, which quote rows and parameters.
        redacted = f"SQLSTATE {state}" if state.startswith(POSTGRESQL_QUOTING) else said.partition("\n")[0]
    else:
        return
    if redacted != said:
        error.args = (redacted,)
        if (wrapped := context.sqlalchemy_exception) is not None:
            wrapped.args = (f"({type(error).__module__}.{type(error).__name__}) {redacted}",)


def sqlite_code(error: BaseException | None) -> int:
    """Return the primary result code, without the details in its higher bits."""
    return getattr(error, "sqlite_errorcode", 0) & 0xFF


def first_line(error: DBAPIError) -> str:
    return str(error.orig).strip().partition("\n")[0]
