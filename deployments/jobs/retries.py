"""Return failed or cancelled jobs to the queue, under their own ids.

A retried job still has its uploads and its cached step results, so it resumes after its last stored step.
The job was checked against the tenant's limits when it was created. A retry is not checked again.
The tenant pays for the job only once. If the job was refunded because it never started, the retry undoes the refund.
"""

from collections.abc import Collection, Sequence

from sqlalchemy import Connection, and_, bindparam, case, exists, or_, update

from deployments.jobs.admission import readmit
from deployments.jobs.db.clock import Clock
from deployments.jobs.db.index_hints import Unindexed
from deployments.jobs.records import CANCELLED, FAILED, Job
from deployments.jobs.tables import NEVER, awaited_videos, ended_jobs, ended_metadata, ended_steps, is_interactive, jobs
from deployments.jobs.transitions import REQUEUED_VALUES, build_update, run_update

# A job that belongs to a batch cannot be retried, because the batch has already stored the job's outcome.
# An expired job cannot be retried either, because its files may be gone. `Clock()` is the current time in SQL.
can_be_retried = and_(
    jobs.c.status.in_((FAILED, CANCELLED)),
    is_interactive,
    or_(Unindexed(jobs.c.expires_at).is_(None), jobs.c.expires_at > Clock()),
)
# Requeue the retryable jobs among `ids`, and clear what their earlier run has recorded.
REQUEUE_ENDED = build_update(
    and_(jobs.c.id.in_(bindparam("ids", expanding=True)), can_be_retried),
    {
        **REQUEUED_VALUES,
        **dict.fromkeys(("started_at", "completed_at", "expires_at", "error")),  # set to NULL
        "retried_at": Clock(),
        "not_before": case((exists().where(awaited_videos.c.job == jobs.c.id), NEVER), else_=Clock()),
        "lost": 0,  # the count of attempts whose worker died
        "stages": [],  # the receipts of the earlier run; the table `ended_steps` has a copy
    },
)
# `ended_jobs`, `ended_steps` and `ended_metadata` are the tables for analytics. They get a job's rows when it ends, under the job's id.
# These statements select the rows of the job `old`, for `_rename_analytics_rows`.
UPDATE_ENDED_JOB = update(ended_jobs).where(ended_jobs.c.id == bindparam("old"))
UPDATE_ENDED_STEPS = update(ended_steps).where(ended_steps.c.job == bindparam("old"))
UPDATE_ENDED_METADATA = update(ended_metadata).where(ended_metadata.c.job == bindparam("old"))


def requeue_ended(connection: Connection, ids: Collection[str]) -> list[Job]:
    """Requeue those of the jobs that can be retried, and return them."""
    if requeued := run_update(connection, REQUEUE_ENDED, ids=list(ids)):
        _rename_analytics_rows(connection, requeued)
        readmit(connection, requeued)  # counts the jobs towards their tenants' limits again, and undoes their refunds
    return requeued


def _rename_analytics_rows(connection: Connection, requeued: Sequence[Job]) -> None:
    """Change the id in each job's analytics rows to ID/VERSION. The job needs its plain id for new rows when it ends again.

    The renamed row keeps the failure and its GPU seconds. Its cost becomes 0, because the new row will have the cost.
    """
    names = [{"old": job.id, "new": f"{job.id}/{job.version}"} for job in requeued]
    connection.execute(UPDATE_ENDED_JOB.values(id=bindparam("new"), cost=0.0), names)
    connection.execute(UPDATE_ENDED_STEPS.values(job=bindparam("new")), names)
    connection.execute(UPDATE_ENDED_METADATA.values(job=bindparam("new")), names)
