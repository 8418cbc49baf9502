"""Claim the next job, so that tenants share the replicas by cost and weight.

This is start-time fair queueing (Goyal, Vin and Cheng, 1997):

    virtual time  start tag of the job that was claimed last
    start tag     of a tenant: the virtual time, or the finish tag of its last job if that is later; the smallest is served next
    finish tag    of a job: its tenant's start tag + cost / weight

A new tenant is served next, and nobody collects turns by staying away. Tags are computed when a job is claimed, not when it is created. So
no tags of waiting jobs change when a tenant comes, or a job gets another priority or is cancelled. Within a tenant jobs are ordered by
rank: creation time minus a head start in seconds for their priority.
"""

from collections.abc import Collection, Sequence
from functools import lru_cache
from typing import Any, NamedTuple

from sqlalchemy import (
    CTE,
    ColumnElement,
    Connection,
    Double,
    ScalarSelect,
    Select,
    and_,
    bindparam,
    case,
    func,
    literal,
    literal_column,
    or_,
    select,
    true,
    union_all,
    update,
)

from deployments.config.settings import QueueArgs
from deployments.jobs.clock import Clock
from deployments.jobs.database import upsert
from deployments.jobs.records import IN_PROGRESS, Job
from deployments.jobs.tables import fairness, is_claimed, is_queued, jobs, tenants
from deployments.jobs.transitions import apply, change
from deployments.jobs.work import mark_of

VIRTUAL_TIME = select(fairness.c.virtual_time).with_for_update()
WEIGHT = func.coalesce(tenants.c.weight, 1.0)  # a tenant's share, relative to the others


class Waiting(NamedTuple):
    """A queued job."""

    id: str
    tenant: str


def claim_next(
    connection: Connection,
    owner: str,
    *,
    lease_seconds: float,
    families: Collection[str],
    limits: QueueArgs,
    missing: frozenset[str] = frozenset(),
) -> Job | None:
    """Claim for `owner` the next job of these families that needs no `missing` FAMILY.STAGE. Return None if none may run now."""
    turns = _turns(tuple(sorted(set(families))), missing, limits.max_running)
    # Most looks find nothing, and take no lock: a dispatcher whose host vanishes while it has this one holds up all claims and creations.
    if connection.execute(turns, {"virtual_time": 0.0}).first() is None and _time_without_debts(connection) is None:
        return None
    virtual_time = connection.scalars(VIRTUAL_TIME).one()
    for turn in connection.execute(turns, {"virtual_time": virtual_time}).all():
        # `skip_locked`: somebody may be cancelling the job right now.
        where = _waiting(turn.tenant, turn.family, missing)
        first = select(jobs.c.id).where(where).order_by(jobs.c.rank, jobs.c.id).limit(1).with_for_update(skip_locked=True)
        for job in apply(connection, change(jobs.c.id == first.scalar_subquery(), _claimed(owner, lease_seconds))):
            if job.attempt == 1:  # the tenant does not pay for lost workers
                _charge(connection, job, start=turn.start, weight=turn.weight)
            return job
    if (later := _time_without_debts(connection)) is not None:
        connection.execute(update(fairness).values(virtual_time=later))
    return None


def count_waiting_for(connection: Connection, places: Sequence[str]) -> dict[str, int]:
    """Count the queued jobs that need each FAMILY.STAGE."""
    counts = select(*(func.count().filter(_needs(place)) for place in places)).select_from(jobs).where(is_queued)
    return dict(zip(places, connection.execute(counts).one(), strict=True))


def queue_order(connection: Connection) -> list[Waiting]:
    """Return all queued jobs in the order of claims, if no other job is created."""
    charged = case((jobs.c.attempt == 0, jobs.c.cost), else_=0.0)
    before = func.sum(charged).over(partition_by=jobs.c.tenant, order_by=(jobs.c.rank, jobs.c.id), rows=(None, -1))
    start = _later(fairness.c.virtual_time, func.coalesce(tenants.c.finish_tag, 0.0)) + func.coalesce(before, 0.0) / WEIGHT
    queue = jobs.outerjoin(tenants, tenants.c.tenant == jobs.c.tenant).join(fairness, true())
    waiting = select(jobs.c.id, jobs.c.tenant).select_from(queue).where(is_queued).order_by(start, jobs.c.rank, jobs.c.tenant, jobs.c.id)
    return [Waiting(*row) for row in connection.execute(waiting)]


