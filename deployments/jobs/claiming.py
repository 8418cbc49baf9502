"""Claim the next job, so that tenants share the replicas by cost and weight.

This is start-time fair queueing (Goyal, Vin and Cheng, 1997):

    virtual time  start tag of the job that was claimed last
    start tag     of a tenant: the virtual time, or the finish tag of its last job if that is later; the smallest is served next
    finish tag    of a job: its tenant's start tag + cost / weight

A new tenant is served next, and nobody collects turns by staying away. Tags are computed when a job is claimed, not when it is created. So
no tags of waiting jobs change when a tenant comes, or a job gets another priority or is cancelled. Within a tenant jobs are ordered by
rank: creation time minus a head start in seconds for their priority.

The jobs of batches have no part in this. They are claimed for slots of their own: of the tenant that has the fewest jobs running for its
weight, the one with the earliest deadline.
"""

from collections import Counter
from collections.abc import Mapping, Sequence
from functools import cache, lru_cache
from typing import Any, NamedTuple

from sqlalchemy import (
    CTE,
    ColumnElement,
    Connection,
    Double,
    Row,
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
    type_coerce,
    union_all,
    update,
)
from sqlalchemy.sql.dml import ReturningUpdate

from deployments.config.settings import QueueArgs
from deployments.jobs.clock import Clock
from deployments.jobs.database import Upsert
from deployments.jobs.records import IN_PROGRESS, Claimed, Job
from deployments.jobs.tables import batches, fairness, is_claimed, is_ordinary, is_queued, is_unended, jobs, tenants
from deployments.jobs.transitions import apply, change
from deployments.jobs.work import mark_of

VIRTUAL_TIME = select(fairness.c.virtual_time).with_for_update()
SET_TIME = update(fairness)
CHARGE = Upsert(tenants, lambda new: {"finish_tag": new.finish_tag})
WEIGHT = func.coalesce(tenants.c.weight, 1.0)  # a tenant's share, relative to the others
_latest = select(func.max(tenants.c.finish_tag)).scalar_subquery()
# Whether a job waits, the latest finish tag if it is ahead of the virtual time, and whether a batch is live.
BACKLOG = select(
    select(literal_column("1")).select_from(jobs).where(is_queued, is_ordinary).exists(),
    case((_latest > fairness.c.virtual_time, _latest)),
    select(batches.c.id).where(is_unended).exists(),
).select_from(fairness)
FRONT, SAMPLED = 1000, 100  # of a long queue the first so many jobs are listed, and then each so-manieth of a tenant


class Waiting(NamedTuple):
    """A queued job. The next one has place 1."""

    id: str
    tenant: str
    rank: float
    place: int


def claim_some(
    connection: Connection,
    owner: str,
    *,
    lease_seconds: float,
    slots: Mapping[str, int],
    limits: QueueArgs,
    most: int,
    missing: frozenset[str] = frozenset(),
) -> Claimed:
    """Claim for `owner` the next jobs that need no `missing` FAMILY.STAGE: of each family as many as it has `slots`, in all `most`."""
    free, claimed = Counter(slots), list[Job]()

    def turns(virtual_time: float) -> Sequence[Row[str, str, float, float]]:
        statement = _turns(tuple(sorted(+free)), missing, limits.max_running)
        return connection.execute(statement, {"virtual_time": virtual_time}).all()

    # Most looks find nothing, and take no lock: a dispatcher whose host vanishes while it has this one holds up all claims and creations.
    waits, debt, has_batches = connection.execute(BACKLOG).one()
    if not (turns(0.0) if waits else debt):
        return Claimed([], bool(waits), bool(has_batches))
    virtual_time = before = connection.scalars(VIRTUAL_TIME).one()
    while +free and len(claimed) < most:
        for turn in turns(virtual_time):
            whose = {"of_tenant": turn.tenant, "of_family": turn.family}
            if found := apply(connection, _claim_first(missing), **whose, owner=owner, seconds=lease_seconds):
                break
        else:
            break
        (job,) = found
        if job.attempt == 1:  # the tenant does not pay for lost workers
            CHARGE(connection, {"tenant": job.tenant, "finish_tag": turn.start + job.cost / turn.weight})
            virtual_time = turn.start
        claimed.append(job)
        free[job.family] -= 1
    waits, debt, has_batches = connection.execute(BACKLOG).one()
    if not waits and debt and +free and len(claimed) < most:
        # A busy period ends, and all start equally. Else a tenant that had used an idle machine would wait behind another's whole backlog.
        virtual_time = debt
    if virtual_time != before:
        connection.execute(SET_TIME, {"virtual_time": virtual_time})
    return Claimed(claimed, bool(waits), bool(has_batches))


def claim_of_batches(
    connection: Connection, owner: str, *, lease_seconds: float, families: Sequence[str], limits: QueueArgs, missing: frozenset[str]
) -> Job | None:
    """Claim for `owner` the next job of a batch that is of one of the `families`, and needs no `missing` FAMILY.STAGE."""
    for turn in connection.execute(_turns(tuple(sorted(families)), missing, limits.max_running, of_batches=True)).all():
        whose = {"of_tenant": turn.tenant, "of_family": turn.family}
        if found := apply(connection, _claim_first(missing, of_batches=True), **whose, owner=owner, seconds=lease_seconds):
            return found[0]
    return None


def count_waiting_for(connection: Connection, places: Sequence[str]) -> dict[str, int]:
    """Count the queued jobs that need each FAMILY.STAGE."""
    counts = select(*(func.count().filter(needs_stage(place)) for place in places)).select_from(jobs).where(is_queued)
    return dict(zip(places, connection.execute(counts).one(), strict=True))


