"""Each stored limit of a tenant: at its boundary, beside another tenant, and when capacity is freed."""

from contextlib import suppress

import pytest
from sqlalchemy import true, update

from aiprod_components.errors import QueueFullError, QuotaError
from deployments.config.settings import ApiArgs
from deployments.jobs import files
from deployments.jobs.batches import NewBatch
from deployments.jobs.records import Claim
from deployments.jobs.tables import spending
from deployments.jobs.tenants import Tenant, TenantStore
from deployments.scheduling.job_priority import JobClass
from deployments.storage.stores import open_storage
from tests.support.deployments.api.databases import add_empty_database
from tests.support.deployments.jobs.samples import FAMILIES, LEASE, LOST, claim, create, pass_time

DEADLINE = 4e9  # makes a job one of a batch


@pytest.fixture
def limited(tmp_path):
    """Return a function that opens a storage with these fields of QueueArgs."""
    add_empty_database(tmp_path)
    args = {"families": [{"name": "miniature"}], "data": str(tmp_path)}
    return lambda **limits: open_storage(ApiArgs(**args, queue=limits))


# Each of these takes one unit of a limit, and returns the function that frees it.


def queue_job(storage, tenant, **fields):
    job = create(storage.jobs, tenant, **fields)
    return lambda: storage.jobs.cancel(tenant, job.id)


def queue_line(storage, tenant):
    return queue_job(storage, tenant, deadline=DEADLINE)


def run_job(storage, tenant):
    cancel = queue_job(storage, tenant)
    if storage.jobs.claim("one", LEASE, FAMILIES) is None:
        cancel()
        return None
    return cancel


def upload_byte(storage, tenant):
    file = add_file(storage, tenant)
    return lambda: storage.files.delete(tenant, file.id)


def start_batch(storage, tenant):
    file = add_file(storage, tenant)
    batch = storage.batches.create(NewBatch(tenant, file.id, 24, None, 3600, None, "/v1/videos"))
    return lambda: storage.batches.close(batch, {})


def add_file(storage, tenant, kept_seconds=3600, purpose="batch"):
    new = files.NewFile(files.new_file_id(), tenant, "lines.jsonl", purpose, bytes=1, lines=1)
    return storage.files.create(new, kept_seconds)


def fill(storage, tenant, take=queue_job):
    """Take units until one is refused, and five at most."""
    taken = []
    with suppress(QueueFullError, QuotaError):
        while len(taken) < 5 and (free := take(storage, tenant)):
            taken.append(free)
    return taken


OWN_LIMITS = [("max_queued", queue_job), ("max_running", run_job), ("max_cost_per_day", queue_job)]
LIMITS = [
    *OWN_LIMITS,
    ("max_cost_per_day", queue_line),
    ("max_batches", start_batch),
    ("max_file_bytes", upload_byte),
]


@pytest.mark.parametrize(("limit", "take"), LIMITS)
def test_each_tenant_gets_exactly_its_limit_and_what_it_frees(limited, limit, take):
    storage = limited(**{limit: 2})
    adas, eves = (fill(storage, tenant, take) for tenant in ("ada", "eve"))
    assert len(adas) == len(eves) == 2
    adas[0]()
    assert [len(fill(storage, tenant, take)) for tenant in ("eve", "ada")] == [0, 1]


@pytest.mark.parametrize(("limit", "take"), OWN_LIMITS)
def test_a_tenants_own_limit_may_be_higher_lower_or_zero(limited, limit, take):
    storage = limited(**{limit: 2})
    own = {"ada": 3, "bob": 1, "eve": 0, "joe": None}
    for tenant, value in own.items():
        TenantStore(storage.database).put(Tenant(tenant, **{limit: value}))
    assert [len(fill(storage, tenant, take)) for tenant in own] == [3, 1, 0, 2]


def test_the_number_of_files_is_limited_and_expired_ones_do_not_count(limited, monkeypatch):
    monkeypatch.setattr(files, "MAX_FILES", 2)
    storage = limited()
    add_file(storage, "ada", kept_seconds=-1)
    assert len(fill(storage, "ada", upload_byte)) == 2


