"""Upgrade the stores of each release: only a server migrates, it keeps a copy, and no file is lost."""

import sqlite3
from contextlib import closing
from datetime import timedelta

import pytest
from sqlalchemy import inspect

from deployments.jobs.db import sqlite_backups
from deployments.jobs.migrations import list_revisions
from deployments.storage.artifacts import OWN_KEY, ArtifactStore
from tests.promises.test_data import KEPT, answers, clock_of_the_release, folder, release  # noqa: F401
from tests.support.commands import refused
from tests.support.deployments.jobs.revisions import at_revision
from tests.support.storage import Site, copy_rows, read_revision

with_the_last = pytest.mark.parametrize("release", [KEPT])


@pytest.fixture
def site(folder):  # noqa: F811
    site = Site(folder)
    yield site
    site.stop()


def list_files(root):
    return {str(file.relative_to(root)) for file in root.rglob("*") if file.is_file()}


def list_videos(keys):
    return {key for key in keys if not key.startswith("steps/")}


def read_ids(file):
    with closing(sqlite3.connect(file)) as database:
        return {job for (job,) in database.execute("SELECT id FROM jobs")}


def test_commands_leave_the_revision_and_a_start_keeps_a_copy_and_all_files(site):
    database, root = site.folder / "jobs.sqlite", site.folder / "artifacts"
    revision, jobs, files = read_revision(database), read_ids(database), list_files(root)
    assert [site.run(group, "list").exit_code for group in ("keys", "tenants", "webhooks")] == [0, 0, 0]
    assert "start this release's server" in refused(site.run("keys", "create", "local"), code=2)
    assert read_revision(database) == revision
    site.start()
    site.pass_hours()
    (backup,) = site.folder.glob("jobs.sqlite-premigration-*")
    assert (read_revision(database), read_revision(backup), read_ids(backup)) == (list_revisions()[0], revision, jobs)
    assert list_videos(files) <= list_files(root)
    assert all(map(OWN_KEY.fullmatch, files)), "a deletion would leave such a file"


def test_a_bucket_beside_postgresql_is_adopted_whole(site, release, postgres, s3):  # noqa: F811
    site.settings = {"database": postgres.create_schema(f"released_{release}"), "artifacts": f"{s3}/{release}"}
    old = at_revision(site.settings["database"], read_revision(site.folder / "jobs.sqlite"))
    copy_rows(site.folder / "jobs.sqlite", old.engine)
    with old.write() as connection:  # PostgreSQL has today's clock
        for table in {"jobs", "files"} & set(inspect(connection).get_table_names()):
            connection.exec_driver_sql(f"UPDATE {table} SET expires_at = expires_at + 1e10")
    old.close()
    bucket, root = ArtifactStore(site.settings["artifacts"]), site.folder / "artifacts"
    for key in (keys := list_videos(list_files(root))):
        bucket.put(key, (root / key).read_bytes())
    assert "start this release's server" in refused(site.run("keys", "create", "local"), code=2)
    site.start()
    site.pass_hours()
    assert keys <= {*bucket.keys_under("videos"), *bucket.keys_under("files")}


@with_the_last
def test_a_store_loses_nothing_beside_an_empty_database_and_takes_its_own_back(site, tmp_path):
    backup, files = site.back_up(tmp_path / "backup"), list_files(site.folder / "artifacts")
    site.lose_database()
    site.start()
    site.pass_hours()
    assert files <= list_files(site.folder / "artifacts")
    site.restore(backup)
    assert site.start().client().get("/v1/videos").json()["data"]


@with_the_last
def test_a_database_whose_revision_was_reset_for_a_rollback_is_upgraded_again(site):
    identity = site.start().storage.database.identity
    with site.api.storage.database.write() as connection:
        connection.exec_driver_sql("UPDATE alembic_version SET version_num = '0011'")
    assert site.start().storage.database.identity == identity


@with_the_last
def test_the_copy_loses_deleted_jobs_and_goes_after_a_week(site, monkeypatch):
    backups = site.start().storage.database.backups
    ((backup, day),) = backups.find().items()
    site.api.client().delete("/v1/videos/video_517ecc8781b44c794a5c8ea7973d7139").raise_for_status()
    assert b"a white ball on stripes" in backup.read_bytes()
    backups.sweep()
    assert b"a white ball on stripes" not in backup.read_bytes()
    monkeypatch.setattr(sqlite_backups, "_today", lambda: day + timedelta(days=8))
    backups.sweep()
    assert not backup.exists()


@with_the_last
def test_the_copy_of_a_lost_database_keeps_its_jobs(site):
    (backup,) = site.start().storage.database.backups.find()
    jobs = read_ids(backup)
    site.stop()
    (site.folder / "jobs.sqlite").unlink()
    site.run("storage", "adopt")
    site.start().storage.database.backups.sweep()
    assert read_ids(backup) == jobs


@with_the_last
def test_an_erasure_leaves_no_copy_and_no_file(site):
    site.start()
    assert site.run("tenants", "erase", "local", "--yes").exit_code == 0
    left = {key for key in list_files(site.folder / "artifacts") if not key.startswith("revoked-keys/")}
    assert not list(site.folder.glob("*backup*")) and left == {"aiprod-database"}


@with_the_last
def test_commands_that_only_read_create_no_database(site):
    site.lose_database()
    assert [site.run(group, "list").exit_code for group in ("keys", "tenants", "webhooks")] == [0, 0, 0]
    assert not list(site.folder.glob("jobs.sqlite*"))
