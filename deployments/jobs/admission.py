"""Create jobs: at most one for each idempotency key, and only within the limits of the queue and the tenant.

Creating a job first locks the tenant's row, and locks nothing that another tenant needs. That lock ensures three things:
- The tenant's limits are exact.
- No idempotency key is used twice.
- The tenant's jobs are committed in the order of their creation times.

A tenant may have only a limited number of queued jobs, but counting them is slow. So the column `tenants.live_bound`
stores an upper bound of the tenant's live (queued or running) jobs. While that bound is within the limit, the count is
skipped. Each new job raises the bound by one, and each count resets the bound to the true number.

The jobs of batches are exempt from the queue's limits. They do count towards the tenant's daily cost quota.
"""

import math
import threading
import time
from collections import defaultdict
from collections.abc import Sequence
from typing import Any

from sqlalchemy import Connection, and_, bindparam, delete, func, insert, select, update

from aiprod_components.errors import IdempotencyError, QueueFullError, QuotaError, QuotaTooSmallError
from deployments.config.settings import QueueArgs
from deployments.jobs.db.clock import Clock
from deployments.jobs.db.database import Upsert
from deployments.jobs.inputs import add_inputs
from deployments.jobs.records import QUEUED, Job, NewJob
from deployments.jobs.tables import NEVER, awaited_videos, is_claimed, is_interactive, is_queued, jobs, spending, tenants
from deployments.jobs.tenants import NEXT_TIME, keep_queue_order
from deployments.jobs.transitions import JOB_COLUMNS
from deployments.scheduling.job_priority import JobClass

QUOTA_HOURS = 24  # the period that a quota covers
# The `Retry-After` that a client gets when its quota is used up. This is the most that the API sends; the real wait may be hours.
QUOTA_RETRY_SECONDS = 120
# After a process has counted all queued jobs, it may fill UNCOUNTED_FRACTION of the queue's free places without counting
# again. That allowance expires after UNCOUNTED_SECONDS.
UNCOUNTED_FRACTION = 0.01
UNCOUNTED_SECONDS = 10.0
# The initial values of the columns of a job's row that do not come from its request. `tables.py` defines the columns.
INITIAL_VALUES: dict[str, Any] = {"status": QUEUED, "attempt": 0, "lost": 0, "begun": False, "progress": {}, "stages": [], "version": 1}

# The SQL statements. Each `bindparam` is a placeholder that is filled in when the statement runs.

# Lock the tenant's row by writing the new job's creation time (`NEXT_TIME`) into it, and add one to its `live_bound`.
# Return that time, the bound and the tenant's limits. The row is created if it is missing.
ADD_TO_TENANT = Upsert(
    tenants,
    lambda new: {**NEXT_TIME, "live_bound": tenants.c.live_bound + 1},
    returning=(tenants.c.last_created_at, tenants.c.clock_step, tenants.c.live_bound, tenants.c.max_queued, tenants.c.max_cost_per_day),
    last_created_at=Clock(),
)
# Count interactive jobs, which are the jobs that belong to no batch. COUNT_ALL counts the queued jobs of all tenants.
# COUNT_OF_TENANT gives two numbers for one tenant: its queued jobs, and its claimed (running) jobs.
_count = select(func.count()).select_from(jobs).where(is_interactive)
_count_own = _count.where(jobs.c.tenant == bindparam("of_tenant"))
COUNT_ALL = _count.where(is_queued)
COUNT_OF_TENANT = select(_count_own.where(is_queued).scalar_subquery(), _count_own.where(is_claimed).scalar_subquery())
# Set a tenant's `live_bound`. The caller passes the new value when it runs the statement.
SET_BOUND = update(tenants).where(tenants.c.tenant == bindparam("of_tenant"))
# The job with an idempotency key.
BY_KEY = select(*JOB_COLUMNS).where(jobs.c.tenant == bindparam("tenant"), jobs.c.idempotency_key == bindparam("key"))
# The table `spending` has each tenant's cost per hour. Add to an hour's cost, delete the old hours, and sum the recent hours.
# The parameter `until` is the last hour that is too old to count.
ADD_SPENDING = Upsert(spending, lambda new: {"cost": spending.c.cost + new.cost}, returning=(spending.c.cost,))
_own = spending.c.tenant == bindparam("tenant")
# Hours that a wrong clock has dated far ahead do not count, or they would use the quota up until then.
_is_recent = and_(spending.c.hour > bindparam("until"), spending.c.hour <= bindparam("until") + 2 * QUOTA_HOURS)
DELETE_OLD_SPENDING = delete(spending).where(_own, spending.c.hour <= bindparam("until"))
SUM_SPENDING = select(func.sum(spending.c.cost)).where(_own, _is_recent)
# The current time, and the tenant's own quota if it has one.
QUOTA = select(Clock(), select(tenants.c.max_cost_per_day).where(tenants.c.tenant == bindparam("tenant")).scalar_subquery())
ADD_JOB = insert(jobs).values(inputs_indexed=True).returning(*JOB_COLUMNS)


