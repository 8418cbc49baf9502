"""Record and query statistics of ended jobs: their number, times, GPU seconds, cost and errors.

When a job ends, the same transaction writes rows for the job, for its steps, and for its findings. A finding is a
possible defect that was detected in the video, such as black frames. These rows remain when the job is deleted.

Each query reads these rows, and not precomputed totals: percentiles cannot be added up, and a changed GPU price must
apply to old jobs too.
"""

from collections.abc import Sequence
from dataclasses import dataclass
from datetime import date, timedelta
from typing import Any

from sqlalchemy import ColumnElement, Connection, Table, and_, case, delete, func, insert, not_, select, true

from deployments.jobs.db.clock import Clock
from deployments.jobs.db.database import Database, Upsert
from deployments.jobs.db.index_hints import Unindexed
from deployments.jobs.records import CANCELLED, COMPLETED, FAILED, Job, StepReceipt
from deployments.jobs.tables import as_storable, ended_findings, ended_jobs, ended_metadata, ended_steps
from deployments.scheduling.job_priority import JobClass

DAY = 86_400  # in seconds
HOUR = 3600
EPOCH = date(1970, 1, 1)  # the tables store a day as the number of days since this date
ADD_JOBS = insert(ended_jobs)
ADD_STEPS = insert(ended_steps)
ADD_METADATA = Upsert(ended_metadata, lambda new: {"day": new.day})  # a retry through 0.4.0 leaves the rows of the earlier end
ADD_FINDINGS = insert(ended_findings)


@dataclass(frozen=True)
class Day:
    """Jobs that ended on this day (UTC), by status."""

    day: date
    completed: int
    failed: int
    cancelled: int


@dataclass(frozen=True)
class Spread:
    """Count, median and 95th percentile (nearest rank), in seconds; null if the count is 0."""

    count: int
    p50_seconds: float | None
    p95_seconds: float | None


EMPTY_SPREAD = Spread(0, None, None)


@dataclass(frozen=True)
class StageTimes:
    """Times of one stage. `ran` is the time that its steps took. `waited` is the time that they waited for the stage.

    `waited` leaves out the steps of batch jobs.
    `cache_hits` counts the steps whose results came from the result cache.
    """

    stage: str
    ran: Spread
    cache_hits: int
    waited: Spread


@dataclass(frozen=True)
class FamilyTimes:
    """Times of a model's jobs, leaving out batch jobs, and the times of the model's stages.

    `waited` is the time in the queue, until a dispatcher claimed the job. `waited_at_stages` is the time that the job
    then waited for replicas. `completed` is the time from its creation to its completion.
    """

    family: str
    waited: Spread
    completed: Spread
    stages: tuple[StageTimes, ...]
    waited_at_stages: Spread


@dataclass(frozen=True)
class Usage:
    """What a tenant's jobs of one model used. `cost` is their predicted work; a cancelled job counts only the part that was done.

    `money` is null if no GPU price is configured.
    """

    tenant: str
    family: str
    jobs: int
    replica_seconds: float
    gpu_seconds: float
    cost: float
    money: float | None


@dataclass(frozen=True)
class Failure:
    """The number of a model's jobs that failed with this code."""

    family: str
    code: str
    count: int


@dataclass(frozen=True)
class Noticed:
    """The number of a model's finished videos in which the technical check noticed this kind of thing."""

    family: str
    kind: str
    count: int


@dataclass(frozen=True)
class Analytics:
    """Jobs that ended from `since` to `until` (days in UTC, both included), of one tenant, or of all if `tenant` is null."""

    since: date
    until: date
    tenant: str | None
    gpu_hour_price: float | None
    days: tuple[Day, ...]
    families: tuple[FamilyTimes, ...]
    usage: tuple[Usage, ...]
    failures: tuple[Failure, ...]
    findings: tuple[Noticed, ...]


def record_ended(connection: Connection, ended: Sequence[Job]) -> None:
    """Add the rows of jobs that have ended. Call it in the transaction that ends them, so that each job counts once."""
    if ended:
        connection.execute(ADD_JOBS, [_job_row(job) for job in ended])
    if steps := [_step_row(job, place, receipt) for job in ended for place, receipt in enumerate(job.receipts)]:
        connection.execute(ADD_STEPS, steps)
    if findings := [_finding_row(job, finding["kind"]) for job in ended for finding in (job.output or {}).get("findings") or ()]:
        connection.execute(ADD_FINDINGS, findings)
    if metadata := [row for job in ended for row in _metadata_rows(job)]:
        ADD_METADATA(connection, metadata)


