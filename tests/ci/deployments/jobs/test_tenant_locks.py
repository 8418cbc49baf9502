"""On PostgreSQL no tenant waits for another's commit."""

import asyncio
from concurrent.futures import ThreadPoolExecutor
from types import SimpleNamespace

import pytest
from sqlalchemy import func, select, text

from deployments.config.settings import DispatcherConfig, QueueArgs
from deployments.dispatcher.claim_loop import ClaimLoop
from deployments.dispatcher.known_stages import StageAvailability
from deployments.jobs.db.announcer import Announcer
from deployments.jobs.db.notifications import CHANGED_CHANNEL, Listener
from deployments.jobs.records import Claim
from deployments.jobs.tenants import Tenant, TenantStore
from deployments.scheduling.job_priority import JobClass, JobPriority
from tests.support.deployments.jobs.fixtures import empty
from tests.support.deployments.jobs.samples import FAMILIES, claim, create, multiply

LIMITS = QueueArgs()


@pytest.fixture
def database(server_database):
    empty(server_database)
    return server_database


def claim_until(store, database, is_enough, *, slots):
    """Run a claim loop whose jobs end at once, and return their standings."""
    standings = []

    def begin(job, priority):
        standings.append(priority)
        loop.free_slot(job)

    async def run():
        async with asyncio.timeout(20):
            while not is_enough(standings):
                await loop.fill_slots()

    storage = SimpleNamespace(jobs=store, database=database)
    loop = ClaimLoop("one", storage, LIMITS, stages=lambda: StageAvailability(families=FAMILIES), begin=begin, on_unfinished_batch=list)
    loop.config = DispatcherConfig(slots=slots)
    asyncio.run(run())
    return standings


def test_a_tenant_creates_and_claims_while_another_has_not_committed(store, database):
    TenantStore(database).put(Tenant("bob", weight=2.0))
    create(store)
    with ThreadPoolExecutor(1) as thread, database.write() as connection:
        connection.execute(text("SET LOCAL idle_in_transaction_session_timeout = 0"))
        claim(store)
        create(store, family="other")
        for _ in range(3):
            thread.submit(create, store, "bob", priority=1).result(20)
        standings = claim_until(store, database, lambda got: len(got) == 3, slots=2)
    assert standings == [JobPriority("bob", 2.0, JobClass.INTERACTIVE, LIMITS.seconds_per_priority)] * 3


def test_a_locked_job_at_the_front_does_not_keep_the_only_slot_from_others(store, database):
    first = create(store)
    multiply(database, create(store, "bob"), 1)
    with database.write() as connection:
        connection.execute(text("SET LOCAL idle_in_transaction_session_timeout = 0"))
        store.cancel("ada", first.id)
        standings = claim_until(store, database, lambda got: len(got) == 2, slots=1)
    assert [priority.tenant for priority in standings] == ["bob", "bob"]


def test_no_transaction_that_writes_notifies(store, database, monkeypatch):
    """Such a transaction holds a lock of the whole server until it has committed."""
    monkeypatch.setattr(Announcer, "announce", lambda self, payloads: None)

    async def run():
        heard = asyncio.Queue()
        Listener(database, CHANGED_CHANNEL, heard.put_nowait).start()
        await heard.get()
        create(store)
        store.finish(Claim.of(claim(store)), {}, [], None)
        with database.write() as connection:
            connection.execute(select(func.pg_notify(CHANGED_CHANNEL, "the end")))
        assert await heard.get() == "the end"

    asyncio.run(asyncio.wait_for(run(), 60))
