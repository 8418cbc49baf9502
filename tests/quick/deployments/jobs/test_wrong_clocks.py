"""A step of the clock holds no job. The tests move the stored times, since the database's clock cannot be set."""

import time

import pytest
from sqlalchemy import insert, update

from aiprod_components.errors import QuotaError
from deployments.jobs.files import FileStore, NewFile
from deployments.jobs.outbox import Outbox
from deployments.jobs.records import Claim
from deployments.jobs.tables import clock_readings, outbox, spending, tenants
from deployments.jobs.tenants import Tenant, TenantStore
from tests.support.deployments.jobs.samples import FAMILIES, LEASE, LOST, claim, create, pass_time

HOUR, YEAR = 3600, 365 * 86_400


def step_back(database, seconds):
    with database.write() as connection:
        connection.execute(update(tenants).values(last_created_at=tenants.c.last_created_at + seconds))
        connection.execute(update(spending).values(hour=spending.c.hour + seconds // HOUR))


@pytest.mark.parametrize("seconds", [HOUR, YEAR])
@pytest.mark.parametrize("uploads_first", [False, True])
def test_after_a_step_back_jobs_run_at_once_and_in_their_order(store, database, seconds, uploads_first):
    first = create(store)
    pass_time(database, first.id, -seconds, "created_at", "not_before", "rank")
    step_back(database, seconds)
    if uploads_first:
        FileStore(database, max_bytes=1).check_room("ada")
    second = create(store)
    assert [claim(store).id, claim(store).id] == [first.id, second.id]


def test_a_job_that_ran_during_a_step_back_keeps_its_place(store, database):
    create(store)
    running = claim(store)
    pass_time(database, running.id, -YEAR, "created_at", "not_before", "rank")
    step_back(database, YEAR)
    create(store)
    store.release(Claim.of(running))
    assert claim(store).id == running.id


@pytest.mark.parametrize("fails", [False, True])
def test_what_ends_while_the_clock_is_behind_outlasts_its_correction(store, database, fails):
    true_time = time.time() + YEAR
    with database.write() as connection:
        connection.execute(insert(clock_readings).values(id=1, believed_at=true_time))
    create(store)
    held = Claim.of(claim(store))
    ended = store.fail(held, LOST, []) if fails else store.finish(held, {}, [], HOUR)
    assert ended.expires_at >= true_time + HOUR


def test_a_file_stored_while_the_clock_is_behind_outlasts_its_correction(database):
    true_time = time.time() + YEAR
    with database.write() as connection:
        connection.execute(insert(clock_readings).values(id=1, believed_at=true_time))
    stored = FileStore(database, max_bytes=1).create(NewFile("file-1", "ada", "lines.jsonl", "batch", bytes=1, lines=1), HOUR)
    assert stored.expires_at == pytest.approx(true_time + HOUR, abs=1)


def test_one_reading_a_year_ahead_does_not_date_later_jobs(store, database):
    create(store)
    step_back(database, YEAR)
    assert create(store).created_at == pytest.approx(time.time(), abs=HOUR)


@pytest.mark.parametrize("seconds", [60, YEAR])
def test_a_step_back_does_not_lengthen_the_wait_for_a_retry(store, database, seconds):
    create(store)
    lost = claim(store)
    store.retry(Claim.of(lost), LOST, max_attempts=3, delay=30.0)
    assert store.claim("one", LEASE, FAMILIES) is None
    pass_time(database, lost.id, -seconds, "not_before", "requeued_at")
    assert claim(store).id == lost.id


def test_a_webhook_that_was_dated_a_year_ahead_is_sent(store, database):
    store.cancel("ada", create(store, webhook_url="https://ada.example").id)
    with database.write() as connection:
        connection.execute(update(outbox).values(due_at=outbox.c.due_at + YEAR))
    Outbox(database).redate()
    assert len(Outbox(database).claim_deliveries(1, LEASE)) == 1


def test_what_was_spent_a_year_ahead_does_not_use_the_quota_up_until_then(store, database):
    TenantStore(database).put(Tenant("ada", max_cost_per_day=1.5 * create(store).cost))
    step_back(database, HOUR)
    with pytest.raises(QuotaError):
        create(store)
    step_back(database, YEAR)
    assert create(store).status == "queued"
