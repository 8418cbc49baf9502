"""what has run out is taken away: finished videos, their steps, and steps that nobody used lately"""

import asyncio
from dataclasses import replace

import pytest
from deployments.dispatcher.job_files import JobFiles
from sqlalchemy import update

from deployments.config.settings import ApiArgs
from deployments.dispatcher import maintenance as module
from deployments.dispatcher.maintenance import Maintenance
from deployments.dispatcher.telemetry import DispatcherTelemetry
from deployments.jobs.database import open_database
from deployments.jobs.records import Claim
from deployments.jobs.tables import ended_jobs
from deployments.storage.artifacts import file_key, step_key
from deployments.storage.stores import open_storage
from tests.support.api.databases import add_empty_database
from tests.support.deployments.stages_here import FAMILY, new_job


@pytest.fixture
def args(tmp_path):
    add_empty_database(tmp_path)
    return ApiArgs.model_validate({"families": [{"name": "miniature"}], "data": str(tmp_path), "cache": {"max_bytes": 100}})


@pytest.fixture
def storage(args):
    return open_storage(args)


@pytest.fixture
def files(args, storage):
    return JobFiles(args, {"miniature": FAMILY}, storage)


def finished(storage, files, *, number, retention, **fields):
    """A finished job with its files and kept steps; the steps' places by name."""
    storage.jobs.create(new_job(number, seed=number, **fields))
    job = storage.jobs.claim("tester", 60, ["miniature"])
    assert storage.jobs.pin(Claim.of(job), "f")
    run = files.planner.plan(job, "f")
    places = {name: step_key(run.scopes[name], identity) for name, identity in run.identities.items()}
    for name, place in places.items():
        storage.artifacts.put(place, b"x" * 50)
        storage.kept.record(run.scopes[name], run.identities[name], place, 50, {})
    storage.artifacts.put(file_key(run.prefix, "video"), b"mp4")
    output = {"prefix": run.prefix, "files": {"video": ["video/mp4", 3]}, "frames_digest": "0"}
    assert storage.jobs.finish(Claim.of(job), output, [], retention)
    return storage.jobs.get(job.id), places


def test_an_expired_video_is_removed_with_all_its_files(args, storage, files):
    old, old_steps = finished(storage, files, number=1, retention=-1)
    new, new_steps = finished(storage, files, number=2, retention=3600)
    asyncio.run(Maintenance(args, files, DispatcherTelemetry("one")).sweep())
    assert storage.jobs.get(old.id) is None and storage.jobs.get(new.id) is not None
    assert storage.artifacts.stat(f"videos/{old.id}/1/video") is None and storage.artifacts.stat(f"videos/{new.id}/1/video")
    shared = old_steps.keys() & {name for name, place in new_steps.items() if old_steps[name] == place}
    assert shared == {"prompt"}  # which the other video's owner makes again
    assert all(storage.artifacts.stat(place) is None for place in old_steps.values())


def test_results_beyond_the_caches_size_are_removed_least_recently_used_first(args, storage, files, monkeypatch):
    _, first = finished(storage, files, number=1, retention=3600)
    _, second = finished(storage, files, number=2, retention=3600)
    asyncio.run(Maintenance(args, files, DispatcherTelemetry("one")).sweep())
    assert all(storage.artifacts.stat(place) for place in (*first.values(), *second.values())), "used a moment ago"
    monkeypatch.setattr(module, "IN_USE_SECONDS", -1.0)
    asyncio.run(Maintenance(args, files, DispatcherTelemetry("one")).sweep())
    left = [place for place in {*first.values(), *second.values()} if storage.artifacts.stat(place)]
    assert len(left) == 2 and set(left) <= set(second.values())  # 100 bytes


def test_a_file_that_no_row_names_twice_in_a_row_is_removed(args, storage, files, monkeypatch):
    monkeypatch.setattr(module, "AT_ONCE", 2)
    _, named = finished(storage, files, number=1, retention=3600)
    lost, late = "steps/tenant-a/lost", "steps/shared/late"
    maintenance = Maintenance(args, files, DispatcherTelemetry("one"))
    storage.artifacts.put(lost, b"x")
    storage.artifacts.put(late, b"x")
    asyncio.run(maintenance.clear())
    assert storage.artifacts.stat(lost), "its report may be on its way"
    storage.kept.record("shared", "late", late, 1, {})
    asyncio.run(maintenance.clear())
    assert storage.artifacts.stat(lost) is None
    assert all(storage.artifacts.stat(place) for place in (late, *named.values())) and len(named) > 2


def test_an_empty_store_can_be_cleared(args, storage, files):
    asyncio.run(Maintenance(args, files, DispatcherTelemetry("one")).clear())
    assert storage.artifacts.keys_under("steps") == storage.artifacts.folders("videos") == []


def test_removing_a_video_removes_its_tenants_results(storage, files):
    job, places = finished(storage, files, number=1, retention=3600)
    files.remove(job)
    assert all(storage.artifacts.stat(place) is None for place in places.values())
    identities = files.planner.plan(job, "f").identities
    assert storage.kept.find(files.planner.plan(job, "f").scopes["video"], list(identities.values())) == {}


def test_removing_a_long_video_of_a_release_without_decoded_chunks_removes_its_results(args, storage, files):
    older = JobFiles(args, {"miniature": replace(FAMILY, chaining=replace(FAMILY.chaining, decoded_bytes=0))}, storage)
    job, places = finished(storage, older, number=1, retention=3600, num_frames=81)
    files.remove(job)
    assert [name for name, place in places.items() if storage.artifacts.stat(place)] == []


def test_removing_a_video_leaves_shared_results(tmp_path):
    shared = {"families": [{"name": "miniature"}], "data": str(tmp_path), "cache": {"share_prompts": True}}
    add_empty_database(tmp_path)
    args = ApiArgs.model_validate(shared)
    storage = open_storage(args)
    files = JobFiles(args, {"miniature": FAMILY}, storage)
    job, places = finished(storage, files, number=1, retention=3600)
    files.remove(job)
    assert all(storage.artifacts.stat(place) for place in places.values()) and storage.artifacts.stat(f"videos/{job.id}/1/video") is None


def test_records_older_than_kept_days_are_removed(args, storage, files):
    for number, days in enumerate((0, 399, 400)):
        job, _ = finished(storage, files, number=number, retention=3600)
        with open_database(args.database_url).write() as connection:
            connection.execute(update(ended_jobs).where(ended_jobs.c.id == job.id).values(day=ended_jobs.c.day - days))
    asyncio.run(Maintenance(args, files, DispatcherTelemetry("one")).sweep())
    assert sum(day.completed for day in storage.ended.analyse(1000).days) == 2
