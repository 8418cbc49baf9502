"""A server whose database was removed or replaced accepts no job, and says why."""

import psycopg
import pytest
from sqlalchemy import text

from tests.support.storage import BODY, Site


def assert_refuses(site):
    http = site.api.client()
    created, ready = http.post("/v1/videos", json=BODY), http.get("/readyz")
    assert (created.status_code, ready.status_code) == (503, 503)
    assert "removed or replaced" in created.text and "removed or replaced" in ready.json()["error"]


def test_a_removed_file_is_noticed_and_not_created_anew(site):
    site.lose_database()
    assert_refuses(site)
    site.stop()  # so that the next request needs a new connection
    assert_refuses(site)
    assert not (site.folder / "jobs.sqlite").exists()


def test_a_removed_log_is_noticed_and_its_jobs_are_saved(site):
    video = site.make_video()
    (site.folder / "jobs.sqlite-wal").unlink()
    assert_refuses(site)
    site.start()
    assert site.serves(video)


def test_a_backup_that_is_moved_over_the_file_is_noticed_and_opens_as_it_was(site, tmp_path):
    older = site.make_video()
    backup = site.back_up(tmp_path / "backup")
    site.make_video()
    backup.replace(site.folder / "jobs.sqlite")
    assert_refuses(site)
    assert [video["id"] for video in site.start().client().get("/v1/videos").json()["data"]] == [older]


def test_a_dropped_database_of_postgresql_is_noticed(postgres, tmp_path):
    site = Site(tmp_path / "data", database=postgres.create_database("dropped"))
    site.start()
    with psycopg.connect(host=str(postgres.folder), user="postgres", autocommit=True) as connection:
        connection.execute("DROP DATABASE dropped WITH (FORCE)")
    assert_refuses(site)


@pytest.mark.parametrize("is_created_anew", [False, True])
def test_dropped_tables_of_postgresql_are_noticed(postgres, tmp_path, is_created_anew):
    schema = f"dropped_{int(is_created_anew)}"
    site = Site(tmp_path / "data", database=postgres.create_schema(schema))
    with site.start().storage.database.write() as connection:
        connection.execute(text(f"DROP SCHEMA {schema} CASCADE; CREATE SCHEMA {schema}"))
    if is_created_anew:
        assert site.run("tenants", "set", "acme", "--weight", "2").exit_code == 0
    assert_refuses(site)
    site.stop()
