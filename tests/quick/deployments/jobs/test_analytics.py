"""Analytics of jobs whose times are known exactly."""

from dataclasses import replace
from datetime import timedelta

import pytest
from sqlalchemy import func, select, text, update

from deployments.config.settings import QueueArgs
from deployments.jobs.analytics import Day, EndedJobs, Failure, FamilyTimes, Noticed, Spread, StageTimes, Usage, record_ended
from deployments.jobs.db.database import open_database
from deployments.jobs.gauges import GaugeReader
from deployments.jobs.live import LiveJobs
from deployments.jobs.records import Claim
from deployments.jobs.store import JobStore
from deployments.jobs.tables import ended_findings, ended_jobs, ended_steps, jobs
from tests.support.deployments.jobs.fixtures import KINDS
from tests.support.deployments.jobs.samples import LOST, claim, create, delete, expire_lease
from tests.support.receipts import receipt

NONE = Spread(0, None, None)


@pytest.fixture
def ended(database):
    return EndedJobs(database, gpu_hour_price=1800.0)


def line(stage, seconds, **fields):
    return receipt(stage, stage, run_seconds=seconds, **fields)


def make(store, *lines, tenant="ada", **changes):
    """A job that is completed at once."""
    job = create(store, tenant, **changes)
    assert store.finish(Claim.of(claim(store)), {}, list(lines), None)
    return job


def rows(database, table):
    with database.read() as connection:
        return connection.execute(select(func.count()).select_from(table)).scalar_one()


def age(database, id, *, days):
    with database.write() as connection:
        connection.execute(update(ended_jobs).where(ended_jobs.c.id == id).values(day=ended_jobs.c.day - days))
        connection.execute(update(ended_steps).where(ended_steps.c.job == id).values(day=ended_steps.c.day - days))


def job_of(job, number):
    """One that waited so many quarters of a second, and took so many seconds, and its denoiser half of them."""
    now = job.created_at // 1
    times = {"created_at": now - number, "started_at": now - number * 3 / 4, "completed_at": now}
    stages = [line("denoiser", number / 2), *([line("upsampler", 7.0)] if number == 3 else ())]
    return replace(job, id=f"video_{number}", status="completed", receipts=stages, **times)


def counted(found):
    """Completed, failed, cancelled."""
    return sum(day.completed for day in found.days), sum(day.failed for day in found.days), sum(day.cancelled for day in found.days)


def test_percentiles_are_nearest_ranks_by_stage(database, store, ended):
    job = create(store)
    with database.write() as connection:
        record_ended(connection, [job_of(job, number) for number in range(1, 41)])
    (family,) = ended.analyse(1).families
    assert family == FamilyTimes(
        "miniature",
        waited=Spread(40, 5.0, 9.5),
        completed=Spread(40, 20.0, 38.0),
        stages=(
            StageTimes("denoiser", Spread(40, 10.0, 19.0), 0, Spread(40, 0, 0)),
            StageTimes("upsampler", Spread(1, 7.0, 7.0), 0, Spread(1, 0, 0)),
        ),
        waited_at_stages=Spread(40, 0, 0),
    )


@pytest.mark.parametrize(("beside", "together"), [(4.0, 116.0), (100.0, 143.875)])
def test_waits_at_stages_are_counted_without_batches_and_within_the_job(database, store, ended, beside, together):
    job = create(store)
    now = job.created_at // 1
    steps = [line("denoiser", 28.0, queued_seconds=112.0), line("vae_encoder", 0.0, queued_seconds=beside)]
    job = replace(job, status="completed", receipts=steps, created_at=now - 144, started_at=now - 143.875, completed_at=now)
    with database.write() as connection:
        record_ended(connection, [job, replace(job, id="video_of_a_batch", deadline=now)])
    (family,) = ended.analyse(1).families
    assert family.waited == Spread(1, 0.125, 0.125)
    assert family.stages[0].waited == Spread(1, 112.0, 112.0)
    assert family.waited_at_stages == Spread(1, together, together)