def _job_row(job: Job) -> dict[str, Any]:
    return {
        "id": job.id,
        "day": int(job.ended_at // DAY),
        "ended_at": job.ended_at,
        "tenant": job.tenant,
        "family": job.family,
        "pipeline": job.pipeline,
        "key_id": job.key_id,
        "end_user": job.end_user,
        "status": job.status,
        "error": (job.error or {}).get("code"),
        "wait_seconds": None if job.started_at is None or job.job_class is JobClass.BATCH else job.started_at - job.queued_at,
        "total_seconds": job.ended_at - job.queued_at,
        "cost": _counted_cost(job),
    }


def _counted_cost(job: Job) -> float:
    """A failed job may have been tried several times, and counts whole. One that never got its input has not been tried."""
    if job.waiting_for:
        return 0.0
    return job.cost * job.progress.get("percent", 0) / 100 if job.status == CANCELLED else job.cost


def _step_row(job: Job, place: int, receipt: StepReceipt) -> dict[str, Any]:
    """A receipt that an older version wrote may lack fields, which must not keep a job from ending."""
    return {
        "job": job.id,
        "place": place,
        "day": int(job.ended_at // DAY),
        "tenant": job.tenant,
        "family": job.family,
        "stage": receipt.get("stage", ""),
        "queued_seconds": receipt.get("queued_seconds", 0.0),
        "run_seconds": receipt.get("run_seconds", 0.0),
        "gpus": receipt.get("gpus", 0),
        "cache_hit": receipt.get("cache_hit", False),
    }


def _metadata_rows(job: Job) -> list[dict[str, Any]]:
    """Two keys that differ only in characters which a database refuses become one row: a second would keep the job from ending."""
    values = {as_storable(key): value for key, value in job.metadata.items()}
    return [{"job": job.id, "key": key, "value": value, "day": int(job.ended_at // DAY)} for key, value in values.items()]


def _finding_row(job: Job, kind: str) -> dict[str, Any]:
    return {"job": job.id, "kind": kind, "day": int(job.ended_at // DAY), "tenant": job.tenant, "family": job.family}


class EndedJobs:
    """Queries over ended jobs."""

    def __init__(self, database: Database, *, gpu_hour_price: float | None = None) -> None:
        self._database = database
        self._price = gpu_hour_price

    def analyse(self, days: int, tenant: str | None = None, last_day: date | None = None) -> Analytics:
        """Analyse the given number of days up to today or `last_day`, for one tenant or for all."""
        with self._database.read() as connection:
            until = _today(connection) if last_day is None else (last_day - EPOCH).days
            since = until - days + 1
            jobs, steps, findings = (_within(table, since, until, tenant) for table in (ended_jobs, ended_steps, ended_findings))
            return Analytics(
                since=_date(since),
                until=_date(until),
                tenant=tenant,
                gpu_hour_price=self._price,
                days=_days(connection, jobs, range(since, until + 1)),
                families=_families(connection, jobs, steps),
                usage=_usage(connection, jobs, steps, price=self._price),
                failures=_failures(connection, jobs),
                findings=_findings(connection, findings),
            )

    def purge(self, kept_days: int) -> int:
        """Delete the rows of jobs that ended more than `kept_days` ago, and return how many jobs."""
        with self._database.write() as connection:
            last = _today(connection) - kept_days
            for table in (ended_steps, ended_findings, ended_metadata):
                connection.execute(delete(table).where(table.c.day <= last))
            return connection.execute(delete(ended_jobs).where(ended_jobs.c.day <= last)).rowcount


def _today(connection: Connection) -> int:
    return int(connection.execute(select(Clock())).scalar_one() // DAY)


def _date(day: int) -> date:
    return EPOCH + timedelta(days=day)


def _within(table: Table, since: int, until: int, tenant: str | None) -> ColumnElement[bool]:
    whose = () if tenant is None else (table.c.tenant == tenant,)
    return and_(table.c.day.between(since, until), *whose)


def _days(connection: Connection, jobs: ColumnElement[bool], days: range) -> tuple[Day, ...]:
    """Return one record for each day, also for those without jobs."""
    columns = ended_jobs.c.day, ended_jobs.c.status
    rows = connection.execute(select(*columns, func.count()).where(jobs).group_by(*columns))
    counts = {(day, status): count for day, status, count in rows}
    return tuple(Day(_date(day), *(counts.get((day, status), 0) for status in (COMPLETED, FAILED, CANCELLED))) for day in days)


def _families(connection: Connection, jobs: ColumnElement[bool], steps: ColumnElement[bool]) -> tuple[FamilyTimes, ...]:
    family = (ended_jobs.c.family,)
    stage = (ended_steps.c.family, ended_steps.c.stage)
    timed = and_(jobs, ended_jobs.c.wait_seconds.is_not(None))
    waited = _spreads(connection, family, ended_jobs.c.wait_seconds, timed)
    completed = _spreads(connection, family, ended_jobs.c.total_seconds, and_(timed, ended_jobs.c.status == COMPLETED))
    ran = _spreads(connection, stage, ended_steps.c.run_seconds, and_(steps, not_(ended_steps.c.cache_hit)))
    hits = _counts(connection, stage, and_(steps, ended_steps.c.cache_hit))
    timed_steps = and_(timed, ended_steps.c.job == ended_jobs.c.id)
    computed = and_(timed_steps, not_(ended_steps.c.cache_hit))
    queued = _spreads(connection, stage, ended_steps.c.queued_seconds, computed)
    at_stages = _waits_at_stages(connection, timed_steps)
    stages: dict[str, list[StageTimes]] = {}
    for key in sorted(ran.keys() | hits.keys()):
        of, name = key
        times = StageTimes(name, ran.get(key, EMPTY_SPREAD), hits.get(key, 0), queued.get(key, EMPTY_SPREAD))
        stages.setdefault(of, []).append(times)
    return tuple(
        FamilyTimes(
            family=of,
            waited=waited.get((of,), EMPTY_SPREAD),
            completed=completed.get((of,), EMPTY_SPREAD),
            stages=tuple(stages.get(of, ())),
            waited_at_stages=at_stages.get((of,), EMPTY_SPREAD),
        )
        for of in sorted(stages.keys() | {of for (of,) in (*waited, *completed)})
    )


def _waits_at_stages(connection: Connection, steps: ColumnElement[bool]) -> dict[tuple[Any, ...], Spread]:
    """Return by family the waits of each job's steps together."""
    waits = func.sum(ended_steps.c.queued_seconds)
    # Steps can wait side by side, but a job waits no longer than it lasts.
    lasted = ended_jobs.c.total_seconds - ended_jobs.c.wait_seconds
    seconds = case((waits < lasted, waits), else_=lasted).label("seconds")
    by_job = select(ended_jobs.c.family, seconds).where(steps).group_by(Unindexed(ended_jobs.c.id)).subquery()
    return _spreads(connection, (by_job.c.family,), by_job.c.seconds, true())


def _usage(connection: Connection, jobs: ColumnElement[bool], steps: ColumnElement[bool], *, price: float | None) -> tuple[Usage, ...]:
    by_jobs = (ended_jobs.c.tenant, ended_jobs.c.family)
    by_steps = (ended_steps.c.tenant, ended_steps.c.family)
    seconds = func.sum(ended_steps.c.run_seconds), func.sum(ended_steps.c.run_seconds * ended_steps.c.gpus)
    rows = connection.execute(select(*by_steps, *seconds).where(steps).group_by(*by_steps))
    took = {(tenant, family): (float(replicas), float(gpus)) for tenant, family, replicas, gpus in rows}
    asked = select(*by_jobs, func.count(), func.sum(ended_jobs.c.cost)).where(jobs).group_by(*by_jobs).order_by(*by_jobs)
    found: list[Usage] = []
    for tenant, family, count, cost in connection.execute(asked):
        replicas, gpus = took.get((tenant, family), (0.0, 0.0))
        found.append(Usage(tenant, family, count, replicas, gpus, float(cost), None if price is None else gpus * price / HOUR))
    return tuple(found)


def _failures(connection: Connection, jobs: ColumnElement[bool]) -> tuple[Failure, ...]:
    """Return error codes, the most frequent first."""
    found = _counts(connection, (ended_jobs.c.family, ended_jobs.c.error), and_(jobs, ended_jobs.c.status == FAILED))
    return tuple(Failure(family, code or "unknown", count) for (family, code), count in sorted(found.items(), key=lambda item: -item[1]))


def _findings(connection: Connection, findings: ColumnElement[bool]) -> tuple[Noticed, ...]:
    """Return kinds of findings, the most frequent first."""
    found = _counts(connection, (ended_findings.c.family, ended_findings.c.kind), findings)
    return tuple(Noticed(family, kind, count) for (family, kind), count in sorted(found.items(), key=lambda item: -item[1]))


def _counts(connection: Connection, keys: Sequence[ColumnElement[Any]], where: ColumnElement[bool]) -> dict[tuple[Any, ...], int]:
    return {
        tuple(key): count for *key, count in connection.execute(select(*keys, func.count()).where(where).group_by(*keys).order_by(*keys))
    }


def _spreads(
    connection: Connection, keys: Sequence[ColumnElement[Any]], value: ColumnElement[Any], where: ColumnElement[bool]
) -> dict[tuple[Any, ...], Spread]:
    """Return percentiles by key, with the nearest-rank method. It compares integers, so that both databases give the same result."""
    rank = func.row_number().over(partition_by=keys, order_by=value)
    of = func.count().over(partition_by=keys)
    ranked = select(*keys, value.label("value"), rank.label("rank"), of.label("of")).where(where).subquery().c
    p50, p95 = (func.min(case((ranked.rank * 100 >= ranked.of * percent, ranked.value))) for percent in (50, 95))
    groups = [ranked[str(key.key)] for key in keys]
    found = connection.execute(select(*groups, func.count(), p50, p95).group_by(*groups))
    return {tuple(key): Spread(count, float(half), float(maximum)) for *key, count, half, maximum in found}
