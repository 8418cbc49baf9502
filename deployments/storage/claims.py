"""Lock the data folder and the job database, so that only one `aiprod serve` uses them.

A Kubernetes deployment takes neither lock, because during an upgrade two Ray clusters share the database on purpose.
"""

import json
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager, suppress
from pathlib import Path

from sqlalchemy import URL, Connection, func, select, text
from sqlalchemy.exc import DBAPIError

from aiprod_components.files.private_files import make_private_folder
from deployments.config.settings import ApiArgs
from deployments.jobs.db.database_url import parse_url, show_url
from deployments.jobs.db.postgresql_engine import make_postgresql_engine
from deployments.storage.data_folder import LOCK_FILE, claim_file, claim_folder, second_server_error, translate_folder_errors

SECOND_SERVER_HINT = "give this one a `database` of its own in the api's args"  # ends the error that a second server gets


@contextmanager
def claim_storage(args: ApiArgs, *, url: str) -> Iterator[None]:
    """Lock the storage that `args` names. Raises ConfigError if another server has locked any of it.

    `url` is this server's address. It is written into the lock files, so that a second server can say who has the lock.
    """
    database = parse_url(args.database_url)
    with ExitStack() as held:
        # The data folder needs a lock only if the database or the artifact store is in it, which is the default for both.
        if args.database is None or args.artifacts is None:
            held.enter_context(claim_folder(args.folder, url=url))
        if database.get_backend_name() == "sqlite":
            held.enter_context(_claim_sqlite(Path(str(database.database)).resolve(), url=url))
        else:
            held.enter_context(_claim_postgresql(database))
        yield


@contextmanager
def _claim_sqlite(file: Path, *, url: str) -> Iterator[None]:
    """Lock an SQLite database through a lock file beside it."""
    with translate_folder_errors(file.parent):
        make_private_folder(file.parent)
    with claim_file(file.with_name(f"{file.name}-{LOCK_FILE}"), url=url, what=f"the job database {file}", way_out=SECOND_SERVER_HINT):
        yield


@contextmanager
def _claim_postgresql(database: URL) -> Iterator[None]:
    """Lock a PostgreSQL database with an advisory lock."""
    with ExitStack() as held:
        with suppress(DBAPIError):  # a connection error is handled later, when the database is opened
            if not _lock_postgresql(database, held):
                # `other` is the other server's URL, which an advisory lock does not record.
                raise second_server_error(f"the job database {show_url(database)}", other="", way_out=SECOND_SERVER_HINT)
        yield


def _release(connection: Connection) -> None:
    """Release the lock explicitly, so that a server that restarts at once can get it.

    Closing the connection would release the lock too, but only a moment later.
    """
    with suppress(DBAPIError):  # the connection is lost, and the lock with it
        connection.execute(select(func.pg_advisory_unlock_all()))
        connection.rollback()
    connection.invalidate()


def _lock_postgresql(database: URL, held: ExitStack) -> bool:
    """Take an advisory lock for as long as `held` lasts. Return False if another server has it."""
    engine = make_postgresql_engine(database, json.dumps)
    held.callback(engine.dispose)
    connection = engine.connect()
    held.callback(_release, connection)
    name = func.hashtextextended(func.concat("aiprod server ", func.current_schema()), 0)
    if engine.get_execution_options().get("notifies"):  # false behind a connection pooler
        with connection.begin():
            return bool(connection.scalar(select(func.pg_try_advisory_lock(name))))
    # A pooler would keep a session's lock after this server has ended. So take a transaction's lock, and keep the transaction open.
    is_locked = bool(connection.scalar(select(func.pg_try_advisory_xact_lock(name))))
    connection.execute(text("SET LOCAL idle_in_transaction_session_timeout = 0"))
    return is_locked