@lru_cache
def _turns(families: Sequence[str], missing: frozenset[str], max_running: int) -> Select[str, str, float, float]:
    """Select the tenants and families that have a job which may run, the next one first. Reads one job of each, not the whole backlog.

    It has the parameter `virtual_time`.
    """
    backlogged, wanted = _backlogged_tenants(), union_all(*(select(literal(family).label("family")) for family in families)).cte("wanted")
    rank = select(jobs.c.rank).where(_waiting(backlogged.c.tenant, wanted.c.family, missing)).order_by(jobs.c.rank, jobs.c.id).limit(1)
    heads = (
        select(backlogged.c.tenant, wanted.c.family, rank.correlate(backlogged, wanted).scalar_subquery().label("rank"))
        .select_from(backlogged.join(wanted, true()))
        .where(backlogged.c.tenant.is_not(None))
        .cte("heads")
    )
    start = _later(bindparam("virtual_time", type_=Double), func.coalesce(tenants.c.finish_tag, 0.0)).label("start")
    return (
        select(heads.c.tenant, heads.c.family, start, WEIGHT.label("weight"))
        .select_from(heads.outerjoin(tenants, tenants.c.tenant == heads.c.tenant))
        .where(heads.c.rank.is_not(None), _running(heads.c.tenant) < func.coalesce(tenants.c.max_running, max_running))
        .order_by(start, heads.c.rank, heads.c.tenant)
    )


def _backlogged_tenants() -> CTE:
    """Select the tenants with queued jobs, with one index lookup for each; the last row is null."""
    # All columns of the partial index of queued jobs, so that the planner takes none that also has the ended jobs.
    order = (jobs.c.tenant, jobs.c.family, jobs.c.rank, jobs.c.id)
    in_order = select(jobs.c.tenant).where(is_queued).order_by(*order).limit(1)
    backlogged = select(in_order.scalar_subquery().label("tenant")).cte("backlogged", recursive=True)
    following = in_order.where(jobs.c.tenant > backlogged.c.tenant).correlate(backlogged).scalar_subquery()
    return backlogged.union_all(select(following).where(backlogged.c.tenant.is_not(None)))


def _waiting(tenant: Any, family: Any, missing: frozenset[str]) -> ColumnElement[bool]:
    can_run = (~_needs(place) for place in sorted(missing))
    return and_(is_queued, jobs.c.tenant == tenant, jobs.c.family == family, jobs.c.not_before <= Clock(), *can_run)


def _needs(place: str) -> ColumnElement[bool]:
    """Return the condition that a job has a step at FAMILY.STAGE. No index serves it: a claim reads past the jobs that it excludes."""
    family, _, stage = place.rpartition(".")
    work = func.coalesce(jobs.c.work, "")  # rows of format 1 may have none
    is_own = and_(jobs.c.family == family, work.contains(mark_of(stage), autoescape=True))
    return or_(is_own, work.contains(mark_of(place), autoescape=True))


def _running(tenant: ColumnElement[str]) -> ScalarSelect[int]:
    return select(func.count()).select_from(jobs).where(is_claimed, jobs.c.tenant == tenant).scalar_subquery()


def _claimed(owner: str, lease_seconds: float) -> dict[str, Any]:
    return {
        "status": IN_PROGRESS,
        "owner": owner,
        "attempt": jobs.c.attempt + 1,
        "started_at": func.coalesce(jobs.c.started_at, Clock()),
        "lease_until": Clock() + lease_seconds,
    }


def _charge(connection: Connection, job: Job, *, start: float, weight: float) -> None:
    finish = start + job.cost / weight
    upsert(connection, tenants, {"tenant": job.tenant, "finish_tag": finish}, change={"finish_tag": finish})
    connection.execute(update(fairness).values(virtual_time=start))


def _time_without_debts(connection: Connection) -> float | None:
    """If the queue is empty and a tenant is ahead, return the virtual time from which all start equally (the end of a busy period).

    Otherwise a tenant that had used an idle machine would later wait behind another one's whole backlog.
    """
    waits = select(literal_column("1")).select_from(jobs).where(is_queued).exists()
    latest = select(func.max(tenants.c.finish_tag)).scalar_subquery()
    return connection.scalar(select(latest).select_from(fairness).where(~waits, latest > fairness.c.virtual_time))


def _later(one: ColumnElement[float], other: ColumnElement[float]) -> ColumnElement[float]:
    return case((one > other, one), else_=other)