def test_the_live_graph_counts_recent_ends_and_finds_the_latest_jobs(database, store):
    make(store)
    with database.write() as connection:
        connection.execute(update(ended_jobs).values(ended_at=ended_jobs.c.ended_at - 1000))
    failed, running, _ = (create(store) for _ in range(3))
    store.fail(Claim.of(claim(store)), LOST, [])
    store.report(Claim.of(claim(store)))
    counts = {"queued": 1, "in_progress": 1, "completed": 0, "failed": 1}
    assert GaugeReader(database).read_queue_snapshot().jobs == {"miniature": counts}
    assert [job.id for job in LiveJobs(database).latest("ada", 1)] == [running.id, failed.id]


def test_of_two_the_first_is_the_median_and_of_equals_any(store, ended):
    for seconds in (9.0, 1.0):
        make(store, line("denoiser", seconds), line("refiner", 4.0))
    (family,) = ended.analyse(1).families
    assert [stage.ran for stage in family.stages] == [Spread(2, 1.0, 9.0), Spread(2, 4.0, 4.0)]


def test_gpu_seconds_and_cost_are_summed_by_tenant_and_family(store, ended):
    make(store, line("denoiser", 30.0, gpus=4), line("vae_decoder", 2.5), cost=3.0)
    make(store, line("denoiser", 10.0, gpus=1), cost=1.5)
    create(store, "bob", family="ltx2", cost=8.0)
    store.finish(Claim.of(claim(store, families=("ltx2",))), {}, [line("denoiser", 100.0, gpus=2)], None)
    make(store, tenant="bob")
    assert ended.analyse(1).usage == (
        Usage("ada", "miniature", 2, replica_seconds=42.5, gpu_seconds=130.0, cost=4.5, money=65.0),
        Usage("bob", "ltx2", 1, replica_seconds=100.0, gpu_seconds=200.0, cost=8.0, money=100.0),
        Usage("bob", "miniature", 1, replica_seconds=0.0, gpu_seconds=0.0, cost=1.0, money=0.0),
    )


def test_without_a_price_money_is_null(database, store):
    make(store, line("denoiser", 1.0, gpus=1))
    found = EndedJobs(database).analyse(1)
    assert found.gpu_hour_price is None and [usage.money for usage in found.usage] == [None]


def test_a_tenant_sees_its_own_alone(store, ended):
    make(store, line("denoiser", 1.0))
    make(store, line("denoiser", 64.0), tenant="bob")
    create(store, "bob")
    store.fail(Claim.of(claim(store)), LOST, [])
    own = ended.analyse(1, "ada")
    assert (own.tenant, counted(own), own.failures) == ("ada", (1, 0, 0), ())
    assert [usage.tenant for usage in own.usage] == ["ada"]
    assert own.families[0].stages[0].ran == Spread(1, 1.0, 1.0)
    assert ended.analyse(1, "eve").usage == ()
    assert counted(ended.analyse(1)) == (2, 1, 0)


def test_cached_steps_count_no_seconds(store, ended):
    make(store, line("text_encoder", 0.0, cache_hit=True), line("denoiser", 2.0))
    make(store, line("text_encoder", 0.0, cache_hit=True), line("denoiser", 0.0, cache_hit=True))
    (family,) = ended.analyse(1).families
    assert family.stages == (StageTimes("denoiser", Spread(1, 2.0, 2.0), 1, Spread(1, 0, 0)), StageTimes("text_encoder", NONE, 2, NONE))


def test_findings_are_counted_by_kind_and_family(database, store, ended):
    for kinds in (["cut", "silence"], ["cut"], []):
        create(store)
        output = {"findings": [{"kind": kind, "at_seconds": 0.0, "text": ""} for kind in kinds]}
        assert store.finish(Claim.of(claim(store)), output, [], None)
    assert ended.analyse(1).findings == (Noticed("miniature", "cut", 2), Noticed("miniature", "silence", 1))
    assert ended.analyse(1, "eve").findings == ()
    assert (ended.purge(0), rows(database, ended_findings)) == (3, 0)


