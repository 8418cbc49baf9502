"""Read jobs from the database for autoscaling, estimates and timelines. A job is "live" while it is queued or running.

A job's `work` is a JSON text that lists its steps, each with its stage and its amount of compute (see `work.py`).
A batch is a file with one request on each line. The lines are turned into jobs gradually.
A job's `deadline` is its batch's deadline in Unix seconds, or None for a job outside a batch.
While the queue is paused, the queries leave out waiting jobs and the lines that have no job yet.
"""

from collections.abc import Sequence
from dataclasses import dataclass
from typing import Any

from sqlalchemy import and_, bindparam, func, literal_column, select

from deployments.jobs.batches import DEFERRED
from deployments.jobs.db.clock import Clock
from deployments.jobs.db.database import Database
from deployments.jobs.records import COMPLETED, Job, StepReceipt
from deployments.jobs.tables import batch_lines, batches, has_its_inputs, is_claimed, is_paused, is_queued, is_unfinished_batch, jobs
from deployments.jobs.transitions import JOB_COLUMNS

_is_new = jobs.c.attempt == literal_column("0")  # the job has never been claimed
_has_work = jobs.c.work.is_not(None)  # false for jobs from older releases, which did not record `work`
_may_start = and_(~is_paused, has_its_inputs)  # the queue is not paused, and the job waits for no other video
# The columns of a `StartedJob`. The column `stages` holds the receipts.
_started = select(jobs.c.family, jobs.c.work, jobs.c.stages, jobs.c.progress, jobs.c.deadline).where(_has_work)
# The number of queued jobs that have never been claimed, grouped by family, work and deadline.
_new = select(jobs.c.family, jobs.c.work, func.count(), jobs.c.deadline).where(is_queued, _is_new, _has_work, _may_start)
NEW_JOB_COUNTS = _new.group_by(jobs.c.family, jobs.c.work, jobs.c.deadline)
# The number of a batch's lines that were read from its file, but are deferred for a later try.
_deferred = select(func.count()).where(batch_lines.c.batch == batches.c.id, batch_lines.c.place == DEFERRED).scalar_subquery()
# For each deadline of a running batch: the number of lines that have no job yet, and the seconds until the deadline.
# A line has no job yet if it has not been read (there are `total - taken` such lines), or if it is deferred.
UNREAD_LINE_COUNTS = (
    select(batches.c.deadline, func.sum(batches.c.total - batches.c.taken + _deferred), batches.c.deadline - Clock())
    .where(is_unfinished_batch, batches.c.outcome.is_(None), ~is_paused)
    .group_by(batches.c.deadline)
)
REQUEUED_JOBS = _started.where(is_queued, ~_is_new, _may_start)  # jobs that are queued again after an attempt
CLAIMED_JOBS = _started.where(is_claimed)
# The latest completed jobs. The parameter "at" is the time after which they completed, and "most" is their max number.
COMPLETED_SINCE = (
    select(jobs.c.family, jobs.c.work, jobs.c.stages, jobs.c.completed_at)
    .where(jobs.c.completed_at > bindparam("at"), jobs.c.status == COMPLETED, _has_work)
    .order_by(jobs.c.completed_at.desc())
    .limit(bindparam("most"))
)


@dataclass(frozen=True)
class NewJobs:
    """Counts the jobs that have never been claimed and have the same family, work and deadline."""

    family: str
    work: str
    count: int
    deadline: float | None = None


@dataclass(frozen=True)
class StartedJob:
    """A live job that was claimed at least once. It has the receipts of its finished steps, and the current step's progress."""

    family: str
    work: str
    receipts: list[StepReceipt]
    progress: dict[str, Any]
    deadline: float | None = None


@dataclass(frozen=True)
class UnreadLines:
    """The lines of a batch that have no job yet, and the seconds until its deadline."""

    lines: int
    seconds: float


@dataclass(frozen=True)
class CompletedJob:
    """A completed job, and the time of its end."""

    family: str
    work: str
    receipts: list[StepReceipt]
    at: float


class LiveJobs:
    """Queries over recent jobs. Those for work leave out the rows of older versions, which have none.

    They also leave out all that waits in a paused queue: replicas would be started for nothing.
    """

    def __init__(self, database: Database) -> None:
        self._database = database

    def read(self) -> tuple[list[NewJobs], list[StartedJob]]:
        """Return the live jobs of all tenants. New ones may be thousands, so the database counts them by their work."""
        with self._database.read() as connection:
            counted = [NewJobs(*row) for row in connection.execute(NEW_JOB_COUNTS)]
            return counted, [StartedJob(*row) for started in (REQUEUED_JOBS, CLAIMED_JOBS) for row in connection.execute(started)]

    def unread(self) -> dict[float, UnreadLines]:
        """Return what the batches in progress have not read, by their deadlines."""
        with self._database.read() as connection:
            return {
                deadline: UnreadLines(int(lines), float(seconds)) for deadline, lines, seconds in connection.execute(UNREAD_LINE_COUNTS)
            }

    def completed_since(self, at: float, *, limit: int) -> Sequence[CompletedJob]:
        """Return the latest jobs that were completed after this time, oldest first."""
        with self._database.read() as connection:
            rows = connection.execute(COMPLETED_SINCE, {"at": at, "most": limit}).all()
        return [CompletedJob(*row) for row in reversed(rows)]

    def latest(self, tenant: str | None, limit: int) -> list[Job]:
        """Return up to the given number of the oldest claimed jobs, and of the latest ended ones. None means all."""
        some = select(*JOB_COLUMNS).limit(limit)
        recency = jobs.c.completed_at
        if tenant is not None:
            some = some.where(jobs.c.tenant == tenant)
            recency = jobs.c.created_at  # by which a tenant's jobs are indexed
        claimed = some.where(is_claimed).order_by(jobs.c.started_at, jobs.c.id)
        ended = some.where(jobs.c.completed_at.is_not(None)).order_by(recency.desc())
        with self._database.read() as connection:
            rows = [*connection.execute(claimed), *connection.execute(ended)]
        return list({row.id: Job(*row) for row in rows}.values())  # one may have ended in between
