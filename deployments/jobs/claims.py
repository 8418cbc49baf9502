"""Claim queued jobs for a dispatcher: read the front of the queue, let `scheduling/queue.py` choose tenants, and claim their jobs.

Tenants take turns by start-time fair queueing. Its state is in the table `accounts`, which has one row (an "account")
for each tenant and job class (interactive or batch). An account has two numbers:

- The finish tag measures how much service the tenant has had. Each claimed job adds its cost, divided by the tenant's
  weight. This is called "charging" the tenant. The tenant with the lowest tag goes next.
- The virtual time says how far the whole queue had advanced when the account was last written. The queue's current
  virtual time is the highest of these values in the job class. A tenant that was idle resumes with that value as its
  tag, so it cannot save up service.

Reading the queue takes no lock. Each tenant's claims are one transaction, which locks only that tenant's account and jobs.
So dispatchers that read at the same moment may choose the same tenant. Each then claims that tenant's next jobs and
charges the tenant for them, and the other tenants catch up afterwards.
"""

import math
from collections import defaultdict
from collections.abc import Collection, Sequence
from functools import cache, lru_cache
from typing import Any, NamedTuple

from sqlalchemy import (
    CTE,
    Column,
    ColumnElement,
    CompoundSelect,
    Connection,
    Double,
    FromClause,
    Integer,
    ScalarSelect,
    Select,
    and_,
    bindparam,
    case,
    func,
    literal_column,
    or_,
    select,
    true,
    union_all,
    update,
)
from sqlalchemy.sql.dml import ReturningUpdate

from deployments.config.settings import QueueArgs
from deployments.jobs.db.clock import Clock, later_of
from deployments.jobs.db.database import Upsert
from deployments.jobs.records import IN_PROGRESS, Job
from deployments.jobs.tables import (
    IS_OF_CLASS,
    accounts,
    batches,
    has_its_inputs,
    is_claimed,
    is_interactive,
    is_paused,
    is_queued,
    is_unfinished_batch,
    jobs,
    tenants,
)
from deployments.jobs.transitions import build_update, run_update
from deployments.jobs.work import stage_search_text
from deployments.scheduling.job_priority import JobClass
from deployments.scheduling.queue import Candidate, ClassQueue, Slots, TenantState, TenantTurn

MAX_CLAIMS_PER_POLL = 16
# Clients are shown their jobs' positions in the queue. In a long queue, these positions are estimated from a sample.
FRONT_JOBS = 1000  # this many jobs at the front are all read
SAMPLE_STRIDE = 100  # behind them, one in this many jobs of each tenant is read

ONE = literal_column("1", Integer)  # a literal for LIMIT: with a bound parameter, PostgreSQL would plan each call anew
WEIGHT = func.coalesce(tenants.c.weight, 1.0)
FINISH_TAG = func.coalesce(accounts.c.finish_tag, 0.0)
# What a claim charges: the job's cost at its first attempt only, so that no tenant pays for a crashed worker.
COST_TO_CHARGE = case((jobs.c.attempt == 0, jobs.c.cost), else_=0.0)
# The order in which a tenant's jobs are claimed. It must match the sort order of the scheduler's tuple `Candidate`, and
# the database's indexes of queued jobs. `rank` is a job's creation time, minus a head start in seconds for its priority.
ORDER: dict[JobClass, tuple[Column[Any], ...]] = {
    JobClass.INTERACTIVE: (jobs.c.rank, jobs.c.id),
    JobClass.BATCH: (jobs.c.deadline, jobs.c.rank, jobs.c.id),
}

_of_class = accounts.c.job_class == bindparam("of_class")
_start = bindparam("start", type_=Double[float]())  # the tag at which the tenant's turn starts
_charge = bindparam("charge", type_=Double)  # the cost of the claimed jobs, divided by the tenant's weight
# Charge an account: its finish tag becomes max(finish tag, start) + charge, and its virtual time never decreases.
CHARGE = Upsert(
    accounts,
    lambda new: {
        "finish_tag": later_of(accounts.c.finish_tag, _start) + _charge,
        "virtual_time": later_of(accounts.c.virtual_time, new.virtual_time),
    },
    finish_tag=_start + _charge,
)
# When the queue runs empty, raise the virtual time to the highest finish tag, so that all tenants start equal again.
# The caller passes that finish tag as `tag`. Updating one account is enough, so `_last` selects an account with that tag.
_last = select(accounts.c.tenant).where(_of_class, accounts.c.finish_tag == bindparam("tag")).limit(ONE)
END_BUSY_PERIOD = (
    update(accounts)
    .where(_of_class, accounts.c.tenant == _last.with_for_update(skip_locked=True).scalar_subquery())
    .values(virtual_time=later_of(accounts.c.virtual_time, accounts.c.finish_tag))
)


