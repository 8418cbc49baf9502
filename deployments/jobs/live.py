"""Read queued and running ("live") jobs, and completed ones, for autoscaling, estimates and timelines.

A job's `work` is a JSON text that lists its steps, each with its stage and its amount of compute (see `work.py`).
A `deadline` is that of the job's batch, in Unix seconds, or None for a job outside a batch.
While the queue is paused, waiting jobs and lines are left out.
"""

from collections.abc import Sequence
from dataclasses import dataclass
from typing import Any

from sqlalchemy import bindparam, func, literal_column, select

from deployments.jobs.batches import DEFERRED
from deployments.jobs.db.clock import Clock
from deployments.jobs.db.database import Database
from deployments.jobs.records import COMPLETED, Job, StepReceipt
from deployments.jobs.tables import batch_lines, batches, is_claimed, is_paused, is_queued, is_unfinished_batch, jobs
from deployments.jobs.transitions import JOB_COLUMNS

_is_new = jobs.c.attempt == literal_column("0")  # the job has never been claimed
_has_work = jobs.c.work.is_not(None)  # its work is recorded, which older releases did not do
_started = select(jobs.c.family, jobs.c.work, jobs.c.stages, jobs.c.progress, jobs.c.deadline).where(_has_work)
# The number of queued jobs that have never been claimed, grouped by family, work and deadline.
_new = select(jobs.c.family, jobs.c.work, func.count(), jobs.c.deadline).where(is_queued, _is_new, _has_work, ~is_paused)
NEW = _new.group_by(jobs.c.family, jobs.c.work, jobs.c.deadline)
# For each deadline of a running batch: the lines that have no job yet, and the seconds that remain.
# Such lines are either not read from the file yet, or deferred for a later try.
_deferred = select(func.count()).where(batch_lines.c.batch == batches.c.id, batch_lines.c.place == DEFERRED).scalar_subquery()
UNREAD = (
    select(batches.c.deadline, func.sum(batches.c.total - batches.c.taken + _deferred), batches.c.deadline - Clock())
    .where(is_unfinished_batch, batches.c.outcome.is_(None), ~is_paused)
    .group_by(batches.c.deadline)
)
REQUEUED = _started.where(is_queued, ~_is_new, ~is_paused)  # jobs that are queued again after an attempt
CLAIMED = _started.where(is_claimed)
# The latest jobs that were completed after the time `at`, up to `most` of them.
COMPLETED_SINCE = (
    select(jobs.c.family, jobs.c.work, jobs.c.stages, jobs.c.completed_at)
    .where(jobs.c.completed_at > bindparam("at"), jobs.c.status == COMPLETED, _has_work)
    .order_by(jobs.c.completed_at.desc())
    .limit(bindparam("most"))
)


@dataclass(frozen=True)
class NewJobs:
    """The number of jobs of a family that need equal work and have never been claimed."""

    family: str
    work: str
    count: int
    deadline: float | None = None


@dataclass(frozen=True)
class StartedJob:
    """A live job that has been claimed: receipts of its finished steps, and progress of the current one."""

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
            counted = [NewJobs(*row) for row in connection.execute(NEW)]
            return counted, [StartedJob(*row) for started in (REQUEUED, CLAIMED) for row in connection.execute(started)]

    def unread(self) -> dict[float, UnreadLines]:
        """Return what the batches in progress have not read, by their deadlines."""
        with self._database.read() as connection:
            return {deadline: UnreadLines(int(lines), float(seconds)) for deadline, lines, seconds in connection.execute(UNREAD)}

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
