"""A dispatcher removes old records, and fails the queued jobs that nobody can take."""

import asyncio
import threading
import time
from dataclasses import replace
from types import SimpleNamespace

import pytest
from sqlalchemy import update

from deployments.config.settings import DispatcherConfig
from deployments.dispatcher import stranded
from deployments.dispatcher.clock_watch import ClockWatch
from deployments.dispatcher.known_stages import KnownStages, StageAvailability
from deployments.dispatcher.maintenance import Maintenance
from deployments.dispatcher.telemetry import DispatcherTelemetry
from deployments.head.cluster import RAY
from deployments.jobs.records import Claim
from deployments.jobs.tables import ended_jobs
from testbed.servers.serve_stand_in import ServeStandIn
from tests.support.deployments.jobs.samples import pass_time
from tests.support.deployments.stages_here import new_job
from tests.support.receipts import receipt

YEAR = 365 * 86_400
NO_REFINER = StageAvailability(families=("miniature",), missing=frozenset({"miniature.refiner"}))


def test_a_sweep_removes_expired_videos_and_records_older_than_kept_days(jobs, database):
    for days in (0, 399, 400):
        job = jobs.make(retention=-1).job
        with database.write() as connection:
            connection.execute(update(ended_jobs).where(ended_jobs.c.id == job.id).values(day=ended_jobs.c.day - days))
    asyncio.run(Maintenance(jobs.args, jobs.storage, DispatcherTelemetry("one"), cluster=RAY, stages=KnownStages({}, RAY)).sweep())
    assert jobs.files == [] and sum(day.completed for day in jobs.storage.ended.analyse(1000).days) == 2


def test_a_sweep_deletes_nothing_while_the_clock_has_jumped_ahead(jobs, monkeypatch):
    readings = iter([0, YEAR, 0])
    monkeypatch.setattr(jobs.storage.leftovers, "read_clock", lambda: time.time() + next(readings))
    maintenance = Maintenance(jobs.args, jobs.storage, DispatcherTelemetry("one"), cluster=RAY, stages=KnownStages({}, RAY))
    asyncio.run(maintenance.sweep())
    jobs.make(retention=-1)  # as a video seems to that clock
    asyncio.run(maintenance.sweep())
    assert jobs.files
    asyncio.run(maintenance.sweep())
    assert jobs.files == []


@pytest.mark.parametrize(
    ("steps", "is_ahead"),
    [([0, 60, 120], [False, False, False]), ([0, YEAR, YEAR, YEAR], [False, True, True, False]), ([0, -YEAR, 0], [False, False, False])],
    ids=["small steps", "a jump that stays", "one reading far behind"],
)
def test_a_jump_of_the_clock_is_believed_after_an_hour(database, steps, is_ahead):
    moments = [1500.0 * number for number in range(len(steps))]
    watch = ClockWatch(database, map(sum, zip(moments, steps, strict=True)).__next__, read_monotonic=iter(moments).__next__)
    assert [watch.is_ahead() for _ in steps] == is_ahead


@pytest.mark.parametrize(
    ("readings", "is_ahead"),
    [([0, 60], [False, False]), ([0, YEAR, 60], [False, True, False]), ([0, YEAR, YEAR + 60, YEAR + 3600], [False, True, True, False])],
    ids=["a quick restart", "a jump that is corrected", "a jump that stays"],
)
def test_a_dispatcher_that_starts_compares_the_clock_with_the_last_ones_reading(database, readings, is_ahead):
    assert [ClockWatch(database, iter([reading]).__next__).is_ahead() for reading in readings] == is_ahead


def test_the_cache_keeps_its_limit_while_the_clock_is_doubted(jobs):
    ClockWatch(jobs.storage.database, lambda: time.time() - YEAR).is_ahead()
    results = jobs.make()
    args = jobs.args.model_copy(update={"cache": jobs.args.cache.model_copy(update={"max_bytes": 0})})
    assert jobs.stored(results)
    asyncio.run(Maintenance(args, jobs.storage, DispatcherTelemetry("one"), cluster=RAY, stages=KnownStages({}, RAY)).sweep())
    assert not jobs.stored(results)