class QueuedJob(NamedTuple):
    """A queued job and its position in the queue. The job that is claimed next has position 1."""

    id: str
    tenant: str
    rank: float
    position: int


class Queues(NamedTuple):
    """The front of each job class's queue. `has_batches` says whether any batch is unfinished."""

    by_class: dict[JobClass, ClassQueue]
    has_batches: bool
    is_paused: bool


def read_queues(
    connection: Connection,
    slots: Slots,
    *,
    missing: frozenset[str],
    without: Collection[str],
    limits: QueueArgs,
) -> Queues:
    """Return the front of each class's queue.

    Jobs are left out if they need a stage in `missing` (named FAMILY.STAGE), or if their tenant is in `without`.
    A paused queue offers no jobs.
    """
    queues: dict[JobClass, ClassQueue] = {}
    rows = connection.execute(_overview()).all()
    for row in rows:
        job_class = JobClass(row.job_class)
        candidates = defaultdict[TenantState, list[Candidate]](list)
        if row.length and not row.is_paused and (free := slots.get(job_class)):
            families = tuple(sorted(free))
            front = _front(job_class, families, missing, limits.max_running, connection.dialect.name)
            lengths = {f"slots_{index}": min(free[family], MAX_CLAIMS_PER_POLL) for index, family in enumerate(families)}
            for tenant, weight, finish_tag, may_start, *job in connection.execute(front, lengths).all():
                if tenant not in without:
                    candidates[TenantState(tenant, weight, finish_tag, may_start)].append(Candidate(*job))
        queues[job_class] = ClassQueue(row.length, row.virtual_time, row.last_finish_tag, candidates)
    return Queues(queues, has_batches=bool(rows[0].has_batches), is_paused=bool(rows[0].is_paused))


def claim_turn(
    connection: Connection,
    turn: TenantTurn,
    *,
    owner: str,
    lease_seconds: float,
    missing: frozenset[str],
    limits: QueueArgs,
) -> list[Job]:
    """Claim a tenant's next jobs, and charge them to its account."""
    # First, since it locks the account: the count of running jobs then includes other dispatchers' claims.
    _charge_account(connection, turn, turn.cost)
    claim = _claim_first(turn.job_class, missing, limits.max_running)
    claimed: list[Job] = []
    for family in turn.families:
        claimed += run_update(connection, claim, of_tenant=turn.tenant, of_family=family, owner=owner, seconds=lease_seconds)
    cost = sum(job.cost for job in claimed if job.attempt == 1)
    if not math.isclose(cost, turn.cost):
        _charge_account(connection, turn, cost - turn.cost)
    return claimed


def _charge_account(connection: Connection, turn: TenantTurn, cost: float) -> None:
    account = {"tenant": turn.tenant, "job_class": turn.job_class.value, "virtual_time": turn.virtual_time}
    CHARGE(connection, {**account, "start": turn.start_tag, "charge": cost / turn.weight})


def end_busy_period(connection: Connection, job_class: JobClass, last_finish_tag: float) -> None:
    """Advance the virtual time of an empty queue, so that all tenants start equally."""
    connection.execute(END_BUSY_PERIOD, {"of_class": job_class.value, "tag": last_finish_tag})


def count_waiting_for(connection: Connection, stage_ids: Sequence[str]) -> dict[str, int]:
    """Count the queued jobs that need each FAMILY.STAGE."""
    counts = select(*(func.count().filter(needs_stage(stage_id)) for stage_id in stage_ids)).select_from(jobs).where(is_queued)
    return dict(zip(stage_ids, connection.execute(counts).one(), strict=True))


