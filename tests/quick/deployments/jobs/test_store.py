"""JobStore: creating, claiming, ending, deleting, listing and expiring jobs."""

import dataclasses
import time

import pytest

from aiprod_components.errors import ConflictError, NotFoundError
from deployments.jobs.records import CANCELLED, COMPLETED, FAILED, IN_PROGRESS, MAX_RETENTION_SECONDS, QUEUED, Changes, Claim
from tests.support.deployments.jobs.samples import LEASE, LOST, claim, create, delete, expire_lease, new_job, pass_time
from tests.support.receipts import receipt

RECEIPT = receipt("prompt", "text_encoder")
OUTPUT = {"location": "videos/1/1/video.mp4"}


def test_a_new_job_is_stored_as_it_was_asked_for(store):
    asked = new_job(webhook_url="https://ada.example/hook", idempotency_key="k", body_hash="h", remixed_from="video_0", priority=-3)
    job, _ = store.create(asked)
    told = dataclasses.asdict(asked)
    del told["work"]  # which only those read who tell what live jobs want
    del told["awaited"]  # which has a table of its own
    assert {name: getattr(job, name) for name in told} == told
    assert (job.status, job.attempt, job.owner, job.progress, job.receipts, job.error, job.output) == (QUEUED, 0, None, {}, [], None, None)
    assert abs(job.created_at - time.time()) < 5
    assert store.get(job.id) == store.get_owned("ada", job.id) == job


def test_numbers_are_floats_on_every_database(store):
    job = create(store, cost=3.0)
    assert type(job.cost) is float and type(job.created_at) is float


def test_another_tenants_job_is_not_found(store):
    job = create(store)
    assert store.get_owned("eve", job.id) is None
    assert store.cancel("eve", job.id) is None
    assert store.get(job.id) == job


def test_an_id_with_unstorable_characters_is_not_found(store):
    for name in ("video_\0", "\ud800"):
        assert store.get(name) is store.get_owned(name, name) is store.cancel("ada", name) is None
    job = create(store, idempotency_key="a\0\ud800", body_hash="h")
    assert store.create(new_job(idempotency_key="a\0\ud800", body_hash="h")) == (job, True)


def test_a_job_goes_from_the_queue_to_its_video(store):
    waiting = create(store)
    working = claim(store)
    assert (working.id, working.status, working.attempt, working.owner) == (waiting.id, IN_PROGRESS, 1, "one")
    assert working.lease_until is not None and working.started_at is not None
    assert working.lease_until - working.started_at == pytest.approx(LEASE, abs=1)
    held = Claim.of(working)
    assert store.pin(held, "weights-1")
    assert store.report(held, progress={"percent": 40}, receipts=[RECEIPT])
    assert store.finish(held, OUTPUT, [RECEIPT, RECEIPT], retention_seconds=3600)
    done = store.get(waiting.id)
    assert done.completed_at is not None and done.expires_at is not None
    assert (done.status, done.output, done.receipts, done.fingerprint) == (COMPLETED, OUTPUT, [RECEIPT, RECEIPT], "weights-1")
    assert done.expires_at - done.completed_at == pytest.approx(3600, abs=1)
    assert (done.lease_until, done.version) == (None, 5)
    assert store.claim("one", LEASE, ["miniature"]) is None


def test_a_claimed_job_is_shown_as_queued_until_a_stage_has_started(store):
    def listed():
        return [len(store.list(job.tenant, None, 9, "asc", status)[0]) for status in (QUEUED, IN_PROGRESS)]

    create(store)
    job = claim(store)
    assert (job.status, job.shown_status) == (IN_PROGRESS, QUEUED)
    assert (store.counts(), listed()) == ({QUEUED: 1, IN_PROGRESS: 0}, [1, 0])
    store.report(Claim.of(job))
    begun = store.get(job.id)
    assert begun.shown_status == IN_PROGRESS
    assert (store.counts(), listed()) == ({QUEUED: 0, IN_PROGRESS: 1}, [0, 1])


def test_a_report_keeps_what_it_does_not_mention(store):
    create(store)
    held = Claim.of(claim(store))
    store.report(held, progress={"percent": 1}, receipts=[RECEIPT])
    store.report(held)
    job = store.get(held.id)
    assert (job.progress, job.receipts) == ({"percent": 1}, [RECEIPT])


def test_a_job_that_failed_says_why(store):
    create(store)
    held = Claim.of(claim(store))
    assert store.fail(held, {"code": "not_finite", "message": "too much guidance"}, [RECEIPT])
    job = store.get(held.id)
    assert (job.status, job.error) == (FAILED, {"code": "not_finite", "message": "too much guidance"})
    assert job.expires_at is not None


