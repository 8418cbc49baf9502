"""Deleting and sweeping remove all that is due, and nothing that a job needs."""

import math

import pytest
from sqlalchemy import delete, func, select

from aiprod_components.errors import StoreRefusedError
from deployments.config.settings import CacheArgs
from deployments.jobs import tables
from deployments.jobs.records import Claim
from deployments.messages.orders import ForJob, Report
from deployments.results import erasure, index
from deployments.results.index import CachedResult, Key
from deployments.results.reports import index_or_discard_results
from deployments.storage.artifacts import state_key, upload_key
from tests.support.deployments.jobs.samples import AT_ONCE, LOST, at_once, pass_time
from tests.support.deployments.results import BYTES

STEPS = {"prompt", "draft", "doubled", "refined"}


def assert_empty(jobs):
    with jobs.storage.database.read() as connection:
        rows = [
            connection.scalar(select(func.count()).select_from(each)) for each in (tables.jobs, tables.kept_steps, tables.result_owners)
        ]
    assert (jobs.files, rows) == ([], [0, 0, 0])


def test_a_deleted_job_leaves_nothing_of_any_attempt(jobs):
    first = jobs.compute(jobs.begin("old"))
    jobs.storage.artifacts.put(state_key(*first.keys["draft"]), b"latents")
    jobs.delete(jobs.finish(jobs.compute(jobs.again(first, "new"))))
    assert_empty(jobs)


def test_a_result_goes_with_its_last_owner(jobs):
    first = jobs.make(seed=1)
    second = jobs.begin(seed=2)
    jobs.delete(first)
    assert jobs.stored(first) == second.found.keys() == {"prompt"}
    jobs.delete(jobs.finish(second))
    assert_empty(jobs)


@pytest.mark.parametrize("are_shared", [False, True])
def test_tenants_find_each_others_results_only_where_prompts_are_shared(jobs, are_shared):
    jobs.args = jobs.args.model_copy(update={"cache": CacheArgs(share_prompts=are_shared)})
    first = jobs.make(tenant="ada")
    second = jobs.begin(tenant="eve")
    jobs.delete(first)
    assert jobs.stored(second) == second.found.keys() - {"video"} == (STEPS if are_shared else set())


def test_owners_that_are_deleted_at_once_leave_nothing(jobs):
    made = [jobs.make() for _ in range(AT_ONCE)]
    assert at_once(lambda number: jobs.delete(made[number])) == [None] * AT_ONCE
    assert_empty(jobs)