def test_every_way_to_end_is_counted_once(database, store, ended):
    make(store)
    create(store)
    assert store.fail(Claim.of(claim(store)), {"code": "not_finite", "message": ""}, [])
    lost = create(store)
    claim(store)
    expire_lease(database, lost.id)
    assert [job.status for job in store.reap(max_attempts=1)] == ["failed"]
    create(store)
    assert store.retry(Claim.of(claim(store)), LOST, max_attempts=1, delay=0.0)
    at_work = create(store)
    claim(store)
    assert store.cancel("ada", at_work.id) and store.cancel("ada", at_work.id)
    deleted = create(store)
    claim(store)
    assert delete(store, "ada", deleted.id) and delete(store, "ada", at_work.id)
    found = ended.analyse(1)
    assert counted(found) == (1, 3, 2) and rows(database, ended_jobs) == 6
    assert found.failures == (Failure("miniature", "worker_lost", 2), Failure("miniature", "not_finite", 1))


def test_what_still_waits_or_is_tried_again_is_not_counted(database, store, ended):
    create(store)
    assert store.retry(Claim.of(claim(store)), LOST, max_attempts=3, delay=0.0)
    expire_lease(database, claim(store).id)
    store.reap(max_attempts=3)
    found = ended.analyse(1)
    assert (counted(found), found.families, found.usage, found.failures) == ((0, 0, 0), (), (), ())


def test_a_write_that_comes_too_late_counts_nothing(database, store, ended):
    job = create(store)
    held = Claim.of(claim(store))
    store.cancel("ada", job.id)
    assert not store.finish(held, {}, [line("denoiser", 9.0)], None) and not store.fail(held, LOST, [line("denoiser", 9.0)])
    assert counted(ended.analyse(1)) == (0, 0, 1) and rows(database, ended_steps) == 0


def test_jobs_that_were_never_claimed_have_no_wait_and_no_cost(store, ended):
    store.cancel("ada", create(store, cost=5.0).id)
    delete(store, "ada", create(store, cost=5.0).id)
    found = ended.analyse(1)
    assert counted(found) == (0, 0, 2) and found.families == ()
    assert found.usage == (Usage("ada", "miniature", 2, 0.0, 0.0, 0.0, 0.0),)


def test_a_cancelled_job_costs_what_was_done_of_it(store, ended):
    job = create(store, cost=8.0)
    store.report(Claim.of(claim(store)), {"percent": 25}, [line("text_encoder", 0.5)])
    store.cancel("ada", job.id)
    (usage,) = ended.analyse(1).usage
    assert (usage.jobs, usage.cost, usage.replica_seconds) == (1, 2.0, 0.5)


def test_what_two_attempts_took_is_added(database, store, ended):
    job = create(store)
    first = line("denoiser", 3.0, gpus=1)
    store.report(Claim.of(claim(store)), receipts=[first])
    expire_lease(database, job.id)
    store.reap(max_attempts=5)
    assert store.finish(Claim.of(claim(store, "two")), {}, [first, line("denoiser", 5.0, gpus=2, attempt=2)], None)
    (usage,) = ended.analyse(1).usage
    assert (usage.jobs, usage.replica_seconds, usage.gpu_seconds, usage.cost) == (1, 8.0, 13.0, 1.0)


def test_a_video_that_is_deleted_or_out_of_time_counts_as_before(store, ended):
    kept, old = make(store, line("denoiser", 3.0)), create(store)
    store.finish(Claim.of(claim(store)), {}, [line("denoiser", 5.0)], -1.0)
    before = ended.analyse(1)
    assert delete(store, "ada", kept.id) and store.purge([old.id]) == 1
    assert ended.analyse(1) == before and counted(before) == (2, 0, 0)


