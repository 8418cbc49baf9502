"""The API with its data on a real, small disk, which another program fills."""

import io
import shutil

import pytest

from aiprod_components.errors import StorageFullError
from deployments.jobs.records import Claim
from deployments.results.erasure import Eraser
from deployments.storage.artifacts import ArtifactStore
from deployments.storage.data_folder import claim_folder
from testbed.servers.api import make_api
from tests.support.deployments.api.databases import add_empty_database
from tests.support.deployments.jobs.samples import AT_ONCE, LOST, at_once, create, multiply
from tests.support.disks import fill, small_disk

BODY = {"prompt": "a red ball"}
UPLOAD = {"files": {"file": ("photo.png", b"a photo")}, "data": {"purpose": "vision"}}


@pytest.fixture
def disk(tmp_path):
    with small_disk(tmp_path / "disk") as folder:
        yield folder


@pytest.fixture
def api(disk):
    add_empty_database(disk)
    api = make_api(disk)
    yield api
    api.storage.database.close()


def fill_to_the_last_byte(api, disk):
    """Leave no space in SQLite's log either."""
    with api.storage.database.engine.connect() as connection:
        connection.connection.execute("PRAGMA wal_checkpoint(TRUNCATE)")
    fill(disk)
    assert shutil.disk_usage(disk).free == 0


def test_new_work_is_refused_while_the_reserve_is_left_and_accepted_after_a_deletion(api, disk):
    client = api.client()
    video = client.post("/v1/videos", json=BODY).json()
    lines = client.post("/v1/files", files={"file": ("lines.jsonl", b"{}")}, data={"purpose": "batch"}).json()
    api.finish(api.claim(), {"video": ("video/mp4", bytes(3_000_000))})
    fill(disk, leaving=1_200_000)
    assert client.post("/v1/videos", json=BODY).json()["error"]["code"] == "storage_full"
    assert client.post("/v1/files", **UPLOAD).status_code == 507
    batch = {"input_file_id": lines["id"], "endpoint": "/v1/videos", "completion_window": "24h"}
    assert client.post("/v1/batches", json=batch).status_code == 507
    api.storage.artifacts.check_space()  # accepted jobs may still begin
    assert client.delete(f"/v1/videos/{video['id']}").is_success
    assert client.post("/v1/videos", json=BODY).is_success


def test_the_reserve_can_be_set_and_is_among_the_metrics(tmp_path):
    add_empty_database(tmp_path)
    client = make_api(tmp_path, reserve_bytes=10**18).client()
    assert client.post("/v1/videos", json=BODY).json()["error"]["code"] == "storage_full"
    assert 'aiprod_disk_reserve_bytes{store="database"} 1e+18' in client.get("/metrics").text


def test_queued_jobs_are_deleted_although_every_freed_byte_is_taken_again(api, disk):
    jobs = [create(api.storage.jobs, "local") for _ in range(20)]
    fill_to_the_last_byte(api, disk)
    with api.client() as client:
        for job in jobs:
            assert client.delete(f"/v1/videos/{job.id}").is_success
            fill(disk)
        assert client.get("/v1/videos").json()["data"] == []


def test_deletions_at_once_leave_spare_space_for_later_ones(api, disk):
    jobs = [create(api.storage.jobs) for _ in range(5 * AT_ONCE)]

    def cancel(job):
        fill(disk)  # in the midst of the deletion
        api.storage.jobs.cancel(job.tenant, job.id)

    def delete_some(number):
        for job in jobs[number::AT_ONCE]:
            api.storage.database.run_deletion(cancel, job)
            Eraser(api.storage).erase([job.id])

    fill(disk)
    assert at_once(delete_some) == [None] * AT_ONCE
    assert (disk / "jobs.sqlite-spare").stat().st_size > 0


def test_a_file_is_deleted(api, disk):
    client = api.client()
    file = client.post("/v1/files", **UPLOAD).json()
    fill_to_the_last_byte(api, disk)
    assert client.delete(f"/v1/files/{file['id']}").is_success
    assert api.storage.artifacts.keys_under("files") == []


def test_jobs_expire(api, disk):
    jobs = api.storage.jobs
    job = jobs.cancel("ada", create(jobs).id)
    jobs.expire([job.id])
    multiply(api.storage.database, job, 300)
    fill_to_the_last_byte(api, disk)
    Eraser(api.storage).sweep(max_bytes=0)
    assert jobs.expired(1) == []


def test_a_server_starts_and_deletes(api, disk):
    job = create(api.storage.jobs, "local")
    api.storage.database.close()
    fill(disk)
    with claim_folder(disk, url="http://127.0.0.1:8000"):
        restarted = make_api(disk)
    fill(disk)
    assert restarted.client().delete(f"/v1/videos/{job.id}").is_success
    restarted.storage.database.close()


def test_a_running_job_can_be_failed_at_the_second_try(api, disk):
    create(api.storage.jobs)
    claim = Claim.of(api.claim())
    fill(disk)
    with pytest.raises(StorageFullError):
        api.storage.jobs.fail(claim, LOST, [])
    assert api.storage.jobs.fail(claim, LOST, []).status == "failed"


@pytest.mark.parametrize("size", [2_000_000, 12_000_000], ids=["whole", "in parts"])
def test_a_write_that_does_not_fit_leaves_no_file(size, disk):
    store = ArtifactStore(f"file://{disk}/artifacts")
    fill(disk, leaving=size // 2)
    for content in (bytes(size), io.BytesIO(bytes(size))):
        with pytest.raises(StorageFullError):
            store.put("videos/a/1/video", content)
        assert [path for path in (disk / "artifacts").rglob("*") if path.is_file()] == []


@pytest.mark.parametrize(("reserve", "free"), [(0, 100_000), (8_000_000, 3_000_000)])
def test_the_check_before_a_retry_notices_a_full_store(reserve, free, disk):
    store = ArtifactStore(f"file://{disk}", reserve_bytes=reserve)
    store.check("videos/a/2")
    fill(disk, leaving=free)
    with pytest.raises(StorageFullError):
        store.check("videos/a/2")