def queue_order(connection: Connection) -> list[Waiting]:
    """Return queued jobs in the order of claims, if no other job is created: the FRONT, and of each tenant samples and both ends."""
    return [Waiting(*row) for row in connection.execute(_queue_order())]


@cache
def _queue_order() -> Select[str, str, float, int]:
    own: dict[str, Any] = {"partition_by": jobs.c.tenant, "order_by": (jobs.c.rank, jobs.c.id)}
    before = func.sum(case((jobs.c.attempt == 0, jobs.c.cost), else_=0.0)).over(**own, rows=(None, -1))
    start = _later(fairness.c.virtual_time, func.coalesce(tenants.c.finish_tag, 0.0)) + func.coalesce(before, 0.0) / WEIGHT
    is_sample = or_(func.row_number().over(**own) % SAMPLED == 1, func.lead(jobs.c.id).over(**own).is_(None))
    queue = jobs.outerjoin(tenants, tenants.c.tenant == jobs.c.tenant).join(fairness, true())
    tagged = select(jobs.c.id, jobs.c.tenant, jobs.c.rank, start.label("start"), is_sample.label("is_sample"))
    job = tagged.select_from(queue).where(is_queued, is_ordinary).subquery().c
    place = func.row_number().over(order_by=(job.start, job.rank, job.tenant, job.id)).label("place")
    placed = select(job.id, job.tenant, job.rank, job.is_sample, place).subquery().c
    return select(placed.id, placed.tenant, placed.rank, placed.place).where(or_(placed.place <= FRONT, placed.is_sample)).order_by("place")


@lru_cache
def _turns(
    families: Sequence[str], missing: frozenset[str], max_running: int, *, of_batches: bool = False
) -> Select[str, str, float, float]:
    """Select the tenants and families that have a job which may run, the next one first. Reads one job of each, not the whole backlog.

    Unless it is `of_batches`, it has the parameter `virtual_time`.
    """
    backlogged, wanted = _backlogged_tenants(), union_all(*(select(literal(family).label("family")) for family in families)).cte("wanted")
    order = _order(of_batches=of_batches)
    rank = select(order[0]).where(_waiting(backlogged.c.tenant, wanted.c.family, missing, of_batches=of_batches)).order_by(*order).limit(1)
    heads = (
        select(backlogged.c.tenant, wanted.c.family, rank.correlate(backlogged, wanted).scalar_subquery().label("rank"))
        .select_from(backlogged.join(wanted, true()))
        .where(backlogged.c.tenant.is_not(None))
        .cte("heads")
    )
    running = _running(heads.c.tenant, of_batches=of_batches)
    tag = _later(bindparam("virtual_time", type_=Double), func.coalesce(tenants.c.finish_tag, 0.0))
    start = (type_coerce(running / WEIGHT, Double[float]()) if of_batches else tag).label("start")
    return (
        select(heads.c.tenant, heads.c.family, start, WEIGHT.label("weight"))
        .select_from(heads.outerjoin(tenants, tenants.c.tenant == heads.c.tenant))
        .where(heads.c.rank.is_not(None), running < func.coalesce(tenants.c.max_running, max_running))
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


def _order(*, of_batches: bool) -> list[ColumnElement[Any]]:
    """Return the columns that order the jobs of one tenant."""
    return [*([jobs.c.deadline] if of_batches else []), jobs.c.rank, jobs.c.id]


def _waiting(tenant: Any, family: Any, missing: frozenset[str], *, of_batches: bool) -> ColumnElement[bool]:
    kind, can_run = ~is_ordinary if of_batches else is_ordinary, (~needs_stage(place) for place in sorted(missing))
    return and_(is_queued, kind, jobs.c.tenant == tenant, jobs.c.family == family, jobs.c.not_before <= Clock(), *can_run)


def needs_stage(place: str) -> ColumnElement[bool]:
    """Return the condition that a job has a step at FAMILY.STAGE. No index serves it: a claim reads past the jobs that it excludes."""
    family, _, stage = place.rpartition(".")
    work = func.coalesce(jobs.c.work, "")  # rows of format 1 may have none
    is_own = and_(jobs.c.family == family, work.contains(mark_of(stage), autoescape=True))
    return or_(is_own, work.contains(mark_of(place), autoescape=True))


def _running(tenant: ColumnElement[str], *, of_batches: bool) -> ScalarSelect[int]:
    """Count a tenant's claimed jobs. Those of batches count only against batches."""
    counted = select(func.count()).select_from(jobs).where(is_claimed, jobs.c.tenant == tenant)
    return (counted if of_batches else counted.where(is_ordinary)).scalar_subquery()


@lru_cache
def _claim_first(missing: frozenset[str], *, of_batches: bool = False) -> ReturningUpdate[Any]:
    """Build the claim of the first job `of_tenant` and `of_family`, by an `owner` for some `seconds`."""
    waiting = _waiting(bindparam("of_tenant"), bindparam("of_family"), missing, of_batches=of_batches)
    # `skip_locked`: somebody may be cancelling the job right now.
    first = select(jobs.c.id).where(waiting).order_by(*_order(of_batches=of_batches)).limit(1).with_for_update(skip_locked=True)
    claimed = {
        "status": IN_PROGRESS,
        "attempt": jobs.c.attempt + 1,
        "started_at": func.coalesce(jobs.c.started_at, Clock()),
        "lease_until": Clock() + bindparam("seconds", type_=Double),
    }
    return change(jobs.c.id == first.scalar_subquery(), claimed)


def _later(one: ColumnElement[float], other: ColumnElement[float]) -> ColumnElement[float]:
    return case((one > other, one), else_=other)