def test_a_queued_job_has_no_claim(store):
    with pytest.raises(ValueError, match="is queued and nobody has claimed it"):
        Claim.of(create(store))


@pytest.mark.parametrize("state", [QUEUED, IN_PROGRESS])
def test_a_job_is_cancelled_at_once_whether_it_waits_or_is_at_work(store, state):
    job = create(store)
    if state == IN_PROGRESS:
        job = claim(store)
    cancelled = store.cancel("ada", job.id)
    assert cancelled.status == CANCELLED and cancelled.completed_at is not None
    assert store.claim("two", LEASE, ["miniature"]) is None
    assert store.cancel("ada", job.id) == cancelled


def test_a_job_that_has_ended_otherwise_is_not_cancelled(store):
    create(store)
    held = Claim.of(claim(store))
    store.finish(held, OUTPUT, [], None)
    with pytest.raises(ConflictError, match="is completed and cannot be cancelled"):
        store.cancel("ada", held.id)


def test_a_deleted_job_is_gone_and_cannot_be_finished(store):
    job = create(store)
    working = claim(store)
    delete(store, "ada", job.id)
    assert store.get(job.id) is None
    assert not store.finish(Claim.of(working), OUTPUT, [], None)


@pytest.mark.parametrize("order", ["asc", "desc"])
def test_pages_show_every_job_once_in_order_while_others_are_added(store, order):
    made = [create(store).id for _ in range(7)]
    create(store, "eve")
    seen, after, more = [], None, True
    while more:
        jobs, more = store.list("ada", after, 3, order)
        seen += [job.id for job in jobs]
        after = seen[-1]
        if len(seen) < 9:
            made.append(create(store).id)
    expected = made if order == "asc" else made[6::-1]
    assert seen == expected[: len(seen)] and len(seen) >= 7


def test_an_empty_page_has_no_next(store):
    assert store.list("ada", None, 5, "desc") == ([], False)


@pytest.mark.parametrize("tenant", ["ada", "eve"])
def test_a_page_after_a_job_that_the_tenant_does_not_have_is_refused(store, tenant):
    after = create(store).id if tenant == "eve" else "video_0"
    with pytest.raises(NotFoundError, match="start without `after`") as caught:
        store.list(tenant, after, 5, "desc")
    assert caught.value.field == "after"


def test_changed_and_deleted_jobs_are_reported_once(store):
    same, moved, gone = create(store), create(store), create(store)
    versions = {job.id: job.version for job in (same, moved, gone)}
    store.cancel("ada", moved.id)
    delete(store, "ada", gone.id)
    cancelled = store.get(moved.id)
    assert store.changed(versions) == Changes([cancelled], {gone.id})
    assert store.changed({same.id: same.version, cancelled.id: cancelled.version}) == store.changed({}) == Changes([], set())


def test_a_heartbeat_is_no_change(store):
    create(store)
    job = claim(store)
    assert store.heartbeat([Claim.of(job)], LEASE) == {Claim.of(job)}
    assert store.changed({job.id: job.version}) == Changes([], set())


def test_only_ended_jobs_past_their_time_expire_and_are_purged(store, database):
    waiting, kept, forever, past, failed = (create(store).id for _ in range(5))
    held = {job.id: Claim.of(job) for job in (claim(store) for _ in range(5))}
    store.release(held[waiting])
    for name, retention in ((kept, 3600.0), (forever, None), (past, 0.0)):
        store.finish(held[name], OUTPUT, [], retention)
    store.fail(held[failed], LOST, [])
    assert [job.id for job in store.expired(9)] == [past]
    pass_time(database, failed, MAX_RETENTION_SECONDS + 1, "expires_at")
    assert [job.id for job in store.expired(9)] == [failed, past] and [job.id for job in store.expired(1)] == [failed]
    assert store.purge([waiting, kept, forever, past, failed]) == 2
    assert [store.get(name) is None for name in (waiting, kept, forever, past, failed)] == [False, False, False, True, True]


def test_a_job_that_waits_again_forgets_its_progress_and_keeps_its_receipts(store, database):
    create(store)
    job = claim(store)
    store.report(Claim.of(job), {"percent": 40}, [RECEIPT])
    expire_lease(database, job.id)
    store.reap(max_attempts=3)
    again = store.get(job.id)
    assert (again.status, again.shown_status, again.progress, again.receipts) == (QUEUED, QUEUED, {}, [RECEIPT])
    assert again.started_at == job.started_at == claim(store).started_at
