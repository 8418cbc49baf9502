"""Migrate the tables of the job database, with Alembic. If several processes start together, they take turns.

Each revision is a file in `versions`. A test checks that the revisions produce the tables of `tables.py`.
There are no downgrades: to roll back, restore a backup.

An older release of the server may keep running during a migration, and altering a table blocks its queries. So a
revision either alters tables that are in use, and is quick, or fills new tables, and may take minutes. It never does both.

On PostgreSQL, each revision has its own transaction. On SQLite, all revisions share one transaction. So the database
file is backed up only once, before the first revision changes it.
"""

import time
from collections.abc import Callable
from functools import cache
from pathlib import Path

from alembic import command
from alembic.config import Config
from alembic.runtime.migration import MigrationContext
from alembic.script import ScriptDirectory
from sqlalchemy import Connection, Engine, func, select, text
from sqlalchemy.exc import OperationalError

from aiprod_components.errors import ConfigError
from deployments.telemetry.logs import logger

log = logger(__name__)

LOCK = 0x61697072  # id of PostgreSQL's advisory lock: arbitrary, but no other program in the same database should use it
TABLE_LOCK_SECONDS = 2  # max wait of a revision for a table lock; short, since later queries queue behind it
PAUSE_SECONDS = 1.0  # pause between tries, in which those queries run
TRIES = 100  # max tries to get the table locks
IN_USE = ("55P03", "40P01")  # SQLSTATE codes: lock timeout; deadlock


def migrate(engine: Engine, *, database_name: str, before: Callable[[str], None] | None = None) -> None:
    """Create the tables, or migrate them to the newest revision. `database_name` appears in error messages.

    `before` is a callback that runs before each transaction that migrates. It gets the database's current revision.
    No other process can migrate while it runs.
    Raises ConfigError if a newer version of the server has changed the tables.
    """
    tries = 1
    while True:
        try:
            with engine.begin() as connection:
                if _run_next_migration(connection, database_name=database_name, before=before):
                    return
        except OperationalError as error:
            if getattr(error.orig, "sqlstate", None) not in IN_USE or tries == TRIES:
                raise
            log.info("the job database's tables are in use; trying to change them again in %g s", PAUSE_SECONDS)
            tries += 1
            time.sleep(PAUSE_SECONDS)


def create_tables(engine: Engine, *, database_name: str) -> None:
    """Create the tables of a new database, and leave any other as it is."""
    with engine.begin() as connection:
        _lock(connection)
        if read_revision(connection, database_name=database_name) is None:
            command.upgrade(_configure(connection), "head")


def read_revision(connection: Connection, *, database_name: str) -> str | None:
    """Return the database's revision, or None if it has no tables. Raises ConfigError if a newer server wrote the revision."""
    found = MigrationContext.configure(connection).get_current_revision()
    if found is not None and found not in list_revisions():
        raise ConfigError(
            f"the job database {database_name} belongs to a newer version (its revision is {found}, the newest known here is "
            f"{list_revisions()[0]}); install that version, or use another database"
        )
    return found


@cache
def list_revisions() -> tuple[str, ...]:
    """Return all revisions, the newest first."""
    return tuple(script.revision for script in ScriptDirectory.from_config(_configure(None)).walk_revisions())


def _run_next_migration(connection: Connection, *, database_name: str, before: Callable[[str], None] | None) -> bool:
    """Apply the revisions of one transaction, and return whether none is left."""
    _lock(connection)
    found = read_revision(connection, database_name=database_name)
    if found == list_revisions()[0]:
        return True
    if found is not None and before is not None:
        before(found)
    takes_all = found is None or connection.dialect.name == "sqlite"
    command.upgrade(_configure(connection), "head" if takes_all else "+1")
    return takes_all


def _lock(connection: Connection) -> None:
    if connection.dialect.name == "postgresql":  # SQLite's transaction holds the lock already
        # Another process may take its time with a large table, and so may this one.
        connection.execute(text("SET LOCAL lock_timeout = 0"))
        connection.execute(text("SET LOCAL statement_timeout = 0"))
        connection.execute(select(func.pg_advisory_xact_lock(LOCK)))
        connection.execute(text(f"SET LOCAL lock_timeout = '{TABLE_LOCK_SECONDS}s'"))


def _configure(connection: Connection | None) -> Config:
    config = Config()
    config.set_main_option("script_location", str(Path(__file__).parent).replace("%", "%%"))
    config.attributes["connection"] = connection
    return config
