"""Read from the tables what Prometheus calls gauges: how much waits, for how long, and how much is kept."""

from dataclasses import dataclass

from sqlalchemy import func, select

from deployments.jobs.clock import Clock
from deployments.jobs.database import Database
from deployments.jobs.records import IN_PROGRESS, QUEUED
from deployments.jobs.tables import batches, cached_bytes, files, is_claimed, is_interactive, is_queued, is_unended, jobs, outbox

WAITING, GIVEN_UP = "waiting", "given_up"


@dataclass(frozen=True)
class Gauges:
    """Jobs by (family, status), seconds that each family's oldest queued job has waited, webhooks by state, bytes of the step cache.

    `batch_lines` have no result yet; their jobs are not among the others. `file_bytes` are those of the batches' files.
    `oldest_claimed` has the seconds since the first claim of each family's oldest claimed job.
    """

    jobs: dict[tuple[str, str], int]
    oldest: dict[str, float]
    webhooks: dict[str, int]
    kept_bytes: int
    batch_lines: int
    file_bytes: int
    oldest_claimed: dict[str, float]


class GaugeReader:
    """Counts rows in the database. Every count uses an index of live jobs, so ended ones cost nothing."""

    def __init__(self, database: Database) -> None:
        self._database = database

    def read(self) -> Gauges:
        waiting = select(jobs.c.family, func.count(), Clock() - func.min(jobs.c.created_at)).where(is_queued, is_interactive)
        age = Clock() - func.min(jobs.c.started_at)
        claimed = select(jobs.c.family, jobs.c.begun, func.count(), age).where(is_claimed, is_interactive)
        events = select(func.count(outbox.c.due_at), func.count())
        lines = select(func.sum(batches.c.total - batches.c.completed - batches.c.failed)).where(is_unended)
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
