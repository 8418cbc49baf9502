"""A step of the clock holds no job. The tests move the stored times, since the database's clock cannot be set."""

import time

import pytest
from sqlalchemy import update

from aiprod_components.errors import QuotaError
from deployments.jobs.records import Claim
from deployments.jobs.tables import spending, tenants
from deployments.jobs.tenants import Tenant, TenantStore
from tests.support.deployments.jobs.samples import LOST, claim, create, pass_time

HOUR, YEAR = 3600, 365 * 86_400


def step_back(database, seconds):
    with database.write() as connection:
        connection.execute(update(tenants).values(last_created_at=tenants.c.last_created_at + seconds))
        connection.execute(update(spending).values(hour=spending.c.hour + seconds // HOUR))


def test_after_a_step_back_jobs_run_at_once_and_in_their_order(store, database):
    first = create(store)
    pass_time(database, first.id, -HOUR, "created_at", "not_before", "rank")
    step_back(database, HOUR)
    second = create(store)
    assert [claim(store).id, claim(store).id] == [first.id, second.id]


def test_one_reading_a_year_ahead_does_not_date_later_jobs(store, database):
    create(store)
    step_back(database, YEAR)
    assert create(store).created_at == pytest.approx(time.time(), abs=HOUR)


def test_a_retry_that_a_wrong_clock_has_put_off_for_a_year_runs(store, database):
    create(store)
    lost = claim(store)
    store.retry(Claim.of(lost), LOST, max_attempts=3, delay=30.0)
    pass_time(database, lost.id, -YEAR, "not_before")
    assert claim(store).id == lost.id


def test_what_was_spent_a_year_ahead_does_not_use_the_quota_up_until_then(store, database):
    TenantStore(database).put(Tenant("ada", max_cost_per_day=1.5 * create(store).cost))
    step_back(database, HOUR)
    with pytest.raises(QuotaError):
        create(store)
    step_back(database, YEAR)
    assert create(store).status == "queued"