def test_every_day_is_listed_also_without_jobs(database, store, ended):
    for days in (0, 2, 3):
        age(database, make(store, line("denoiser", 2.0**days)).id, days=days)
    found = ended.analyse(3)
    today = found.until
    assert found.since == today - timedelta(days=2)
    assert found.days == tuple(Day(today - timedelta(days=ago), 1 if ago in (0, 2) else 0, 0, 0) for ago in (2, 1, 0))
    assert found.families[0].stages[0].ran == Spread(2, 1.0, 4.0) and found.usage[0].jobs == 2


def test_old_records_are_deleted(database, store, ended):
    for days in (399, 400):
        age(database, make(store, line("denoiser", 1.0)).id, days=days)
    assert ended.purge(400) == 1 and ended.purge(400) == 0
    assert rows(database, ended_jobs) == rows(database, ended_steps) == 1 and counted(ended.analyse(400)) == (1, 0, 0)


@pytest.mark.parametrize("kind", KINDS)
def test_jobs_that_ended_before_are_counted_when_the_database_is_brought_up_to_date(kind, tmp_path, request):
    postgres = request.getfixturevalue("postgres") if kind == "postgresql" else None
    url = f"sqlite:///{tmp_path / 'old.db'}" if postgres is None else postgres.create_schema(f"old_{tmp_path.name[-8:]}")
    database = open_database(url)
    store = JobStore(database, QueueArgs())
    make(store, {name: value for name, value in line("denoiser", 4.0).items() if name != "gpus"}, cost=2.0)
    create(store)
    store.fail(Claim.of(claim(store)), LOST, [])
    store.cancel("bob", create(store, "bob").id)
    live = create(store)
    before = EndedJobs(database).analyse(1)
    with database.write() as connection:
        for table in ("ended_jobs", "ended_steps", "ended_findings", "files", "batches", "batch_lines"):
            connection.execute(text(f"DROP TABLE {table}"))
        for index in jobs.indexes:
            if index.name.startswith("ix_jobs_unindexed") or {"key_id", "end_user"} & set(index.columns.keys()):
                index.drop(connection)
        for later in ("TABLE job_inputs", "TABLE clock_readings"):
            connection.execute(text(f"DROP {later}"))
        connection.execute(text("CREATE INDEX ix_jobs_completed_at ON jobs (completed_at)"))
        triggers = "TRIGGER note_deleted_jobs" if postgres is None else "FUNCTION note_deleted CASCADE"
        for later in (triggers, "INDEX ix_jobs_queued_of_batches", "TABLE result_owners", "TABLE accounts", "TABLE deleted_rows"):
            connection.execute(text(f"DROP {later}"))
        for later in ("TABLE pause", "TABLE operator_acts", "INDEX ix_jobs_failed", "INDEX ix_jobs_created_at_id"):
            connection.execute(text(f"DROP {later}"))
        for column in ("key_id", "end_user", "retried_at", "requeued_at", "inputs_indexed"):
            connection.execute(text(f"ALTER TABLE jobs DROP COLUMN {column}"))
        connection.execute(text("ALTER TABLE tenants DROP COLUMN last_created_at"))
        for table, column in (("tenants", "live_bound"), ("tenants", "clock_step"), ("jobs", "watched"), ("jobs", "deadline")):
            connection.execute(text(f"ALTER TABLE {table} DROP COLUMN {column}"))
        connection.execute(text("CREATE TABLE fairness (virtual_time FLOAT)"))
        connection.execute(text("UPDATE alembic_version SET version_num = '0003'"))
    database.close()
    database = open_database(url)
    assert EndedJobs(database).analyse(1) == before and counted(before) == (1, 1, 1)
    assert JobStore(database, QueueArgs()).get(live.id) == live
    database.close()
