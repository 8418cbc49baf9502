"""Create jobs: once for each idempotency key, and within the limits of the queue and the tenant.

Each creation first locks the queue's one row. So counts are exact, a key is used once, and no job is older than one that a client has
already listed. Counting reads the queue, so it is left out while a bound shows that there is room: each creation raises the bound, and each
count sets it to the number of live jobs. The jobs of batches are outside these limits, but not outside the quota.
"""

import math
from typing import Any

from sqlalchemy import ColumnElement, Connection, ScalarSelect, Table, bindparam, case, delete, func, insert, select, update

from aiprod_components.errors import IdempotencyError, QueueFullError, QuotaError
from deployments.config.settings import QueueArgs
from deployments.jobs.clock import Clock
from deployments.jobs.database import Upsert
from deployments.jobs.records import QUEUED, Job, NewJob
from deployments.jobs.tables import fairness, is_claimed, is_ordinary, is_queued, jobs, spending, tenants
from deployments.jobs.transitions import JOB

HOURS = 24  # that a quota covers
QUOTA_RETRY_SECONDS = 120  # the longest `Retry-After` of the API; the quota itself takes hours
TICK = 1e-6  # seconds between two jobs at least, so that no two have the same time
INITIAL: dict[str, Any] = {"status": QUEUED, "attempt": 0, "lost": 0, "begun": False, "progress": {}, "stages": [], "version": 1}

_after = fairness.c.last_created_at + TICK
LOCK_QUEUE = (  # and take a creation time that is later than every earlier one
    update(fairness)
    .values(last_created_at=case((Clock() > _after, Clock()), else_=_after), live_bound=fairness.c.live_bound + 1)
    .returning(fairness.c.last_created_at, fairness.c.live_bound)
)
ADD_TO_TENANT = Upsert(
    tenants,
    lambda new: {"live_bound": tenants.c.live_bound + 1},
    returning=(tenants.c.live_bound, tenants.c.max_queued, tenants.c.max_cost_per_day),
    finish_tag=0.0,
)
BY_KEY = select(*JOB).where(jobs.c.tenant == bindparam("tenant"), jobs.c.idempotency_key == bindparam("key"))
SPEND = Upsert(spending, lambda new: {"cost": spending.c.cost + new.cost}, returning=(spending.c.cost,))
_own = spending.c.tenant == bindparam("tenant")
FORGET_SPENT = delete(spending).where(_own, spending.c.hour <= bindparam("until"))
SPENT = select(func.sum(spending.c.cost)).where(_own, spending.c.hour > bindparam("until"))
ADD_JOB = insert(jobs).returning(*JOB)


def admit(connection: Connection, job: NewJob, *, limits: QueueArgs) -> tuple[Job, bool]:
    """Create a job. Return it, and whether it existed before. Raises IdempotencyError, QueueFullError or QuotaError."""
    created_at, bound = connection.execute(LOCK_QUEUE).one()
    if job.idempotency_key is not None and (known := find_by_key(connection, job.tenant, job.idempotency_key, job.body_hash)) is not None:
        return known, True
    own = ADD_TO_TENANT(connection, {"tenant": job.tenant}).one()
    most, max_cost = limits.max_queued if own.max_queued is None else own.max_queued, own.max_cost_per_day
    if job.deadline is None:
        if (own.live_bound is None or own.live_bound > most) and _count_queued(connection, tenants, tenant=job.tenant) >= most:
            raise QueueFullError(f"queue limit reached: {most} of your videos are waiting; try again when one has started, or cancel one")
        if (bound is None or bound > limits.max_queued_of_all) and _count_queued(connection, fairness) >= limits.max_queued_of_all:
            raise QueueFullError(f"queue limit reached: {limits.max_queued_of_all} videos are waiting; try again when some have started")
    _spend(connection, job, hour=_hour(created_at), max_cost=limits.max_cost_per_day if max_cost is None else max_cost)
    rank = created_at - job.priority * limits.seconds_per_priority
    values = vars(job) | INITIAL | {"created_at": created_at, "not_before": created_at, "rank": rank}
    return Job(*connection.execute(ADD_JOB, values).one()), False


def refund(connection: Connection, job: Job) -> None:
    """Take a job that ended without an attempt off the tenant's quota."""
    if job.attempt == 0:
        spent = (spending.c.tenant == job.tenant, spending.c.hour == _hour(job.created_at))
        connection.execute(update(spending).where(*spent).values(cost=spending.c.cost - job.cost))


def find_by_key(connection: Connection, tenant: str, key: str, body_hash: str | None) -> Job | None:
    """Return the job with this idempotency key, if there is one. Raises IdempotencyError if its body was another."""
    if (row := connection.execute(BY_KEY, {"tenant": tenant, "key": key}).mappings().one_or_none()) is None:
        return None
    if row["body_hash"] != body_hash:
        raise IdempotencyError(
            f"idempotency key {key!r} was used before with another body; send that body again, or use a new key",
            field="idempotency-key",
        )
    return Job(**row)


def _count_queued(connection: Connection, bounded: Table, *, tenant: str | None = None) -> int:
    """Count the queued jobs of a tenant or of all, and store their bound. It includes the new job, and those that may be requeued."""

    def own(table: Table) -> list[ColumnElement[bool]]:
        return [] if tenant is None else [table.c.tenant == tenant]

    def count(status: ColumnElement[bool]) -> ScalarSelect[int]:
        return select(func.count()).select_from(jobs).where(status, is_ordinary, *own(jobs)).scalar_subquery()

    queued, claimed = connection.execute(select(count(is_queued), count(is_claimed))).one()
    connection.execute(update(bounded).where(*own(bounded)).values(live_bound=queued + claimed + 1))
    return queued


def _spend(connection: Connection, job: NewJob, *, hour: int, max_cost: float) -> None:
    old = {"tenant": job.tenant, "until": hour - HOURS}
    spent = 0.0 if math.isinf(max_cost) else connection.scalar(SPENT, old) or 0.0
    if spent + job.cost > max_cost:
        later = "try again in some hours, or " if job.cost <= max_cost else ""
        raise QuotaError(
            f"your videos of the last {HOURS} hours cost {spent:g} and this one would cost {job.cost:g}, beyond your {max_cost:g}; "
            f"{later}ask for fewer frames, fewer steps or a smaller size",
            retry_after=QUOTA_RETRY_SECONDS,
        )
    if SPEND(connection, {"tenant": job.tenant, "hour": hour, "cost": job.cost}).scalar_one() == job.cost:  # the hour's first
        connection.execute(FORGET_SPENT, old)


def _hour(time: float) -> int:
    return int(time // 3600)
