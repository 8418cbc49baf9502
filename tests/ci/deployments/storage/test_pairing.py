"""A server starts only on a database and a store that belong together, and deletes only what its database has written."""

import json
import os
import shutil
from concurrent.futures import ThreadPoolExecutor

import pytest

from aiprod_components.errors import ConfigError, DatabaseUnavailableError, StoreUnavailableError
from deployments.config.settings import ApiArgs
from deployments.storage.artifacts import DATABASE_MARKER_KEY, ArtifactStore
from deployments.storage.stores import open_storage
from tests.support.bodies import image_url, picture
from tests.support.commands import refused
from tests.support.storage import BODY, Site


def test_a_lost_database_is_refused_until_the_store_is_adopted_and_no_video_is_erased(site):
    video = site.make_video()
    site.stop()
    site.lose_database()
    with pytest.raises(ConfigError, match=r"belongs to another job database.*aiprod storage adopt"):
        site.start()
    assert site.run("storage", "adopt").exit_code == 0
    site.start()
    site.pass_hours()
    assert site.has_file_of(video) and site.serves(site.make_video())


def test_a_database_that_is_restored_after_a_refusal_starts(site, tmp_path):
    video = site.make_video()
    backup = site.back_up(tmp_path / "backup")
    site.stop()
    site.lose_database()
    with pytest.raises(ConfigError):
        site.start()
    shutil.copy(backup, site.folder / "jobs.sqlite")
    site.start()
    assert site.serves(video)


def test_what_is_newer_than_a_restored_backup_stays_until_it_is_pruned(site, tmp_path):
    older = site.make_video()
    backup = site.back_up(tmp_path / "backup")
    newer = site.make_video(input_reference=image_url(picture()))
    site.api.client().post("/v1/files", files={"file": ("a.png", picture())}, data={"purpose": "vision"}).raise_for_status()
    site.restore(backup)
    site.start()
    site.pass_hours()
    site.make_video(user="anna")
    assert "aiprod storage prune" in site.run("tenants", "erase", "local", "--user", "anna", "--yes").stderr
    assert json.loads(site.run("storage", "prune", "--dry-run", "--json").stdout) == {
        "videos": 1,
        "files": 1,
        "results": 0,
        "video_ids": [newer],
    }
    assert site.has_file_of(newer)
    assert site.run("storage", "prune", "--yes").exit_code == 0
    assert not site.has_file_of(newer) and site.serves(older)


def test_nothing_is_pruned_for_a_database_that_the_store_does_not_belong_to(site):
    video = site.make_video()
    site.stop()
    site.lose_database()
    assert "--config" in refused(site.run("storage", "prune", "--yes"), code=2)
    assert site.has_file_of(video)


@pytest.mark.parametrize("has_marker", [True, False])
def test_a_store_that_was_moved_is_recognised(site, tmp_path, has_marker):
    video = site.make_video()
    moved = (site.folder / "artifacts").rename(tmp_path / "moved")
    if not has_marker:
        (moved / DATABASE_MARKER_KEY).unlink()
    site.settings["artifacts"] = f"file://{moved}"
    site.start()
    assert site.serves(video) and (moved / DATABASE_MARKER_KEY).exists()


def test_an_empty_store_in_the_place_of_the_videos_is_refused_until_it_is_adopted(site, tmp_path):
    site.make_video()
    site.settings["artifacts"] = f"file://{tmp_path}/not-mounted"
    with pytest.raises(ConfigError, match="none of the database's files"):
        site.start()
    site.run("storage", "adopt")
    site.start()
    assert site.serves(site.make_video())


def test_a_second_database_on_a_bucket_is_refused_and_starts_on_a_prefix_of_its_own(s3, postgres, tmp_path):
    first, second = (Site(tmp_path / name, database=postgres.create_schema(f"paired_{name}"), artifacts=f"{s3}/two") for name in "ab")
    first.start()
    with pytest.raises(ConfigError, match="prefix of its own"):
        second.start()
    second.settings["artifacts"] = f"{s3}/other"
    for site in (second, first):
        site.start()
        site.stop()


def test_servers_that_start_at_once_agree_on_one_identity(postgres, tmp_path):
    args = ApiArgs(families=[{"name": "miniature"}], data=str(tmp_path), database=postgres.create_schema("paired_at_once"))
    with ThreadPoolExecutor(4) as threads:
        databases = [storage.database for storage in threads.map(open_storage, [args] * 4)]
    assert {database.identity for database in databases} == {(tmp_path / "artifacts" / DATABASE_MARKER_KEY).read_text().splitlines()[0]}
    for database in databases:
        database.close()


def test_only_a_first_start_needs_the_store(site, tmp_path, monkeypatch):
    def get(store, key):
        raise StoreUnavailableError("away")

    monkeypatch.setattr(ArtifactStore, "get", get)
    assert site.start().client().post("/v1/videos", json=BODY).is_success
    with pytest.raises(StoreUnavailableError):
        Site(tmp_path / "new").start()


def test_the_users_files_stay_wherever_they_are_in_the_store(site):
    video, root = site.make_video(), site.folder / "artifacts"
    scope = "tenant-25bf8e1a2393f1108d37029b3df55932"  # that of `local`
    names = ["videos/wedding/master.mov", "videos/wedding/1/video#1", "files/take#1", "files/cv.pdf", "steps/dance/one.txt"]
    names += [f"videos/{video}/1/graded.mp4", f"videos/{video}/1/cut#2", f"steps/{scope}/notes.txt"]
    for name in names:
        (root / name).parent.mkdir(parents=True, exist_ok=True)
        (root / name).write_text("the only copy")
        os.utime(root / name, (0, 0))
    site.pass_hours()
    assert site.run("tenants", "erase", "local", "--yes").exit_code == 0
    site.pass_hours()
    assert site.run("storage", "prune", "--yes").exit_code == 0
    assert {str(file.relative_to(root)) for file in root.rglob("*") if file.is_file()} == {*names, DATABASE_MARKER_KEY}


def test_the_users_own_backups_beside_the_database_stay(site):
    video = site.make_video()
    backups = [site.back_up(site.folder / f"jobs.sqlite-backup-{time}") for time in ("2020-01-05-0300", "2999-01-05-0011")]
    contents = [backup.read_bytes() for backup in backups]
    site.api.client().delete(f"/v1/videos/{video}").raise_for_status()
    site.api.storage.database.backups.sweep()
    assert site.run("tenants", "erase", "local", "--yes").exit_code == 0
    assert [backup.read_bytes() for backup in backups] == contents


def test_uploads_whose_rows_were_never_written_are_removed(site, monkeypatch):
    def lose_connection(*arguments):
        raise DatabaseUnavailableError("away")

    storage, http = site.api.storage, site.api.client()
    kept = site.make_video(input_reference=image_url(picture()))
    before = storage.artifacts.keys_under("videos")
    for store in (storage.jobs, storage.files):
        monkeypatch.setattr(store, "create", lose_connection)
    http.post("/v1/videos", json=BODY | {"input_reference": image_url(picture())})
    http.post("/v1/files", files={"file": ("a.png", picture())}, data={"purpose": "vision"})
    assert len(storage.artifacts.folders("videos")) == 2 and storage.artifacts.keys_under("files")
    site.pass_hours()
    assert (storage.artifacts.folders("videos"), storage.artifacts.keys_under("files")) == ([kept], [])
    assert sorted(storage.artifacts.keys_under("videos")) == sorted(before)