def needs_stage(stage_id: str) -> ColumnElement[bool]:
    """Return the condition that a job has a step at FAMILY.STAGE. No index serves it: a claim reads past the jobs that it excludes."""
    family, _, stage = stage_id.rpartition(".")
    work = func.coalesce(jobs.c.work, "")  # rows of format 1 may have none
    is_own = and_(jobs.c.family == family, work.contains(stage_search_text(stage), autoescape=True))
    return or_(is_own, work.contains(stage_search_text(stage_id), autoescape=True))


def queue_order(connection: Connection) -> list[QueuedJob]:
    """Return interactive jobs in the order of claims, if no other is created: the FRONT_JOBS, and of each tenant samples and both ends."""
    return [QueuedJob(*row) for row in connection.execute(_queue_order())]


@cache
def _queue_order() -> Select[str, str, float, int]:
    job_class = JobClass.INTERACTIVE
    own: dict[str, Any] = {"partition_by": jobs.c.tenant, "order_by": ORDER[job_class]}
    before = func.coalesce(func.sum(COST_TO_CHARGE).over(**own, rows=(None, -1)), 0.0)
    start = later_of(_latest(accounts.c.virtual_time, job_class), FINISH_TAG) + before / WEIGHT
    is_sample = or_(func.row_number().over(**own) % SAMPLE_STRIDE == 1, func.lead(jobs.c.id).over(**own).is_(None))
    tagged = select(jobs.c.id, jobs.c.tenant, jobs.c.rank, jobs.c.created_at, start.label("start"), is_sample.label("is_sample"))
    job = tagged.select_from(_with_accounts(jobs, job_class)).where(is_queued, is_interactive, has_its_inputs).subquery().c
    # A job that was charged before has the start tag of its tenant's next one, and must stay ahead of it.
    since = func.max(job.created_at).over(partition_by=(job.tenant, job.start), order_by=(job.rank, job.id))
    job = select(*job, since.label("since")).subquery().c
    position = func.row_number().over(order_by=(job.start, job.since, job.tenant, job.rank, job.id))
    job = select(job.id, job.tenant, job.rank, job.is_sample, position.label("position")).subquery().c
    is_listed = or_(job.position <= FRONT_JOBS, job.is_sample)
    return select(job.id, job.tenant, job.rank, job.position).where(is_listed).order_by(job.position)


@cache
def _overview() -> CompoundSelect[*tuple[Any, ...]]:
    """Select a row for each class. Its queue is counted only as far as to see that jobs will be left."""

    def of(job_class: JobClass) -> Select[*tuple[Any, ...]]:
        queued = select(ONE).select_from(jobs).where(is_queued, IS_OF_CLASS[job_class])
        in_order = queued.order_by(jobs.c.tenant, jobs.c.family, *ORDER[job_class])  # the order of the class's index
        front = in_order.limit(literal_column(str(MAX_CLAIMS_PER_POLL + 1))).subquery()
        return select(
            literal_column(str(job_class.value)).label("job_class"),
            select(func.count()).select_from(front).label("length"),
            _latest(accounts.c.virtual_time, job_class).label("virtual_time"),
            _latest(accounts.c.finish_tag, job_class).label("last_finish_tag"),
            select(batches.c.id).where(is_unfinished_batch).exists().label("has_batches"),
            is_paused.label("is_paused"),
        )

    return union_all(*map(of, JobClass))


@lru_cache
def _front(
    job_class: JobClass,
    families: Sequence[str],
    missing: frozenset[str],
    max_running: int,
    dialect: str,
) -> CompoundSelect[*tuple[Any, ...]]:
    """Select the fields of TenantState and Candidate for each tenant's first `slots_N` jobs of family N."""
    backlogged = _backlogged_tenants(job_class)
    may_start = func.coalesce(tenants.c.max_running, max_running) - _running(backlogged.c.tenant, job_class)
    account = (
        select(backlogged.c.tenant, WEIGHT.label("weight"), FINISH_TAG.label("finish_tag"), may_start.label("may_start"))
        .select_from(_with_accounts(backlogged, job_class))
        .where(backlogged.c.tenant.is_not(None))
        .cte("account")
        .prefix_with("MATERIALIZED")  # else a tenant's running jobs are counted for each candidate
    )
    candidate = (func.coalesce(jobs.c.deadline, 0.0), jobs.c.rank, jobs.c.created_at, jobs.c.family, COST_TO_CHARGE)

    def of(index: int, family: str) -> Select[*tuple[Any, ...]]:
        first = _runnable(account.c.tenant, family, job_class, missing).limit(bindparam(f"slots_{index}")).correlate(account)
        if dialect == "sqlite":  # it has no LATERAL, and PostgreSQL would test this condition for all jobs
            return select(account, *candidate).join_from(account, jobs, jobs.c.id.in_(first))
        found = first.with_only_columns(*candidate).lateral()
        return select(account, found).join_from(account, found, true())

    return union_all(*(of(index, family) for index, family in enumerate(families)))


