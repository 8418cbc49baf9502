"""Other users of the machine can read nothing that is stored, and no log has it."""

import shutil
import stat
import traceback

import pytest
from sqlalchemy import text
from sqlalchemy.exc import DBAPIError

from deployments.jobs.db.database import open_database
from tests.promises.surface import RELEASED
from tests.support.bodies import image_url, picture
from tests.support.commands import refused
from tests.support.storage import BODY, Site, find_readable

SECRET = "secret launch"


def mode_of(path):
    return stat.S_IMODE(path.stat().st_mode)


def released_folder(target):
    shutil.copytree(RELEASED / "58d22da" / "data", target)
    for path in (target, *target.rglob("*")):
        path.chmod(0o755 if path.is_dir() else 0o644)
    return target


def test_the_folder_that_a_command_creates_is_private(tmp_path):
    site = Site(tmp_path / "data")
    assert site.run("keys", "create", "acme").exit_code == 0
    assert mode_of(site.folder) == 0o700


def test_the_folder_of_an_earlier_release_is_closed(tmp_path):
    site = Site(released_folder(tmp_path / "data"))
    site.start()
    site.stop()
    assert mode_of(site.folder) == 0o700


def test_in_a_data_folder_with_the_users_files_only_ours_are_closed(tmp_path):
    site = Site(released_folder(tmp_path / "data"))
    (site.folder / "metrics.key").write_text("for Prometheus")
    site.start()
    site.make_video()
    assert find_readable(site.folder) == {"metrics.key"}
    site.stop()


def test_in_a_shared_store_old_and_new_files_are_closed_and_the_users_are_not(tmp_path):
    data = released_folder(tmp_path / "data")
    shared = (data / "artifacts").rename(tmp_path / "shared")
    for name in ("videos/wedding.mov", "files/cv.pdf"):
        (shared / name).write_text("for everybody")
    site = Site(data, artifacts=f"file://{shared}")
    site.start()
    site.api.client().post("/v1/files", files={"file": ("a.png", picture())}, data={"purpose": "vision"}).raise_for_status()
    video = site.make_video(input_reference=image_url(picture()))
    site.api.storage.artifacts.copy("videos/video_1b1188927561364bfb3dc4487423f56b/1/video", f"videos/{video}/2/video")
    assert find_readable(shared) == {"videos/wedding.mov", "files/cv.pdf"}
    site.stop()


def test_a_group_that_shares_a_volume_keeps_its_access(tmp_path):
    (volume := tmp_path / "volume").mkdir()
    volume.chmod(0o2775)
    site = Site(volume)
    site.start()
    site.make_video()
    site.stop()
    assert (mode_of(volume), mode_of(volume / "artifacts") & 0o777, find_readable(volume)) == (0o2775, 0o750, set())


@pytest.mark.parametrize(
    ("kind", "statement"),
    [
        ("sqlite", "INSERT INTO jobs (id) VALUES (:prompt)"),
        ("sqlite", "SELECT CAST(CAST(:prompt AS BLOB) || x'ff' AS TEXT) AS record"),
        ("postgresql", "INSERT INTO jobs (id) VALUES (:prompt)"),  # DETAIL has the row
        ("postgresql", "SELECT CAST(CAST(:prompt AS text) AS json)"),  # CONTEXT has the text
        ("postgresql", "SELECT CAST(CAST(:prompt AS text) AS integer)"),  # the message has it
    ],
)
def test_a_database_error_and_its_causes_have_no_prompt(kind, statement, postgres, tmp_path):
    database = open_database(f"sqlite:///{tmp_path}/jobs.db" if kind == "sqlite" else postgres.create_schema(tmp_path.name))
    with pytest.raises(DBAPIError) as raised, database.write() as connection:
        connection.execute(text(statement), {"prompt": SECRET}).all()
    database.close()
    assert "secret" not in "".join(traceback.format_exception(raised.value))


def test_an_erased_tenants_name_is_given_only_to_the_same_customer(site):
    site.api.client(site.api.key("acme")).post("/v1/videos", json=BODY).raise_for_status()
    assert site.run("tenants", "erase", "acme", "--yes").exit_code == 0
    assert "--returning" in refused(site.run("keys", "create", "acme"), code=2)
    assert site.run("keys", "create", "acme", "--returning").exit_code == 0
