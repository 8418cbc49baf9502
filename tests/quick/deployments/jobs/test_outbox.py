"""Webhook events: one for each ended job, retried until delivered or given up."""

from itertools import pairwise

import pytest
from sqlalchemy import event, select, update

from deployments.jobs.outbox import Outbox, wait_after
from deployments.jobs.records import Claim
from deployments.jobs.tables import outbox
from tests.support.deployments.jobs.samples import LEASE, LOST, claim, create, delete, expire_lease

HOOK = "https://ada.example/hook"
REFUSED = "503 Service Unavailable"


@pytest.fixture
def deliveries(database):
    return Outbox(database)


def events(database):
    with database.read() as connection:
        return list(connection.scalars(select(outbox.c.payload)))


def due_now(database):
    with database.write() as connection:
        connection.execute(update(outbox).where(outbox.c.due_at.is_not(None)).values(due_at=0.0))


def ended(store):
    job = create(store, webhook_url=HOOK)
    store.cancel("ada", job.id)
    return job.id


ENDS = {
    "completed": (lambda store, _: store.finish(Claim.of(claim(store)), {}, [], None), "completed"),
    "failed": (lambda store, _: store.fail(Claim.of(claim(store)), LOST, []), "failed"),
    "lost": (lambda store, _: store.retry(Claim.of(claim(store)), LOST, max_attempts=1, delay=0.0), "failed"),
    "silent": (lambda store, database: (expire_lease(database, claim(store).id), store.reap(max_attempts=1)), "failed"),
    "cancelled": (lambda store, _: store.cancel("ada", store.queue_order()[0].id), "cancelled"),
    "cancelled at work": (lambda store, _: store.cancel("ada", claim(store).id), "cancelled"),
    "deleted": (lambda store, _: delete(store, "ada", store.queue_order()[0].id), "cancelled"),
}


@pytest.mark.parametrize(("end", "status"), ENDS.values(), ids=ENDS)
def test_every_ended_job_has_one_event(store, database, deliveries, end, status):
    job = create(store, webhook_url=HOOK)
    end(store, database)
    (delivery,) = deliveries.claim_deliveries(9, LEASE)
    assert (delivery.tenant, delivery.url, delivery.tries) == ("ada", HOOK, 1)
    payload = delivery.payload
    assert (payload["type"], payload["object"], payload["id"]) == (f"video.{status}", "event", delivery.id)
    assert delivery.id.startswith("evt_") and isinstance(payload["created_at"], int)
    error = payload["data"].pop("error")
    assert payload["data"] == {"id": job.id, "status": status}
    assert (error["code"] if error else None) == ("worker_lost" if status == "failed" else None)


def test_a_job_that_goes_on_or_has_no_hook_has_no_event(store, database):
    create(store)
    store.finish(Claim.of(claim(store)), {}, [], None)
    delete(store, "ada", ended(store))
    with database.write() as connection:
        connection.execute(outbox.delete())
    create(store, webhook_url=HOOK)
    store.retry(Claim.of(claim(store)), LOST, max_attempts=3, delay=0.0)
    store.release(Claim.of(claim(store)))
    expire_lease(database, claim(store).id)
    store.reap(max_attempts=3)
    assert events(database) == []


def test_a_job_that_has_ended_gets_no_second_event(store, database):
    create(store, webhook_url=HOOK)
    held = Claim.of(claim(store))
    store.cancel("ada", held.id)
    store.cancel("ada", held.id)
    store.finish(held, {}, [], None)
    delete(store, "ada", held.id)
    assert [payload["type"] for payload in events(database)] == ["video.cancelled"]


def test_an_event_that_cannot_be_written_undoes_the_change(store, database):
    create(store, webhook_url=HOOK)
    held = Claim.of(claim(store))

    def refuse(connection, cursor, statement, *rest):
        if "INTO outbox" in statement:
            raise OSError("the disk is full")

    event.listen(database.engine, "before_cursor_execute", refuse)
    try:
        with pytest.raises(OSError, match="the disk is full"):
            store.finish(held, {}, [], None)
    finally:
        event.remove(database.engine, "before_cursor_execute", refuse)
    assert store.heartbeat([held], LEASE) == {held}
    assert events(database) == []
    assert store.finish(held, {}, [], None) and len(events(database)) == 1


def test_an_event_that_arrived_is_forgotten(store, database, deliveries):
    ended(store)
    (delivery,) = deliveries.claim_deliveries(9, LEASE)
    deliveries.delivered(delivery.id)
    assert events(database) == []


def test_a_claimed_event_is_nobody_elses_until_its_lease_ends(store, database, deliveries):
    ids = [ended(store) for _ in range(3)]
    first, second = deliveries.claim_deliveries(2, LEASE), deliveries.claim_deliveries(2, LEASE)
    assert [delivery.payload["data"]["id"] for delivery in first + second] == ids
    assert deliveries.claim_deliveries(2, LEASE) == []
    due_now(database)
    assert [delivery.tries for delivery in deliveries.claim_deliveries(9, LEASE)] == [2, 2, 2]


def test_an_event_that_never_arrives_is_given_up_and_kept(store, database, deliveries):
    ended(store)
    seen = []
    while claimed := deliveries.claim_deliveries(9, LEASE):
        seen += claimed
        deliveries.undelivered(claimed[0].id, f"{REFUSED}, try {len(seen)}", give_up_after=8)
        assert deliveries.claim_deliveries(9, LEASE) == []
        due_now(database)
    assert len(seen) == 8 and seen[-1].error == f"{REFUSED}, try 7"
    (lost,) = deliveries.given_up()
    assert (lost.id, lost.tries, lost.error) == (seen[0].id, 8, f"{REFUSED}, try 8")
    assert deliveries.purge(kept_seconds=3600) == 0 and deliveries.purge(kept_seconds=-1) == 1 and deliveries.given_up() == []


def test_the_failure_of_an_event_that_is_gone_changes_nothing(store, deliveries):
    ended(store)
    (delivery,) = deliveries.claim_deliveries(9, LEASE)
    deliveries.delivered(delivery.id)
    deliveries.undelivered(delivery.id, REFUSED, give_up_after=8)
    assert deliveries.given_up() == []


def test_waits_grow_from_seconds_to_an_hour_and_are_not_all_alike():
    waits = [[wait_after(tries) for _ in range(50)] for tries in range(1, 9)]
    assert all(3600 * 1.2 >= max(wait) > min(wait) >= 5 * 0.8 for wait in waits)
    assert all(max(one) < min(other) for one, other in pairwise(waits[:6]))
    assert min(waits[-1]) >= 3600 * 0.8


def test_jobs_that_end_together_are_announced_each_to_its_own_tenant(store, deliveries):
    hooks = {tenant: f"https://{tenant}.example/hook" for tenant in ("ada", "eve")}
    senders = {"key_id": "key_1", "end_user": "customer"}
    expected = {create(store, tenant, webhook_url=url, **senders).id: (tenant, url) for tenant, url in hooks.items()}
    store.cancel_all(list(expected))
    due = deliveries.claim_deliveries(9, LEASE)
    assert {each.payload["data"]["id"]: (each.tenant, each.url) for each in due} == expected
