"""List and count the jobs of all tenants for an operator, and pause or resume the queue."""

from dataclasses import dataclass
from typing import TypedDict

from sqlalchemy import delete, func, select

from deployments.jobs.audit_log import AuditLog, NewAuditEntry
from deployments.jobs.db.clock import Clock
from deployments.jobs.db.database import Database, Upsert
from deployments.jobs.pages import read_page
from deployments.jobs.records import LIVE, Job
from deployments.jobs.retries import can_be_retried
from deployments.jobs.selection import Selection, is_live, shown_status
from deployments.jobs.tables import error_code, is_claimed, is_failed, jobs, pause
from deployments.jobs.tenants import PAUSED_TENANTS
from deployments.jobs.transitions import JOB_COLUMNS

# Pause the queue, by inserting the only row of the table `pause`, with the current time as `since`.
# If the row exists already, the lambda keeps its `since`.
PAUSE = Upsert(pause, lambda new: {"since": pause.c.since}, since=Clock())
# When the queue was paused (null if it is not), and the number of claimed jobs.
TOTALS = select(
    select(pause.c.since).scalar_subquery(),
    select(func.count()).select_from(jobs).where(is_claimed).scalar_subquery(),
)
# Each tenant's numbers of queued and running jobs, the busiest tenant first. There is one column for each status in
# LIVE. `shown_status` is the status that clients see: a claimed job counts as queued until a stage has begun it.
BY_TENANT = (
    select(jobs.c.tenant, *(func.count().filter(shown_status == each).label(each) for each in LIVE))
    .where(is_live)
    .group_by(jobs.c.tenant)
    .order_by(func.count().desc(), jobs.c.tenant)
)
# The number of failed jobs that can be retried, by model and error code, the most frequent first.
_causes = select(jobs.c.family.label("model"), error_code.label("error"))
_failed = _causes.where(is_failed, can_be_retried).subquery()
BY_ERROR = select(_failed, func.count().label("jobs")).group_by(*_failed.c).order_by(func.count().desc(), *_failed.c)


class TenantJobs(TypedDict):
    """The live jobs of a tenant."""

    tenant: str
    queued: int
    in_progress: int


class FailedJobs(TypedDict):
    """The number of a model's jobs that have failed with this code, and can be retried."""

    model: str
    error: str
    jobs: int


@dataclass(frozen=True)
class Overview:
    """The state of the queue. `tenants` and `failures` are sorted by their number of jobs, the largest first."""

    paused_at: float | None  # Unix time, or None if the queue is not paused
    claimed: int  # the number of jobs that dispatchers hold
    tenants: list[TenantJobs]
    failures: list[FailedJobs]
    held_tenants: list[str]  # tenants whose `max_running` is 0, so that none of their jobs starts


class Oversight:
    """Reads and pauses the queue, across all tenants."""

    def __init__(self, database: Database) -> None:
        self._database = database

    def page(self, selection: Selection, after: str | None, limit: int) -> tuple[list[Job], bool]:
        """Return a page of the selected jobs, the newest first, and whether there are more."""
        found: list[Job] = []
        with self._database.read() as connection:
            for part, by_ids in selection.split_condition():
                wanted = select(*JOB_COLUMNS).where(part)
                left = limit - len(found)
                rows, has_more = read_page(connection, jobs, wanted, tenant=None, after=after, limit=left, order="desc", by_ids=by_ids)
                found += [Job(*row) for row in rows]
                if has_more:
                    return found, True
        return found, False

    def overview(self) -> Overview:
        with self._database.read() as connection:
            paused_at, claimed = connection.execute(TOTALS).one()
            tenants = [TenantJobs(**row) for row in connection.execute(BY_TENANT).mappings()]
            failures = [FailedJobs(**row) for row in connection.execute(BY_ERROR).mappings()]
            held = sorted(connection.scalars(PAUSED_TENANTS))
        return Overview(paused_at, claimed, tenants, failures, held)

    def set_paused(self, is_paused: bool, act: NewAuditEntry) -> None:
        """Keep all dispatchers from claiming jobs, or let them again, and log the act."""
        with self._database.write() as connection:
            if is_paused:
                PAUSE(connection, {"id": 1})
            else:
                connection.execute(delete(pause))
            AuditLog(self._database).add(act)
