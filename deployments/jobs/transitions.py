"""Change a job's status, each time with one UPDATE that only works while the dispatcher's claim holds.

    A claim makes a job `in_progress`. It then finishes, fails or is cancelled; an operator may retry the last two (`retries.py`).
    Release, retry and reap return a claimed job to the queue instead.

`store.py` has a method for each, and `claims.py` chooses the job that is claimed. If a row has another attempt, owner or status than the
claim, the UPDATE matches nothing, and its caller knows that the job is lost.
"""

from dataclasses import fields
from typing import Any

from sqlalchemy import ColumnElement, Connection, and_, bindparam, update
from sqlalchemy.sql.dml import ReturningUpdate

from deployments.jobs.analytics import record_ended
from deployments.jobs.db.clock import Clock
from deployments.jobs.outbox import announce
from deployments.jobs.records import IN_PROGRESS, QUEUED, Claim, Job
from deployments.jobs.tables import jobs

COLUMNS = {"receipts": "stages", "workers_lost": "lost"}  # the job's fields whose columns have other names
JOB = [jobs.c[COLUMNS.get(field.name, field.name)].label(field.name) for field in fields(Job)]
# A job that waits again keeps the receipts of what is done, which a later attempt need not do again.
WAITING: dict[str, Any] = {"status": QUEUED, "owner": None, "lease_until": None, "begun": False, "progress": {}}
# The condition that a claim still holds. Its parameters come from `named`.
HELD = and_(
    jobs.c.id == bindparam("job"),
    jobs.c.attempt == bindparam("of_attempt"),
    jobs.c.owner == bindparam("of_owner"),
    jobs.c.status == IN_PROGRESS,
)


def named(claim: Claim) -> dict[str, Any]:
    return {"job": claim.id, "of_attempt": claim.attempt, "of_owner": claim.owner}


def change(where: ColumnElement[bool], values: dict[str, Any]) -> ReturningUpdate[Any]:
    """Build an UPDATE with a new version, so that clients who watch the job are told. Parameters with a column's name set it too.

    Building takes several times as long as running: what every job needs is built once, at the import.
    """
    return update(jobs).where(where).values(version=jobs.c.version + 1, **values).returning(*JOB)


def ending(where: ColumnElement[bool], values: dict[str, Any]) -> ReturningUpdate[Any]:
    """Build an UPDATE for `end`."""
    return change(where, {"completed_at": Clock(), "lease_until": None, **values})


def apply(connection: Connection, statement: ReturningUpdate[Any], **parameters: Any) -> list[Job]:
    """Run an UPDATE, and return the jobs as they are after it."""
    return [Job(*row) for row in connection.execute(statement, parameters)]


def end(connection: Connection, statement: ReturningUpdate[Any], **parameters: Any) -> list[Job]:
    """End jobs, with their webhooks and analytics in the same transaction."""
    ended = apply(connection, statement, **parameters)
    announce(connection, ended)
    record_ended(connection, ended)
    return ended
