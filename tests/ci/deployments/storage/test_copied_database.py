"""A copy of a database deletes none of its original's files, and the original keeps its store wherever it is reached."""

import shutil
from contextlib import suppress

import psycopg
import pytest

from aiprod_components.errors import ConfigError, StoreRefusedError, StoreUnavailableError
from deployments.storage.artifacts import DATABASE_MARKER_KEY, ArtifactStore
from testbed.servers.postgres import find_programs, running_postgres
from tests.support.commands import refused
from tests.support.storage import Site


def execute(postgres, *statements, database="postgres"):
    with psycopg.connect(host=str(postgres.folder), user="postgres", dbname=database, autocommit=True) as connection:
        for statement in statements:
            connection.execute(statement)


def copy_database(site, folder):
    """Return a site with a copy of the database, and the original's store."""
    folder.mkdir()
    site.back_up(folder / "jobs.sqlite")
    return Site(folder, artifacts=site.api.storage.artifacts.url)


def assert_deletes_nothing(site, video):
    assert site.api.client().delete(f"/v1/videos/{video}").is_server_error
    with suppress(StoreRefusedError):
        site.pass_hours()
    assert site.has_file_of(video)


def test_a_copy_on_the_originals_store_neither_starts_nor_erases(site, tmp_path):
    video = site.make_video()
    copy = copy_database(site, tmp_path / "staging")
    with pytest.raises(ConfigError, match=r"is a copy.*aiprod storage adopt"):
        copy.start()
    for command in (("storage", "prune"), ("tenants", "erase", "local")):
        assert "is a copy" in refused(copy.run(*command, "--yes"), code=2)
    site.start()
    assert site.serves(video)


def test_a_copy_that_started_while_the_store_was_away_deletes_nothing(site, tmp_path, monkeypatch):
    def get(store, key):
        raise StoreUnavailableError("away")

    video = site.make_video()
    copy = copy_database(site, tmp_path / "staging")
    with monkeypatch.context() as patch:
        patch.setattr(ArtifactStore, "get", get)
        copy.start()
    assert_deletes_nothing(copy, video)
    copy.stop()


def test_the_running_original_stops_deleting_when_a_copy_adopts_the_store(site, tmp_path):
    video = site.make_video()
    restored = copy_database(site, tmp_path / "restored")
    assert restored.run("storage", "adopt").exit_code == 0
    assert_deletes_nothing(site, video)
    with pytest.raises(ConfigError):
        site.start()
    assert restored.start().client().delete(f"/v1/videos/{video}").is_success and not restored.has_file_of(video)
    restored.stop()


@pytest.mark.parametrize("carry", [shutil.copytree, shutil.move])
def test_a_whole_data_folder_needs_no_step(site, tmp_path, carry):
    video = site.make_video()
    site.stop()
    other = Site(carry(site.folder, tmp_path / "other"))
    assert other.start().client().delete(f"/v1/videos/{video}").is_success and not other.has_file_of(video)
    other.stop()


def test_a_data_folder_with_its_store_elsewhere_can_be_moved_but_not_copied(tmp_path):
    site = Site(tmp_path / "data", artifacts=f"file://{tmp_path}/store")
    site.start()
    site.stop()
    with pytest.raises(ConfigError, match="is a copy"):
        Site(shutil.copytree(site.folder, tmp_path / "copy"), **site.settings).start()
    site.folder = site.folder.rename(tmp_path / "moved")
    site.start()
    site.stop()


def test_a_marker_without_a_location_gets_that_of_the_next_start(site, tmp_path):
    site.api.storage.artifacts.put(DATABASE_MARKER_KEY, site.api.storage.database.identity.encode())
    site.start()
    with pytest.raises(ConfigError, match="is a copy"):
        copy_database(site, tmp_path / "staging").start()


def test_postgresql_is_told_from_its_copy_by_any_user(postgres, tmp_path):
    def start(database, user):
        site = Site(tmp_path / "data", database=postgres.url(database).replace("postgres@", f"{user}@"))
        site.start()
        site.stop()

    execute(postgres, "CREATE ROLE unprivileged LOGIN", "CREATE DATABASE production OWNER unprivileged")
    start("production", "unprivileged")
    start("production", "postgres")
    execute(postgres, "CREATE DATABASE staging TEMPLATE production OWNER unprivileged")
    with pytest.raises(ConfigError, match="is a copy"):
        start("staging", "unprivileged")


def test_a_database_of_the_same_name_on_another_server_is_a_copy(postgres, tmp_path):
    site = Site(tmp_path / "data", database=postgres.create_database("namesake"))
    identity = site.start().storage.database.identity
    site.stop()
    with running_postgres(find_programs()) as other:
        copy = Site(site.folder, database=other.create_database("namesake"))
        copy.run("tenants", "set", "acme", "--weight", "2")  # creates the tables
        execute(other, f"INSERT INTO database_identity VALUES (1, '{identity}')", database="namesake")
        with pytest.raises(ConfigError, match="is a copy"):
            copy.start()


def test_a_server_starts_where_postgresql_hides_its_identifier(postgres, tmp_path):
    execute(postgres, "CREATE ROLE restricted LOGIN", "CREATE DATABASE hardened OWNER restricted")
    execute(postgres, "REVOKE EXECUTE ON FUNCTION pg_control_system() FROM PUBLIC", database="hardened")
    site = Site(tmp_path / "data", database=postgres.url("hardened").replace("postgres@", "restricted@"))
    site.start()
    site.stop()
    assert Site(site.folder, database=postgres.url("hardened")).run("storage", "adopt").exit_code == 0  # as a user who sees it
    site.start()
    site.stop()
