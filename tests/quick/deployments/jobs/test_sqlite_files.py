"""Deleted texts leave SQLite's files."""

import sqlite3
from contextlib import closing

import pytest

from aiprod_components.errors import DatabaseUnavailableError
from deployments.jobs.db import sqlite_space
from tests.support.deployments.jobs.samples import create, delete
from tests.support.deployments.operating.erasing import SECRET, files_with


@pytest.mark.parametrize("database", ["sqlite"], indirect=True)
def test_a_deleted_prompt_leaves_sqlites_files_with_the_log(database, store, tmp_path):
    delete(store, "ada", create(store, shown={"prompt": SECRET * 2000}).id)
    assert files_with(tmp_path, SECRET) == ["jobs.db-wal"]
    database.space.empty_log()
    assert files_with(tmp_path, SECRET) == []


def test_a_rewrite_clears_what_was_deleted_without_overwriting_and_says_if_it_cannot(tmp_path, monkeypatch):
    monkeypatch.setattr(sqlite_space, "REWRITE_SECONDS", 0.01)
    space = sqlite_space.SqliteSpace(tmp_path / "jobs.db")
    with closing(sqlite3.connect(tmp_path / "jobs.db", isolation_level=None)) as other:
        other.executescript("PRAGMA journal_mode = WAL; PRAGMA secure_delete = OFF; CREATE TABLE jobs (prompt)")
        other.executemany("INSERT INTO jobs VALUES (?)", [(SECRET * 20,), ("a ball",)] * 10)
        other.executescript(f"DELETE FROM jobs WHERE prompt LIKE '{SECRET}%'; BEGIN; SELECT * FROM jobs")
        with pytest.raises(DatabaseUnavailableError, match="another program is reading"):
            space.rewrite()
        other.execute("COMMIT")
        space.rewrite()
        assert files_with(tmp_path, SECRET) == []
