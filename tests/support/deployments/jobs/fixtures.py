"""Provide fixtures for a database of each kind, empty for every test, and for the store on it."""

import shutil
from itertools import count

import pytest
from sqlalchemy import delete, text

from deployments.config.settings import QueueArgs
from deployments.jobs.db.database import open_database
from deployments.jobs.store import JobStore
from deployments.jobs.tables import database_identity, metadata

KINDS = ("sqlite", "postgresql")
_numbers = count()  # each folder that offers `server_database` makes its own


@pytest.fixture(scope="session")
def migrated(tmp_path_factory):
    """A new SQLite database, to be copied."""
    file = tmp_path_factory.mktemp("jobs") / "jobs.db"
    open_database(f"sqlite:///{file}").close()
    return file


@pytest.fixture(scope="session")
def server_database(postgres):
    database = open_database(postgres.create_database(f"jobs_{next(_numbers)}"))
    yield database
    database.close()


@pytest.fixture(params=KINDS)
def database(request, tmp_path):
    if request.param == "sqlite":
        shutil.copy(request.getfixturevalue("migrated"), tmp_path / "jobs.db")
        database = open_database(f"sqlite:///{tmp_path / 'jobs.db'}")
        yield database
        database.close()
    else:
        database = request.getfixturevalue("server_database")
        empty(database)
        yield database


@pytest.fixture
def store(database):
    return JobStore(database, QueueArgs(), retention_hours=168)


def empty(database):
    """As it is when it is new."""
    tables = [table for table in metadata.tables.values() if table is not database_identity]
    with database.write() as connection:
        if connection.dialect.name == "postgresql":  # deleted rows would stay in the indexes
            connection.execute(text(f"TRUNCATE {', '.join(table.name for table in tables)}"))
        for table in tables:
            connection.execute(delete(table))
