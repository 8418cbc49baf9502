"""Queue webhook events for delivery, in the database table `outbox`.

An event is written in the transaction that ends its job. A delivery that fails is retried. After too many tries,
the event is "given up": it is not sent again.
"""

import random
import secrets
from collections.abc import Iterable
from dataclasses import dataclass, fields
from typing import Any

from sqlalchemy import Connection, Double, bindparam, delete, insert, select, update

from deployments.jobs.db.clock import MAX_SECONDS_AHEAD, Clock
from deployments.jobs.db.database import Database
from deployments.jobs.records import Job
from deployments.jobs.tables import outbox
from deployments.telemetry.traces import job_context

# The wait between two tries grows exponentially: 5, 15, 45 … 3600 seconds.
FIRST_WAIT_SECONDS = 5.0
MAX_WAIT_SECONDS = 3600.0
BACKOFF_FACTOR = 3.0
JITTER = 0.2  # each wait varies randomly by up to this fraction
MAX_ERROR_CHARACTERS = 1000  # max characters of a stored error


@dataclass(frozen=True)
class Delivery:
    """An event for a tenant's URL. Its `id` is the same at each try, so that a receiver can ignore duplicates."""

    id: str
    tenant: str
    url: str
    payload: dict[str, Any]
    created_at: float
    tries: int  # the number of tries so far, including the current try
    error: str | None  # the previous try's error
    traceparent: str | None = None  # the job's W3C trace context


DELIVERY_COLUMNS = [outbox.c[field.name] for field in fields(Delivery)]
# `CLAIM_DUE` claims events that are due, and counts a try for each. It postpones each event for the time of a lease, so
# that no other process sends the event meanwhile. Its parameters are "most", the max number of events, and "seconds",
# the length of the lease. `Clock()` is the database's current time.
_due = select(outbox.c.id).where(outbox.c.due_at <= Clock()).order_by(outbox.c.due_at, outbox.c.id).limit(bindparam("most"))
CLAIM_DUE = (
    update(outbox)
    .where(outbox.c.id.in_(_due.with_for_update(skip_locked=True)))
    .values(tries=outbox.c.tries + 1, due_at=Clock() + bindparam("seconds", type_=Double))
    .returning(*DELIVERY_COLUMNS)
)


def add_webhook_events(connection: Connection, ended: Iterable[Job]) -> None:
    """Add the events of jobs that have ended, in the transaction that ends them."""
    if rows := [_event(job, url=job.webhook_url) for job in ended if job.webhook_url is not None]:
        connection.execute(insert(outbox), rows)


class Outbox:
    """Stores the webhook events that are still to be delivered. Each is delivered at least once, unless it is given up."""

    def __init__(self, database: Database) -> None:
        self._database = database

    def claim_deliveries(self, limit: int, lease_seconds: float) -> list[Delivery]:
        """Claim the deliveries that are due, oldest first. If no outcome is reported within the lease, a delivery is due again."""
        with self._database.write() as connection:
            deliveries = [Delivery(*row) for row in connection.execute(CLAIM_DUE, {"most": limit, "seconds": lease_seconds})]
        return sorted(deliveries, key=lambda delivery: (delivery.created_at, delivery.id))

    def delivered(self, id: str) -> None:
        with self._database.write() as connection:
            connection.execute(delete(outbox).where(outbox.c.id == id))

    def undelivered(self, id: str, error: str, give_up_after: int, requested_pause: float = 0.0) -> None:
        """Record a failed try, and postpone the event with exponential backoff, by at least the receiver's `requested_pause`.

        After `give_up_after` tries, the event is given up. Its row remains, with the last error.
        """
        with self._database.write() as connection:
            tries = connection.scalar(select(outbox.c.tries).where(outbox.c.id == id, outbox.c.due_at.is_not(None)))
            if tries is not None:
                due_at = None if tries >= give_up_after else Clock() + max(wait_after(tries), requested_pause)
                change = update(outbox).where(outbox.c.id == id, outbox.c.tries == tries)  # unless another try has begun
                connection.execute(change.values(due_at=due_at, error=error[:MAX_ERROR_CHARACTERS]))

    def redate(self) -> None:
        """Let the events be due that a wrong clock has put off for longer than any wait."""
        latest = select(Clock() + MAX_SECONDS_AHEAD).scalar_subquery()  # once, for the index
        with self._database.write(durable=False) as connection:
            connection.execute(update(outbox).where(outbox.c.due_at > latest).values(due_at=Clock()))

    def given_up(self, limit: int = 100) -> list[Delivery]:
        """Return the newest events that were given up."""
        lost = select(*DELIVERY_COLUMNS).where(outbox.c.due_at.is_(None)).order_by(outbox.c.created_at.desc(), outbox.c.id).limit(limit)
        with self._database.read() as connection:
            return [Delivery(**row) for row in connection.execute(lost).mappings()]

    def purge(self, kept_seconds: float) -> int:
        """Delete given-up events older than `kept_seconds`, and return how many."""
        old = delete(outbox).where(outbox.c.due_at.is_(None), outbox.c.created_at < Clock() - kept_seconds)
        with self._database.write() as connection:
            return connection.execute(old).rowcount


def wait_after(tries: int) -> float:
    """Return the seconds until the next try. They are random, so that receivers that failed together are not called together again."""
    return min(FIRST_WAIT_SECONDS * BACKOFF_FACTOR ** (tries - 1), MAX_WAIT_SECONDS) * random.uniform(1 - JITTER, 1 + JITTER)


def _event(job: Job, *, url: str) -> dict[str, Any]:
    context = job_context(job.traceparent, job.id)
    event_id = f"evt_{secrets.token_hex(16)}"
    own = {"metadata": job.metadata} if job.metadata else {}
    payload = {
        "type": f"video.{job.status}",
        "id": event_id,
        "object": "event",
        "created_at": int(job.ended_at),
        "data": {"id": job.id, "status": job.status, "error": job.error, **own},
    }
    return {
        "id": event_id,
        "tenant": job.tenant,
        "url": url,
        "payload": payload,
        "created_at": job.ended_at,
        "tries": 0,
        "due_at": job.ended_at,
        "error": None,
        "traceparent": None if context is None else str(context),
    }