class QueueCapacity:
    """Enforces the limit on the queued jobs of all tenants together.

    Each process has its own instance, which takes no database lock. So the limit is approximate, for two reasons:
    - Each process may exceed the limit by UNCOUNTED_FRACTION.
    - A count misses the jobs that are being committed at that moment, at most one for each other tenant.
    """

    def __init__(self, limit: int) -> None:
        self._limit = limit
        self._allowance = 0  # jobs that may still be created without counting again
        self._valid_until = 0.0
        self._lock = threading.Lock()

    def take(self, connection: Connection) -> None:
        """Reserve capacity for one job. Raises QueueFullError."""
        with self._lock:
            if self._allowance > 0 and time.monotonic() < self._valid_until:
                self._allowance -= 1
                return
        free = self._limit - connection.scalars(COUNT_ALL).one()
        with self._lock:
            self._allowance = int(free * UNCOUNTED_FRACTION)
            self._valid_until = time.monotonic() + UNCOUNTED_SECONDS
        if free <= 0:
            raise QueueFullError(f"queue limit reached: {self._limit} videos are waiting; try again when some have started")


def admit(connection: Connection, job: NewJob, *, limits: QueueArgs, capacity: QueueCapacity) -> tuple[Job, bool]:
    """Create a job. Return it, and whether it existed before. Raises IdempotencyError, QueueFullError or QuotaError."""
    own = ADD_TO_TENANT(connection, {"tenant": job.tenant}).one()
    keep_queue_order(connection, job.tenant, own.clock_step)
    if job.idempotency_key is not None and (known := find_by_key(connection, job.tenant, job.idempotency_key, job.body_hash)) is not None:
        return known, True
    if job.job_class is JobClass.INTERACTIVE:
        maximum = limits.max_queued if own.max_queued is None else own.max_queued
        may_be_full = own.live_bound is None or own.live_bound > maximum
        if may_be_full and _count_queued(connection, job.tenant) >= maximum:
            raise QueueFullError(
                f"queue limit reached: {maximum} of your videos are waiting; try again when one has started, or cancel one"
            )
        capacity.take(connection)
    created_at = own.last_created_at
    max_cost = limits.max_cost_per_day if own.max_cost_per_day is None else own.max_cost_per_day
    _check_spent(connection, job.tenant, job.cost, hour=_hour(created_at), max_cost=max_cost)
    _spend(connection, job, hour=_hour(created_at))
    rank = created_at - job.priority * limits.seconds_per_priority
    values = vars(job) | INITIAL_VALUES | {"created_at": created_at, "not_before": NEVER if job.awaited else created_at, "rank": rank}
    del values["awaited"]
    if job.awaited:
        connection.execute(insert(awaited_videos), [{"job": job.id, **each._asdict()} for each in job.awaited])
    created = Job(*connection.execute(ADD_JOB, values).one())
    add_inputs(connection, [created])
    return created, False


def check_quota(connection: Connection, tenant: str, cost: float, *, limits: QueueArgs) -> None:
    """Raise QuotaError if a job of this cost would be refused now."""
    now, own = connection.execute(QUOTA, {"tenant": tenant}).one()
    _check_spent(connection, tenant, cost, hour=_hour(now), max_cost=limits.max_cost_per_day if own is None else own)


def refund(connection: Connection, ended: Sequence[Job]) -> None:
    """Take the jobs that ended without an attempt off their tenants' quotas."""
    _correct_spending(connection, ended, sign=-1)


def readmit(connection: Connection, revived: Sequence[Job]) -> None:
    """Count jobs that are live again towards their tenants' limits, and undo their refunds."""
    for tenant in sorted({job.tenant for job in revived}):
        connection.execute(SET_BOUND, {"of_tenant": tenant, "live_bound": None})
    _correct_spending(connection, revived, sign=1)


def _correct_spending(connection: Connection, changed: Sequence[Job], *, sign: int) -> None:
    costs = defaultdict[tuple[str, int], float](float)
    for job in changed:
        if job.attempt == 0:
            costs[job.tenant, _hour(job.created_at)] += sign * job.cost
    for (tenant, hour), cost in sorted(costs.items()):  # one order of locks
        spent = update(spending).where(spending.c.tenant == tenant, spending.c.hour == hour)
        connection.execute(spent.values(cost=spending.c.cost + cost))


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


def _count_queued(connection: Connection, tenant: str) -> int:
    """Count a tenant's queued jobs, and store their bound. It includes the new job, and those that may be requeued."""
    queued, claimed = connection.execute(COUNT_OF_TENANT, {"of_tenant": tenant}).one()
    connection.execute(SET_BOUND, {"of_tenant": tenant, "live_bound": queued + claimed + 1})
    return queued


def _check_spent(connection: Connection, tenant: str, cost: float, *, hour: int, max_cost: float) -> None:
    if math.isinf(max_cost):
        return
    spent = connection.scalar(SUM_SPENDING, {"tenant": tenant, "until": hour - QUOTA_HOURS}) or 0.0
    error = f"your videos of the last {QUOTA_HOURS} hours cost {spent:g} and this one would cost {cost:g}, beyond your {max_cost:g}"
    way_out = "ask for fewer frames, fewer steps or a smaller size"
    if cost > max_cost:
        raise QuotaTooSmallError(f"{error}; {way_out}", retry_after=QUOTA_RETRY_SECONDS)
    if spent + cost > max_cost:
        raise QuotaError(f"{error}; try again in some hours, or {way_out}", retry_after=QUOTA_RETRY_SECONDS)


def _spend(connection: Connection, job: NewJob, *, hour: int) -> None:
    if ADD_SPENDING(connection, {"tenant": job.tenant, "hour": hour, "cost": job.cost}).scalar_one() == job.cost:  # the hour's first
        connection.execute(DELETE_OLD_SPENDING, {"tenant": job.tenant, "until": hour - QUOTA_HOURS})


def _hour(seconds: float) -> int:
    return int(seconds // 3600)