def test_what_a_job_finds_while_its_other_owner_is_deleted_stays(jobs):
    made = [jobs.make(seed=seed) for seed in range(AT_ONCE // 2)]
    later = [jobs.begin(seed=seed) for seed in range(AT_ONCE // 2)]
    jobs.index.disown([each.job.id for each in later])
    found = at_once(lambda number: jobs.delete(made[number // 2]) if number % 2 else later[number // 2].find(is_repeated=False))
    assert all(jobs.stored(each) >= steps.keys() - {"video"} for each, steps in zip(later, found[::2], strict=True))


@pytest.mark.parametrize("folder", ["videos/", "steps/"])
def test_a_sweep_completes_a_deletion_that_was_interrupted(jobs, monkeypatch, folder):
    made = jobs.make()
    with monkeypatch.context() as patch:
        refuse_to_delete(patch, jobs, folder)
        with pytest.raises(StoreRefusedError):
            jobs.delete(made)
    jobs.eraser.sweep(max_bytes=10**9)
    assert_empty(jobs)


def test_sweeps_take_different_jobs_and_those_of_a_dead_one_are_not_forgotten(jobs):
    made = [jobs.make(seed=seed).job.id for seed in range(AT_ONCE)]
    for job in made:
        pass_time(jobs.storage.database, job, 7200, "expires_at")
    taken = at_once(lambda number: jobs.storage.jobs.take_expired(1, ()))
    assert sorted(job for some in taken for job in some) == made
    jobs.eraser.sweep(max_bytes=10**9)
    assert_empty(jobs)


def refuse_to_delete(patch, jobs, prefix):
    delete_files = jobs.storage.artifacts.delete

    def refusing(*keys):
        if any(key.startswith(prefix) for key in keys):
            raise StoreRefusedError("403")
        delete_files(*keys)

    patch.setattr(jobs.storage.artifacts, "delete", refusing)


def test_one_sweep_removes_all_that_is_due_beside_a_job_that_cannot_be_removed(jobs, monkeypatch):
    monkeypatch.setattr(erasure, "ROWS_AT_ONCE", 2)
    stuck, *_ = (jobs.make(retention=-1, seed=seed) for seed in range(6))
    fresh = jobs.make(seed=9)
    refuse_to_delete(monkeypatch, jobs, f"videos/{stuck.job.id}")
    jobs.eraser.sweep(max_bytes=0)
    assert sorted(jobs.files) == [f"videos/{each.job.id}/1/video" for each in (stuck, fresh)]


def test_the_longest_unused_results_make_room_first(jobs):
    first, second = jobs.make(seed=1), jobs.make(seed=2)
    jobs.finish(jobs.begin(seed=1))
    jobs.eraser.sweep(max_bytes=len(STEPS) * BYTES)
    assert (jobs.stored(first), jobs.stored(second)) == (STEPS, {"prompt"})


def test_a_full_cache_takes_nothing_from_a_live_job_or_a_draft(jobs):
    draft = jobs.make(draft=True, prompt="a star")
    live = jobs.compute(jobs.begin())
    before = jobs.files
    jobs.eraser.sweep(max_bytes=0)
    for _ in range(2):
        jobs.eraser.delete_orphans()
    assert sorted(jobs.files) == sorted(before)
    jobs.finish(live)
    jobs.eraser.sweep(max_bytes=0)
    assert (jobs.stored(draft), jobs.stored(live), jobs.storage.gauges.read().kept_bytes) == ({"prompt", "draft"}, set(), 0)


@pytest.mark.parametrize("end", ["failed", "cancelled", "lost"])
def test_no_upload_outlives_the_retention(jobs, end):
    job, store = jobs.begin().job, jobs.storage.jobs
    jobs.storage.artifacts.put(upload_key(job.id, "digest"), b"photo")
    ends = {
        "failed": lambda: store.fail(Claim.of(job), LOST, []),
        "cancelled": lambda: store.cancel(job.tenant, job.id),
        "lost": lambda: store.retry(Claim.of(job), LOST, 1, 0),
    }
    assert ends[end]().completed_at
    pass_time(jobs.storage.database, job.id, jobs.args.retention_hours * 3600, "expires_at")
    jobs.eraser.sweep(max_bytes=0)
    assert_empty(jobs)


def test_a_result_that_is_written_after_its_job_was_deleted_is_removed(jobs):
    results = jobs.finish(jobs.begin())
    jobs.delete(results)
    scope, identity = results.keys["draft"]
    whose = ForJob(Claim.of(results.job), "", "old", identity, scope)
    jobs.storage.artifacts.put(whose.location, b"late")
    index_or_discard_results([Report(whose, "draft", "denoiser", kept_bytes=4)], jobs.storage)
    assert_empty(jobs)


def test_what_an_ended_job_has_not_reported_is_removed_at_the_second_clearing(jobs):
    ended = state_key(*jobs.finish(jobs.begin(seed=1)).keys["draft"])
    running = state_key(*jobs.begin(seed=2).keys["draft"])
    for key in (ended, running):
        jobs.storage.artifacts.put(key, b"x")
    jobs.eraser.delete_orphans()
    assert ended in jobs.files
    jobs.eraser.delete_orphans()
    assert ended not in jobs.files and running in jobs.files


def test_what_a_killed_stage_has_written_for_a_deleted_job_is_removed_and_so_are_the_notes(jobs):
    results = jobs.finish(jobs.begin())
    jobs.delete(results)
    for key in (*results.keys["draft"].files, f"videos/{results.job.id}/1/video"):
        jobs.storage.artifacts.put(key, b"late")
    for _ in range(2):
        jobs.eraser.delete_orphans()
    assert_empty(jobs)
    assert jobs.storage.leftovers.read_due(math.inf, 1) == []


def test_an_evicted_result_whose_deletion_has_failed_is_removed_later(jobs, monkeypatch):
    made = jobs.make()
    with monkeypatch.context() as patch:
        refuse_to_delete(patch, jobs, "steps/")
        with pytest.raises(StoreRefusedError):
            jobs.eraser.sweep(max_bytes=0)
    for _ in range(2):
        jobs.eraser.delete_orphans()
    assert jobs.stored(made) == set()


def test_a_dispatcher_that_has_just_started_removes_what_was_noted_long_ago(jobs, monkeypatch):
    results = jobs.make()
    jobs.delete(results)
    jobs.storage.artifacts.put(f"videos/{results.job.id}/1/video", b"late")
    monkeypatch.setattr(erasure, "LEFTOVER_SECONDS", 0.0)
    jobs.eraser.delete_orphans()
    assert_empty(jobs)


def test_what_an_older_release_has_left_is_removed_once_it_is_unused(jobs, monkeypatch):
    jobs.make()
    with jobs.storage.database.write() as connection:  # as that release deletes a job
        connection.execute(delete(tables.jobs))
    jobs.storage.artifacts.put("steps/shared/its", b"x")
    jobs.index.record({Key("shared", "its"): CachedResult("steps/shared/its", 1, {})})
    jobs.eraser.sweep(max_bytes=0)
    jobs.eraser.delete_orphans()
    assert jobs.files == ["steps/shared/its"]
    monkeypatch.setattr(index, "IN_USE_SECONDS", -1.0)
    jobs.eraser.delete_orphans()
    assert_empty(jobs)