@pytest.mark.parametrize("purpose", ["batch", "vision", "user_data"])
def test_an_upload_of_any_purpose_is_refused_once_another_has_taken_its_room(limited, purpose):
    storage = limited(max_file_bytes=1)
    add_file(storage, "ada", purpose=purpose)
    with pytest.raises(QuotaError):
        add_file(storage, "ada", purpose=purpose)


def test_only_waiting_interactive_jobs_fill_the_queue(limited):
    storage = limited(max_queued=2, max_queued_of_all=2)
    run_job(storage, "ada")
    assert [len(fill(storage, "ada", take)) for take in (queue_line, queue_job, queue_line)] == [5, 2, 5]


def test_running_jobs_of_both_classes_hold_back_a_tenants_batch(limited):
    storage = limited(max_running=3)
    run_job(storage, "ada")
    fill(storage, "ada", queue_line)
    slots = {job_class: {"miniature": 1} for job_class in JobClass}
    (turn,) = storage.jobs.poll_queue(slots, frozenset()).turns
    claims = [storage.jobs.claim_turn(turn, owner, LEASE, frozenset()) for owner in "abc"]
    assert list(map(len, claims)) == [1, 1, 0]


ENDS = {
    "its tenant": lambda jobs, job: jobs.cancel(job.tenant, job.id),
    "an operator": lambda jobs, job: jobs.cancel_all([job.id]),
    "the server": lambda jobs, job: jobs.fail_queued(true(), LOST, 9),
}


@pytest.mark.parametrize("ended_by", ENDS)
def test_a_waiting_job_is_refunded_once_unless_it_had_an_attempt(limited, ended_by):
    storage = limited(max_cost_per_day=3)
    requeued, waiting = (create(storage.jobs, cost=cost) for cost in (1, 2))
    storage.jobs.release(Claim.of(claim(storage.jobs)))
    for job in (requeued, waiting, waiting):
        ENDS[ended_by](storage.jobs, job)
    assert len(fill(storage, "ada")) == 2


@pytest.mark.parametrize(("hours", "room"), [(12, [1, 2]), (30, [3, 0])])
def test_a_cost_and_its_refund_count_in_the_hour_of_the_jobs_creation(limited, hours, room):
    storage = limited(max_cost_per_day=3)
    old = create(storage.jobs, cost=2)
    pass_time(storage.database, old.id, 3600 * hours, "created_at")
    with storage.database.write() as connection:
        connection.execute(update(spending).values(hour=spending.c.hour - hours))
    before = fill(storage, "ada")
    storage.jobs.cancel("ada", old.id)
    assert [len(before), len(fill(storage, "ada"))] == room


def test_checking_a_quota_uses_the_tenants_own_and_spends_nothing(limited):
    storage = limited(max_cost_per_day=1)
    TenantStore(storage.database).put(Tenant("ada", max_cost_per_day=3))
    queue_job(storage, "ada")
    for tenant, room in (("ada", 2), ("eve", 1)):
        storage.jobs.check_quota(tenant, room)
        with pytest.raises(QuotaError):
            storage.jobs.check_quota(tenant, room + 0.5)
        assert len(fill(storage, tenant)) == room


def test_jobs_that_are_cancelled_together_are_all_refunded_and_charged_again_by_a_retry(limited):
    storage = limited(max_cost_per_day=4)
    ids = [create(storage.jobs, cost=cost).id for cost in (1, 2)]
    storage.jobs.cancel_all(ids)
    storage.jobs.check_quota("ada", 4)
    storage.jobs.requeue_ended(ids)
    assert len(fill(storage, "ada")) == 1


def test_retried_jobs_fill_their_tenants_queue(limited):
    storage = limited(max_queued=3)
    ids = [create(storage.jobs).id for _ in range(3)]
    storage.jobs.cancel_all(ids)
    queue_job(storage, "ada")()  # counts the empty queue
    storage.jobs.requeue_ended(ids)
    assert fill(storage, "ada") == []


@pytest.mark.parametrize("cost", [1, 9])
def test_a_spent_quota_tells_clients_when_to_ask_again(limited, cost):
    storage = limited(max_cost_per_day=1)
    queue_job(storage, "ada")
    with pytest.raises(QuotaError) as caught:
        storage.jobs.check_quota("ada", cost)
    assert caught.value.retry_after == 120