@lru_cache
def _claim_first(job_class: JobClass, missing: frozenset[str], max_running: int) -> ReturningUpdate[Any]:
    """Build the claim of the first job `of_tenant` and `of_family`, by an `owner` for some `seconds`."""
    tenant = bindparam("of_tenant", type_=jobs.c.tenant.type)
    # `skip_locked`: somebody may be cancelling the job right now.
    first = _runnable(tenant, bindparam("of_family"), job_class, missing).limit(ONE).with_for_update(skip_locked=True)
    own_limit = select(tenants.c.max_running).where(tenants.c.tenant == tenant).scalar_subquery()
    may_start = _running(tenant, job_class) < func.coalesce(own_limit, max_running)
    claimed = {
        "status": IN_PROGRESS,
        "attempt": jobs.c.attempt + 1,
        "started_at": func.coalesce(jobs.c.started_at, Clock()),
        "lease_until": Clock() + bindparam("seconds", type_=Double),
    }
    return build_update(and_(jobs.c.id == first.scalar_subquery(), may_start, ~is_paused), claimed)


def _backlogged_tenants(job_class: JobClass) -> CTE:
    """Select the tenants with queued jobs, with one index lookup for each; the last row is null."""
    # All columns of the partial index of queued jobs, so that the planner takes none that also has the ended jobs.
    order = (jobs.c.tenant, jobs.c.family, *ORDER[job_class])
    in_order = select(jobs.c.tenant).where(is_queued, IS_OF_CLASS[job_class]).order_by(*order).limit(ONE)
    backlogged = select(in_order.scalar_subquery().label("tenant")).cte("backlogged", recursive=True)
    following = in_order.where(jobs.c.tenant > backlogged.c.tenant).correlate(backlogged).scalar_subquery()
    return backlogged.union_all(select(following).where(backlogged.c.tenant.is_not(None)))


def _runnable(tenant: Any, family: Any, job_class: JobClass, missing: frozenset[str]) -> Select[str]:
    """Select the ids of a tenant's jobs that could run now, the next one first."""
    return (
        select(jobs.c.id)
        .where(is_queued, IS_OF_CLASS[job_class], jobs.c.tenant == tenant, jobs.c.family == family)
        .where(_is_due(), *(~needs_stage(stage_id) for stage_id in sorted(missing)))
        .order_by(*ORDER[job_class])
    )


def _is_due() -> ColumnElement[bool]:
    """Return the condition that a queued job need not wait. Only a retry waits for a time, so the clock holds no new job."""
    is_misdated = jobs.c.requeued_at > Clock()  # the clock has stepped back since its wait began
    return and_(has_its_inputs, or_(jobs.c.attempt == 0, jobs.c.not_before <= Clock(), is_misdated))


def _running(tenant: ColumnElement[str], job_class: JobClass) -> ScalarSelect[int]:
    """Count a tenant's claimed jobs that hold back a class: its own, and those of the classes before it."""
    holds_back = or_(*(IS_OF_CLASS[each] for each in JobClass if each <= job_class))
    counted = select(func.count()).select_from(jobs).where(is_claimed, jobs.c.tenant == tenant, holds_back)
    return counted.correlate_except(jobs).scalar_subquery()


def _with_accounts(rows: FromClause, job_class: JobClass) -> FromClause:
    """Join rows with the settings and the account of their tenant, which may have neither."""
    is_theirs = and_(accounts.c.tenant == rows.c.tenant, accounts.c.job_class == job_class.value)
    return rows.outerjoin(tenants, tenants.c.tenant == rows.c.tenant).outerjoin(accounts, is_theirs)


def _latest(tag: Column[float], job_class: JobClass) -> ColumnElement[float]:
    latest = select(tag).where(accounts.c.job_class == job_class.value).order_by(tag.desc()).limit(ONE)
    return func.coalesce(latest.correlate(None).scalar_subquery(), 0.0)