@pytest.mark.parametrize("step", [YEAR, -YEAR])
def test_after_a_step_of_the_clock_a_lease_lasts_one_more_period(jobs, database, monkeypatch, step):
    job = jobs.begin().job
    readings = iter([0, step])
    monkeypatch.setattr(jobs.storage.leftovers, "read_clock", lambda: time.time() + next(readings))
    maintenance = Maintenance(jobs.args, jobs.storage, DispatcherTelemetry("one"), cluster=RAY, stages=KnownStages({}, RAY))
    lease = maintenance.config.lease_seconds

    sleep, own_thread = asyncio.sleep, threading.current_thread()

    async def renew(*arguments):
        """Stand in for the wait, in which the job's dispatcher renews its lease. Servers of other tests go on sleeping."""
        if threading.current_thread() is not own_thread:
            return await sleep(*arguments)
        return jobs.storage.jobs.heartbeat([Claim.of(job)], lease)

    monkeypatch.setattr(asyncio, "sleep", renew)
    asyncio.run(maintenance.reap())
    pass_time(database, job.id, step, "lease_until")
    asyncio.run(maintenance.reap())
    assert jobs.storage.jobs.is_held(Claim.of(job))
    pass_time(database, job.id, 2 * lease, "lease_until")
    assert [reaped.id for reaped in jobs.storage.jobs.reap(3)] == [job.id]


@pytest.fixture
def fail_after(jobs, database, monkeypatch):
    """Two jobs have waited for a week, the second for a batch. Return the codes of those that fail at each of some hours."""
    for number, deadline in enumerate((None, 2e10)):
        job, _ = jobs.storage.jobs.create(replace(new_job(100 + number, with_work=True), deadline=deadline))
        pass_time(database, job.id, 7 * 86_400, "created_at")

    def fail_after(hours, stages, configured=("miniature",)):
        watch = stranded.StrandedJobs(jobs.storage, configured=configured)
        monkeypatch.setattr(stranded, "time", SimpleNamespace(monotonic=(hour * 3600 for hour in hours).__next__))
        return [[job.error["code"] for job in watch.fail_overdue(stages, DispatcherConfig())] for _ in hours]

    return fail_after


def test_the_jobs_of_a_model_that_is_not_configured_fail_an_hour_after_the_start(fail_after):
    assert fail_after([0, 0.9, 1], StageAvailability(), configured=["other"]) == [[], [], ["model_not_found"] * 2]


@pytest.mark.parametrize("stages", [StageAvailability(), NO_REFINER], ids=["model", "stage"])
def test_only_a_batch_waits_longer_than_a_day_for_a(fail_after, stages):
    assert fail_after([0, 23, 24, 100], stages) == [[], [], ["unavailable"], []]


def test_jobs_that_need_nothing_missing_go_on_waiting(fail_after):
    assert fail_after([0, 100], replace(NO_REFINER, missing=frozenset({"miniature.reward"}))) == [[], []]


def test_the_jobs_of_a_model_that_another_cluster_serves_go_on_waiting(fail_after, jobs):
    theirs = jobs.claim()
    assert fail_after([0, 2], StageAvailability(), configured=["other"]) == [[], []]
    jobs.finish(theirs)
    assert fail_after([0, 2], StageAvailability(), configured=["other"]) == [[], []]


def test_a_drained_cluster_neither_fails_queued_jobs_nor_scales_for_them(jobs, database, monkeypatch):
    monkeypatch.setattr("deployments.dispatcher.maintenance.MAX_PUBLISHING_PAUSE_SECONDS", 0)
    removed, _ = jobs.storage.jobs.create(replace(new_job(100), family="removed"))
    pass_time(database, removed.id, 86_400, "created_at")
    jobs.create(with_work=True)
    jobs.storage.jobs.finish(Claim.of(jobs.claim().job), {}, [receipt("draft")], None)
    cluster = ServeStandIn()
    stages = KnownStages({}, cluster)
    maintenance = Maintenance(jobs.args, jobs.storage, DispatcherTelemetry("one"), cluster=cluster, stages=stages)
    maintenance.config = DispatcherConfig(unserved_hours=1e-12)
    for is_draining, status, published in ((True, "queued", []), (False, "failed", ["miniature"])):
        maintenance.is_draining = is_draining
        for act in (maintenance.fail_stranded, maintenance.fail_stranded, maintenance.publish):
            asyncio.run(act())
        assert (jobs.storage.jobs.get(removed.id).status, list(cluster.work)) == (status, published)
