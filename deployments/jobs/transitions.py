"""Build and run the SQL UPDATEs that change a job's status. Each change is a single UPDATE.

A dispatcher claims a queued job, which makes the job `in_progress`. The job then completes, fails or is cancelled.
It goes back to the queue instead if its dispatcher releases or retries it, or if the dispatcher fails to renew its lease.
An operator may requeue a failed or cancelled job too (`retries.py`).
`store.py` has a method for each of these changes, and `claims.py` chooses the job to claim.

A `Claim` names the job, the attempt, and the owner, which is the dispatcher. A dispatcher's UPDATE matches the job's row
only while the row agrees with the claim and is in progress. If nothing matches, the dispatcher knows that it has lost the job.
"""

from dataclasses import fields
from typing import Any

from sqlalchemy import ColumnElement, Connection, and_, bindparam, update
from sqlalchemy.sql.dml import ReturningUpdate

from deployments.jobs.analytics import record_ended
from deployments.jobs.db.clock import Clock
from deployments.jobs.outbox import add_webhook_events
from deployments.jobs.records import IN_PROGRESS, QUEUED, Claim, Job
from deployments.jobs.tables import jobs

COLUMNS = {"receipts": "stages", "workers_lost": "lost"}  # maps a field of `Job` to its column, where the names differ
# The columns to select for a Job, in the order of its fields.
JOB_COLUMNS = [jobs.c[COLUMNS.get(field.name, field.name)].label(field.name) for field in fields(Job)]
# The values for a job that goes back to the queue. `begun` says whether a stage has started in the current attempt.
# The job keeps the receipts of its finished steps, because those steps need not run again.
REQUEUED_VALUES: dict[str, Any] = {
    "status": QUEUED,
    "owner": None,
    "lease_until": None,
    "begun": False,
    "progress": {},
    "requeued_at": Clock(),
}
# The condition that a claim still holds. Its parameters come from `claim_parameters`. They are not named like their
# columns, because SQLAlchemy reserves those names for the values that an UPDATE sets.
CLAIM_HOLDS = and_(
    jobs.c.id == bindparam("job"),
    jobs.c.attempt == bindparam("of_attempt"),
    jobs.c.owner == bindparam("of_owner"),
    jobs.c.status == IN_PROGRESS,
)


def claim_parameters(claim: Claim) -> dict[str, Any]:
    """Return a claim as the parameters of CLAIM_HOLDS."""
    return {"job": claim.id, "of_attempt": claim.attempt, "of_owner": claim.owner}


def build_update(where: ColumnElement[bool], values: dict[str, Any]) -> ReturningUpdate[Any]:
    """Build an UPDATE that sets `values` and increments the job's version. Watching clients notice a change by that version.

    When the statement runs, any parameter that is named like a column sets that column too.
    Building a statement takes several times as long as running it, so callers build the frequent ones at import.
    """
    return update(jobs).where(where).values(version=jobs.c.version + 1, **values).returning(*JOB_COLUMNS)


def build_ending_update(where: ColumnElement[bool], values: dict[str, Any]) -> ReturningUpdate[Any]:
    """Build an UPDATE that ends a job: it also sets the end time and clears the lease. Run it with `end_jobs`."""
    return build_update(where, {"completed_at": Clock(), "lease_until": None, **values})


def run_update(connection: Connection, statement: ReturningUpdate[Any], **parameters: Any) -> list[Job]:
    """Run an UPDATE, and return the jobs as they are after it."""
    return [Job(*row) for row in connection.execute(statement, parameters)]


def end_jobs(connection: Connection, statement: ReturningUpdate[Any], **parameters: Any) -> list[Job]:
    """Run an UPDATE that ends jobs. In the same transaction, add their webhook events and record them for analytics."""
    ended = run_update(connection, statement, **parameters)
    add_webhook_events(connection, ended)
    record_ended(connection, ended)
    return ended
