"""Return failed or cancelled jobs to the queue, under their own ids.

A retried job still has its uploads and its cached step results, so it resumes after its last stored step.
It has passed admission already, so no limit refuses it, and its cost is not charged again.
"""

from collections.abc import Collection, Sequence

from sqlalchemy import Connection, and_, bindparam, or_, update

from deployments.jobs.admission import readmit
from deployments.jobs.db.clock import Clock
from deployments.jobs.records import CANCELLED, FAILED, Job
from deployments.jobs.tables import ended_jobs, ended_steps, is_interactive, jobs
from deployments.jobs.transitions import REQUEUED_VALUES, build_update, run_update

# Batch jobs and expired jobs cannot be retried: a batch has stored its line's result, and an expired job may have lost its files.
can_be_retried = and_(
    jobs.c.status.in_((FAILED, CANCELLED)),
    is_interactive,
    or_(jobs.c.expires_at.is_(None), jobs.c.expires_at > Clock()),
)
# Requeue the retryable jobs among `ids`, and clear what their earlier run has recorded.
REQUEUE_ENDED = build_update(
    and_(jobs.c.id.in_(bindparam("ids", expanding=True)), can_be_retried),
    {
        **REQUEUED_VALUES,
        **dict.fromkeys(("started_at", "completed_at", "expires_at", "error")),
        "retried_at": Clock(),
        "not_before": Clock(),
        "lost": 0,  # the count of attempts whose worker died
        "stages": [],  # the receipts, which the analytics have recorded already
    },
)
RENAME_END = update(ended_jobs).where(ended_jobs.c.id == bindparam("old"))
RENAME_STEPS = update(ended_steps).where(ended_steps.c.job == bindparam("old"))


def requeue_ended(connection: Connection, ids: Collection[str]) -> list[Job]:
    """Requeue those of the jobs that can be retried, and return them."""
    if revived := run_update(connection, REQUEUE_ENDED, ids=list(ids)):
        _rename_analytics_rows(connection, revived)
        readmit(connection, revived)
    return revived


def _rename_analytics_rows(connection: Connection, revived: Sequence[Job]) -> None:
    """Rename the jobs' analytics rows to ID/VERSION, which frees each job's id for the row of its next ending.

    The renamed row keeps the failure and its GPU seconds. Its cost becomes 0, since the next ending records the cost.
    """
    names = [{"old": job.id, "new": f"{job.id}/{job.version}"} for job in revived]
    connection.execute(RENAME_END.values(id=bindparam("new"), cost=0.0), names)
    connection.execute(RENAME_STEPS.values(job=bindparam("new")), names)
