"""Read the values of Prometheus gauges from the database: how many jobs wait, for how long, and how much is stored."""

from collections import defaultdict
from dataclasses import dataclass
from typing import TypedDict

from sqlalchemy import case, func, literal, select

from deployments.jobs.db.clock import Clock
from deployments.jobs.db.database import Database
from deployments.jobs.records import COMPLETED, FAILED, IN_PROGRESS, QUEUED
from deployments.jobs.tables import (
    batches,
    cached_bytes,
    ended_jobs,
    files,
    has_its_inputs,
    is_claimed,
    is_interactive,
    is_paused,
    is_queued,
    is_unfinished_batch,
    jobs,
    outbox,
    queued_at,
)

# The two states of an undelivered webhook: another attempt is scheduled, or no more attempts will be made.
WAITING = "waiting"
GIVEN_UP = "given_up"

RECENT_SECONDS = 900  # how far back ended jobs are counted; the alert on failures uses the same window


class ModelJobs(TypedDict):
    """Counts a model's queued and running jobs, and the jobs that have ended in the last 15 minutes."""

    queued: int
    in_progress: int
    completed: int
    failed: int


def zero_job_counts() -> ModelJobs:
    return ModelJobs(queued=0, in_progress=0, completed=0, failed=0)


@dataclass(frozen=True)
class QueueSnapshot:
    """Holds the job counts of each model family, and whether the queue is paused. The counts include the jobs of batches."""

    jobs: dict[str, ModelJobs]
    is_paused: bool


@dataclass(frozen=True)
class Gauges:
    """Holds the gauges' values.

    A batch is an uploaded file in which each line is a request. The jobs of batches are counted only in `batch_lines`.
    """

    jobs: dict[tuple[str, str], int]  # the number of queued or running jobs, by (family, status)
    oldest: dict[str, float]  # seconds that the oldest queued job has waited, by family
    webhooks: dict[str, int]  # the number of undelivered webhooks, by state
    kept_bytes: int  # size of the result cache
    batch_lines: int  # the number of batch lines that have no result yet
    file_bytes: int  # total size of the files under /v1/files
    oldest_claimed: dict[str, float]  # seconds since a dispatcher first claimed the oldest job that is still claimed, by family


class GaugeReader:
    """Counts rows in the database. Every count uses an index, so old jobs do not slow it down."""

    def __init__(self, database: Database) -> None:
        self._database = database

    def read_queue_snapshot(self) -> QueueSnapshot:
        """Count jobs by the status that clients see."""
        family = jobs.c.family
        waiting = select(family, literal(QUEUED), func.count()).where(is_queued).group_by(family)
        shown = case((jobs.c.begun, IN_PROGRESS), else_=QUEUED)  # a claimed job is shown as queued until a stage has begun
        claimed = select(family, shown, func.count()).where(is_claimed).group_by(family, jobs.c.begun)
        ends = (ended_jobs.c.family, ended_jobs.c.status)
        ended = select(*ends, func.count()).where(ends[1].in_((COMPLETED, FAILED))).group_by(*ends)
        counts: dict[str, ModelJobs] = defaultdict(zero_job_counts)
        with self._database.read() as connection:
            now, paused = connection.execute(select(Clock(), is_paused)).one()
            recent = ended.where(ended_jobs.c.ended_at > now - RECENT_SECONDS)
            for query in (waiting, claimed, recent):
                for name, status, number in connection.execute(query):
                    counts[name][status] += number
        return QueueSnapshot(dict(counts), bool(paused))

    def read(self) -> Gauges:
        # A job may wait long for other videos on an idle server. Its wait in the queue begins when it has them.
        since = case((~has_its_inputs, Clock()), (jobs.c.attempt == 0, jobs.c.not_before), else_=queued_at)
        waiting = select(jobs.c.family, func.count(), Clock() - func.min(since)).where(is_queued, is_interactive)
        age = Clock() - func.min(jobs.c.started_at)
        claimed = select(jobs.c.family, jobs.c.begun, func.count(), age).where(is_claimed, is_interactive)
        events = select(func.count(outbox.c.due_at), func.count())
        lines = select(func.sum(batches.c.total - batches.c.completed - batches.c.failed)).where(is_unfinished_batch)
        sums = (cached_bytes, lines, select(func.sum(files.c.bytes)))
        counts: dict[tuple[str, str], int] = {}
        oldest: dict[str, float] = {}
        oldest_claimed: dict[str, float] = {}
        with self._database.read() as connection:
            for family, number, seconds in connection.execute(waiting.group_by(jobs.c.family)):
                counts[family, QUEUED] = number
                oldest[family] = float(seconds)
            for family, has_begun, number, seconds in connection.execute(claimed.group_by(jobs.c.family, jobs.c.begun)):
                status = IN_PROGRESS if has_begun else QUEUED  # the status that clients see
                counts[family, status] = counts.get((family, status), 0) + number
                oldest_claimed[family] = max(oldest_claimed.get(family, 0.0), float(seconds or 0))
            due, all_events = connection.execute(events).one()
            totals = connection.execute(select(*(each.scalar_subquery() for each in sums))).one()
        kept_bytes, batch_lines, file_bytes = (int(total or 0) for total in totals)
        webhooks = {WAITING: due, GIVEN_UP: all_events - due}
        return Gauges(counts, oldest, webhooks, kept_bytes, batch_lines, file_bytes, oldest_claimed)
