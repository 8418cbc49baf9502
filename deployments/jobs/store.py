"""Query and change jobs through `JobStore`, the interface for the rest of the server. Each method is one transaction.

A dispatcher holds a running job by a claim, which consists of the job's id, the attempt, and the dispatcher (the owner).
The claim is a lease: unless the dispatcher renews it in time, the job can be taken away. CLAIM_HOLDS is the SQL condition
that a claim is still valid. A job with a valid claim is called "held".

The SQL statements are built once, at import, because building a statement takes longer than running it.
In their comments, `seconds`, `kept_seconds`, `ids` and `claims` are bound parameters, which the methods supply.
"""

from collections.abc import Collection, Mapping, Sequence
from typing import Any, Literal

from sqlalchemy import ColumnElement, Connection, Double, and_, bindparam, delete, func, select, tuple_, update
from sqlalchemy.sql.dml import ReturningUpdate

from aiprod_components.errors import ConflictError
from deployments.config.settings import QueueArgs
from deployments.jobs import claims as claiming
from deployments.jobs import retries
from deployments.jobs.admission import QueueCapacity, admit, check_quota, find_by_key, refund
from deployments.jobs.db import notifications
from deployments.jobs.db.announcer import Announcer
from deployments.jobs.db.clock import Clock, later_of
from deployments.jobs.db.database import Database
from deployments.jobs.pages import read_page
from deployments.jobs.records import (
    CANCELLED,
    COMPLETED,
    FAILED,
    FINAL,
    IN_PROGRESS,
    LIVE,
    MAX_RETENTION_SECONDS,
    QUEUED,
    Changes,
    Claim,
    Holds,
    Job,
    NewJob,
    QueuePoll,
    StepReceipt,
)
from deployments.jobs.selection import Selection
from deployments.jobs.tables import awaited_videos, believed_time, is_claimed, is_paused, is_queued, job_inputs, jobs
from deployments.jobs.tenants import PAUSED_TENANTS
from deployments.jobs.transitions import (
    CLAIM_HOLDS,
    JOB_COLUMNS,
    REQUEUED_VALUES,
    build_ending_update,
    build_update,
    claim_parameters,
    end_jobs,
    run_update,
)
from deployments.scheduling.job_priority import JobClass
from deployments.scheduling.queue import Slots, TenantTurn, choose_turns

MAX_PARAMETERS = 10_000  # max bound parameters per statement; SQLite allows 32,766
_retention_start = later_of(believed_time, Clock())
_after_retention = _retention_start + bindparam("kept_seconds", type_=Double)
FAILED_VALUES = {"status": FAILED, "expires_at": _after_retention}  # the column values of a failed job

# Building blocks of the statements below. `Clock()` is the database's current time.
_in_seconds = Clock() + bindparam("seconds", type_=Double)  # the time `seconds` from now
_is_among_ids = jobs.c.id.in_(bindparam("ids", expanding=True))
_claim = jobs.c.id, jobs.c.attempt, jobs.c.owner  # the columns that make up a claim
# The condition that a job is held by one of `claims`. The test of `ids` is redundant, but lets the database use its index.
_all_held = and_(_is_among_ids, tuple_(*_claim).in_(bindparam("claims", expanding=True)), jobs.c.status == IN_PROGRESS)
GET = select(*JOB_COLUMNS).where(jobs.c.id == bindparam("job"))
GET_ALL = select(*JOB_COLUMNS).where(_is_among_ids)
VERSIONS = select(jobs.c.id, jobs.c.version).where(_is_among_ids)
STATUSES = select(jobs.c.id, jobs.c.status).where(_is_among_ids)
IS_PAUSED = select(is_paused)
IS_HELD = select(jobs.c.id).where(CLAIM_HOLDS)
RENEW = update(jobs).where(_all_held).values(lease_until=_in_seconds).returning(*_claim)  # extend the leases of held jobs
# Lock the held jobs, skipping any that another transaction has locked.
LOCK_HELD = select(*_claim, jobs.c.watched).where(_all_held).with_for_update(skip_locked=True)
# Record that a job has made progress. A higher `version` tells the job's watchers that the job has changed.
WRITE_PROGRESS = update(jobs).where(CLAIM_HOLDS).values(version=jobs.c.version + 1, begun=True)
WATCH = update(jobs).where(jobs.c.id == bindparam("job")).values(watched=True)  # note that a client wants previews
# CHANGE sets any columns of a held job. RELEASE requeues it, to be claimed again after `seconds`.
CHANGE = build_update(CLAIM_HOLDS, {})
RELEASE = build_update(CLAIM_HOLDS, {**REQUEUED_VALUES, "not_before": _in_seconds})
# When a completed video expires. Usually that is `seconds` from now. For the job of a batch, `seconds` count from the
# batch's deadline, so that the video outlasts the batch.
_video_expires_at = func.coalesce(jobs.c.deadline, _retention_start) + bindparam("seconds", type_=Double)
FINISH = build_ending_update(CLAIM_HOLDS, {"status": COMPLETED, "expires_at": _video_expires_at})
FAIL = build_ending_update(CLAIM_HOLDS, FAILED_VALUES)
# Claimed jobs whose dispatcher has not renewed its lease in time.
LEASE_EXPIRED = select(jobs.c.id).where(is_claimed, jobs.c.lease_until < Clock()).with_for_update(skip_locked=True)
# Cut leases to `seconds` if they are ten times as long. The factor spares the leases of a dispatcher with another config.
_misdated = select(jobs.c.id).where(is_claimed, jobs.c.lease_until > Clock() + 10 * bindparam("seconds", type_=Double))
SHORTEN_LEASES = update(jobs).where(jobs.c.id.in_(_misdated.with_for_update(skip_locked=True))).values(lease_until=_in_seconds)


class JobStore:
    """Stores the jobs of all tenants, for any number of threads and processes.

    A method that takes a claim returns the changed job. If the claim has been lost, the method changes nothing, and
    returns None or False.

    If `retention_hours` is set, failed and cancelled jobs expire as completed jobs do, because their uploads take space.
    They expire after `retention_hours` or after a week, whichever is shorter.
    """

    def __init__(self, database: Database, limits: QueueArgs, *, retention_hours: float | None = None) -> None:
        self._database = database
        self._limits = limits
        self._capacity = QueueCapacity(limits.max_queued_of_all)
        self._to_dispatchers = Announcer(database, notifications.QUEUED_CHANNEL)
        self._to_watchers = Announcer(database, notifications.CHANGED_CHANNEL)
        self._kept_seconds = None if retention_hours is None else min(retention_hours * 3600, MAX_RETENTION_SECONDS)

    def create(self, job: NewJob) -> tuple[Job, bool]:
        """Create a job. Return it, and whether its idempotency key had created it before.

        Raises IdempotencyError, QueueFullError or QuotaError.
        """
        with self._database.write() as connection:
            admitted = admit(connection, job, limits=self._limits, capacity=self._capacity)
        self._to_dispatchers.announce([""])
        return admitted

    def check_quota(self, tenant: str, cost: float) -> None:
        """Raise QuotaError if a job of this cost would be refused now. Writes nothing."""
        with self._database.read() as connection:
            check_quota(connection, tenant, cost, limits=self._limits)

    def replayed(self, tenant: str, key: str, body_hash: str) -> Job | None:
        """Return the job that an idempotency key has created. Raises IdempotencyError if its body was another."""
        with self._database.read() as connection:
            return find_by_key(connection, tenant, key, body_hash)

    def get(self, id: str) -> Job | None:
        with self._database.read() as connection:
            row = connection.execute(GET, {"job": id}).one_or_none()
        return None if row is None else Job(*row)

    def get_owned(self, tenant: str, id: str) -> Job | None:
        return job if (job := self.get(id)) is not None and job.tenant == tenant else None

    def changed(self, versions: Mapping[str, int]) -> Changes:
        """Return the jobs that no longer have these versions."""
        if not versions:
            return Changes([], set())
        # Most often nothing has changed: watchers ask again and again.
        with self._database.read() as connection:
            there = {job: version for ids in _pages(versions) for job, version in connection.execute(VERSIONS, {"ids": ids})}
            changed = [job for job, version in there.items() if version != versions[job]]
            found = [Job(*row) for ids in _pages(changed) for row in connection.execute(GET_ALL, {"ids": ids})]
        return Changes(found, versions.keys() - {job.id for job in found} - (there.keys() - set(changed)))

    def watch(self, id: str) -> None:
        """Note that a client wants the job's previews."""
        with self._database.write(durable=False) as connection:
            connection.execute(WATCH, {"job": id})

    def live_among(self, ids: Collection[str]) -> set[str]:
        """Return those of the ids whose jobs have not ended."""
        with self._database.read() as connection:
            rows = [row for some in _pages(ids) for row in connection.execute(STATUSES, {"ids": some})]
        return {row.id for row in rows if row.status in LIVE}

    def missing_among(self, ids: Collection[str]) -> set[str]:
        """Return those of the ids that no job has."""
        with self._database.read() as connection:
            return set(ids) - {row.id for some in _pages(ids) for row in connection.execute(STATUSES, {"ids": some})}

    def ended_among(self, tenant: str, ids: Collection[str], limit: int) -> tuple[list[Job], set[str]]:
        """Return the `limit` jobs with these ids that ended first, and all of the ids that are the tenant's."""
        # With the tenant in the query, a database may walk all of its jobs instead of the primary key.
        states = select(jobs.c.id, jobs.c.tenant, jobs.c.status, jobs.c.completed_at).where(jobs.c.id.in_(ids))
        with self._database.read() as connection:
            own = [row for row in connection.execute(states) if row.tenant == tenant]
            first = [row.id for row in sorted((row for row in own if row.status in FINAL), key=lambda row: row.completed_at)[:limit]]
            whole = select(*JOB_COLUMNS).where(jobs.c.id.in_(first)).order_by(jobs.c.completed_at)
            return [_job(row) for row in connection.execute(whole).mappings()] if first else [], {row.id for row in own}

    def counts(self) -> dict[str, int]:
        """Count queued jobs and those in progress, by the status that clients see."""
        waiting, claimed, begun = (
            select(func.count()).select_from(jobs).where(*where).scalar_subquery()
            for where in ([is_queued], [is_claimed], [is_claimed, jobs.c.begun])
        )
        with self._database.read() as connection:
            queued, in_progress = connection.execute(select(waiting + claimed - begun, begun)).one()
        return {QUEUED: queued, IN_PROGRESS: in_progress}

    def count_waiting_for(self, places: Sequence[str]) -> dict[str, int]:
        """Count the queued jobs that need each FAMILY.STAGE. Reads the whole queue."""
        with self._database.read() as connection:
            return claiming.count_waiting_for(connection, places)

    def queue_order(self) -> list[claiming.QueuedJob]:
        """Return queued jobs, of a long queue samples. It is an estimate: new jobs, busy stages and limits on running jobs change it."""
        with self._database.read() as connection:
            return claiming.queue_order(connection)

    def read_holds(self) -> Holds:
        with self._database.read() as connection:
            return Holds(bool(connection.scalar(IS_PAUSED)), frozenset(connection.scalars(PAUSED_TENANTS)))

    def poll_queue(
        self, slots: Slots, missing: frozenset[str], without: Collection[str] = (), max_jobs: int = claiming.MAX_CLAIMS_PER_POLL
    ) -> QueuePoll:
        """Choose whose jobs get the free slots: none that needs a `missing` FAMILY.STAGE, and no tenant in `without`."""
        with self._database.read() as connection:
            queues = claiming.read_queues(connection, slots, missing=missing, without=without, limits=self._limits)
        for job_class, queue in queues.by_class.items():
            if not queue.length and queue.virtual_time < queue.last_finish_tag:
                with self._database.write(durable=False) as connection:
                    claiming.end_busy_period(connection, job_class, queue.last_finish_tag)
        turns = choose_turns(queues.by_class, slots, max_jobs=max_jobs)
        waiting = sum(queue.length for queue in queues.by_class.values())
        chosen = sum(len(turn.families) for turn in turns)
        return QueuePoll(turns, leaves_jobs=waiting > chosen, has_batches=queues.has_batches, is_paused=queues.is_paused)

    def claim_turn(self, turn: TenantTurn, owner: str, lease_seconds: float, missing: frozenset[str]) -> list[Job]:
        """Claim one tenant's chosen jobs, as far as they are still queued. `owner` must end them, or renew their leases in time."""
        with self._database.write(durable=False) as connection:
            return claiming.claim_turn(connection, turn, owner=owner, lease_seconds=lease_seconds, missing=missing, limits=self._limits)

    def claim(self, owner: str, lease_seconds: float, families: Collection[str], missing: frozenset[str] = frozenset()) -> Job | None:
        """Claim the next interactive job of these families, or return None."""
        slots = {JobClass.INTERACTIVE: dict.fromkeys(families, 1)}
        fruitless: set[str] = set()
        while turns := self.poll_queue(slots, missing, fruitless, max_jobs=1).turns:
            if claimed := self.claim_turn(turns[0], owner, lease_seconds, missing):
                return claimed[0]
            fruitless.add(turns[0].tenant)
        return None

    def pin(self, claim: Claim, fingerprint: str) -> Job | None:
        """Store the fingerprint of the weights and code that this attempt uses."""
        return self._change(CHANGE, claim, fingerprint=fingerprint)

    def heartbeat(self, claims: Collection[Claim], lease_seconds: float) -> set[Claim]:
        """Renew leases. Return the claims that still hold. An expired lease can be renewed until another dispatcher takes the job."""
        if not claims:
            return set()
        with self._database.write(durable=False) as connection:
            return {Claim(*row) for row in connection.execute(RENEW, {**_all_named(claims), "seconds": lease_seconds})}

    def is_held(self, claim: Claim) -> bool:
        """Return whether a claim still holds, without writing."""
        with self._database.read() as connection:
            return connection.scalar(IS_HELD, claim_parameters(claim)) is not None

    def report(self, claim: Claim, progress: dict[str, Any] | None = None, receipts: list[StepReceipt] | None = None) -> bool:
        """Store progress and receipts, and that a stage has started. What is None stays as it is."""
        news = {name: value for name, value in {"progress": progress, "stages": receipts}.items() if value is not None}
        return self._change(CHANGE, claim, begun=True, **news) is not None

    def report_all(self, news: Mapping[Claim, tuple[dict[str, Any], list[StepReceipt]]]) -> dict[Claim, bool]:
        """Store progress and receipts of many jobs. Return for those that were written whether they are watched.

        Rows that are locked are left out: a heartbeat locks the same ones in another order.
        """
        with self._database.write(durable=False) as connection:
            watched = {Claim(*claim): is_watched for *claim, is_watched in connection.execute(LOCK_HELD, _all_named(news))}
            if rows := [{**claim_parameters(claim), "progress": news[claim][0], "stages": news[claim][1]} for claim in watched]:
                connection.execute(WRITE_PROGRESS, rows)
        self._to_watchers.announce([claim.id for claim in watched])
        return watched

    def finish(self, claim: Claim, output: dict[str, Any], receipts: list[StepReceipt], retention_seconds: float | None) -> Job | None:
        """Complete a job; without a retention it stays until somebody deletes it. None: another attempt has it, so delete your files."""
        return self._end(FINISH, claim, output=output, stages=receipts, seconds=retention_seconds)

    def fail(self, claim: Claim, error: dict[str, Any], receipts: list[StepReceipt]) -> Job | None:
        return self._end(FAIL, claim, error=error, stages=receipts, kept_seconds=self._kept_seconds)

    def amend(self, claim: Claim, shown: dict[str, Any]) -> Job | None:
        """Replace what a job shows, as to add a warning."""
        return self._change(CHANGE, claim, shown=shown)

    def fail_queued(self, which: ColumnElement[bool], error: dict[str, Any], limit: int) -> list[Job]:
        """Fail at most `limit` of the queued jobs that meet a condition, and return them."""
        first = select(jobs.c.id).where(is_queued, which).limit(limit).with_for_update(skip_locked=True)
        with self._database.write() as connection:
            ids = connection.scalars(first).all()
            failed = end_jobs(
                connection, build_ending_update(jobs.c.id.in_(ids), FAILED_VALUES), error=error, kept_seconds=self._kept_seconds
            )
            refund(connection, failed)
        self._announce(failed)
        return failed

    def release(self, claim: Claim, delay: float = 0.0) -> Job | None:
        """Requeue a job for at least `delay` seconds. The attempt does not count towards `max_attempts`."""
        return self._change(RELEASE, claim, seconds=delay)

    def retry(self, claim: Claim, error: dict[str, Any], max_attempts: int, delay: float) -> Job | None:
        """Requeue a job after an attempt that counts; after `max_attempts` of them fail it with `error`."""
        with self._database.write() as connection:
            changed = _retry(
                connection,
                CLAIM_HOLDS,
                error,
                max_attempts=max_attempts,
                delay=delay,
                kept_seconds=self._kept_seconds,
                **claim_parameters(claim),
            )
        self._announce(changed)
        return next(iter(changed), None)

    def count_lost_worker(self, claim: Claim) -> None:
        """Count a lost worker, while the dispatcher keeps its claim. Clients see no change."""
        with self._database.write() as connection:
            connection.execute(update(jobs).where(CLAIM_HOLDS).values(lost=jobs.c.lost + 1), claim_parameters(claim))

    def shorten_leases(self, lease_seconds: float) -> None:
        """Cut the leases that a step back of the clock has lengthened, or a dead dispatcher would hold its jobs that much longer."""
        with self._database.write(durable=False) as connection:
            connection.execute(SHORTEN_LEASES, {"seconds": lease_seconds})

    def reap(self, max_attempts: int) -> list[Job]:
        """Requeue jobs whose lease has expired, or fail them as `worker_lost` after `max_attempts`. Return them.

        Rows that another process is changing right now are skipped.
        """
        error = {"code": "worker_lost", "message": f"{max_attempts} workers in turn stopped while they made this video; try it once more"}
        with self._database.write() as connection:
            if not (ids := connection.scalars(LEASE_EXPIRED).all()):
                return []
            expired = and_(jobs.c.id.in_(ids), is_claimed)
            reaped = _retry(connection, expired, error, max_attempts=max_attempts, delay=0.0, kept_seconds=self._kept_seconds)
        self._announce(reaped)
        return reaped

    def cancel(self, tenant: str, id: str) -> Job | None:
        """Cancel a job and return it. None: the tenant has no such job. Raises ConflictError if it is completed or failed.

        A dispatcher that works on it notices at its next heartbeat.
        """
        if cancelled := self._cancel(_owned(tenant, id)):
            return cancelled[0]
        if (job := self.get_owned(tenant, id)) is not None and job.status != CANCELLED:
            raise ConflictError(f"video {id} is {job.status} and cannot be cancelled any more; delete it if it is not wanted")
        return job

    def cancel_all(self, ids: Collection[str]) -> list[Job]:
        """Cancel those of the jobs that are live, whoever owns them, and return them."""
        return self._cancel(jobs.c.id.in_(ids))

    def _cancel(self, which: ColumnElement[bool]) -> list[Job]:
        live = and_(which, jobs.c.status.in_(LIVE))
        statement = build_ending_update(live, {"status": CANCELLED, "expires_at": _after_retention})
        with self._database.write() as connection:
            cancelled = end_jobs(connection, statement, kept_seconds=self._kept_seconds)
            refund(connection, cancelled)
        self._announce(cancelled)
        return cancelled

    def requeue_ended(self, ids: Collection[str]) -> list[Job]:
        """Requeue those of the ended jobs that can be retried, and return them."""
        with self._database.write() as connection:
            revived = retries.requeue_ended(connection, ids)
        self._announce(revived)
        return revived

    def expire(self, ids: Collection[str]) -> None:
        """Let ended jobs expire now, so that a sweep completes their deletion if it is interrupted."""
        with self._database.write(durable=False) as connection:
            connection.execute(update(jobs).where(jobs.c.id.in_(ids), jobs.c.status.in_(FINAL)).values(expires_at=Clock()))

    def older_than(self, seconds: float) -> list[str]:
        """Return the ids of the ended jobs that a retention of this many seconds would have erased, oldest first."""
        retained_from = func.coalesce(jobs.c.deadline, jobs.c.completed_at)
        old = select(jobs.c.id).where(jobs.c.status.in_(FINAL), retained_from <= Clock() - seconds).order_by(jobs.c.completed_at)
        with self._database.read() as connection:
            return list(connection.scalars(old))

    def expired(self, limit: int) -> list[Job]:
        """Return expired jobs, oldest first. Delete their files, then call `purge`."""
        due = (
            select(*JOB_COLUMNS)
            .where(jobs.c.expires_at <= Clock(), jobs.c.status.in_(FINAL))
            .order_by(jobs.c.expires_at, jobs.c.id)
            .limit(limit)
        )
        with self._database.read() as connection:
            return [_job(row) for row in connection.execute(due).mappings()]

    def take_expired(self, limit: int, without: Collection[str]) -> set[str]:
        """Return the ids of the oldest expired jobs, and move these behind all other expired ones.

        So sweeps divide a backlog, and repeat only its last jobs. Those of a dead sweep come up again.
        """
        due = select(jobs.c.id).where(jobs.c.expires_at <= Clock(), jobs.c.status.in_(FINAL), jobs.c.id.not_in(without))
        # PostgreSQL locks a row's newest version. If another sweep has moved it since this query began, it no longer joins the one seen.
        seen = jobs.alias("seen")
        unmoved = due.join(seen, (seen.c.id == jobs.c.id) & (seen.c.expires_at == jobs.c.expires_at))
        oldest = unmoved.order_by(jobs.c.expires_at).limit(limit).with_for_update(skip_locked=True, of=jobs)
        with self._database.write(durable=False) as connection:
            if ids := set(connection.scalars(oldest)):
                self.expire(ids)
        return ids

    def purge(self, ids: Collection[str]) -> int:
        """Delete the rows of those jobs that have expired, and return how many."""
        past = delete(jobs).where(jobs.c.id.in_(ids), jobs.c.expires_at <= Clock(), jobs.c.status.in_(FINAL)).returning(jobs.c.id)
        with self._database.write() as connection:
            purged = connection.scalars(past).all()
            for table in (awaited_videos, job_inputs):
                connection.execute(delete(table).where(table.c.job.in_(purged)))
        return len(purged)

    def _change(self, statement: ReturningUpdate[Any], claim: Claim, **values: Any) -> Job | None:
        with self._database.write(durable=False) as connection:
            changed = run_update(connection, statement, **claim_parameters(claim), **values)
        self._announce(changed)
        return next(iter(changed), None)

    def _end(self, statement: ReturningUpdate[Any], claim: Claim, **values: Any) -> Job | None:
        with self._database.write() as connection:
            changed = end_jobs(connection, statement, **claim_parameters(claim), **values)
        self._announce(changed)
        return next(iter(changed), None)

    def _announce(self, changed: Sequence[Job]) -> None:
        """Tell other processes of changed jobs. Clients see nothing of an attempt until a stage has started."""
        self._to_watchers.announce([job.id for job in changed if job.status != IN_PROGRESS or job.begun])
        if any(job.status == QUEUED for job in changed):
            self._to_dispatchers.announce([""])

    def list(
        self,
        tenant: str,
        after: str | None,
        limit: int,
        order: Literal["asc", "desc"],
        status: str | None = None,
        family: str | None = None,
        id_prefix: str | None = None,
    ) -> tuple[list[Job], bool]:
        """Return a page of the tenant's jobs by creation time, and whether there are more.

        `status` is the one that clients see (None: any). Raises NotFoundError for an unknown `after`.
        """
        selection = Selection(tenant=tenant, status=status, model=family, id=id_prefix)
        wanted = select(*JOB_COLUMNS).where(selection.condition())
        with self._database.read() as connection:
            rows, has_more = read_page(
                connection, jobs, wanted, tenant=tenant, after=after, limit=limit, order=order, by_ids=selection.names_ids
            )
        return [Job(*row) for row in rows], has_more


def _retry(
    connection: Connection,
    claimed: ColumnElement[bool],
    error: dict[str, Any],
    *,
    max_attempts: int,
    delay: float,
    kept_seconds: float | None,
    **parameters: Any,
) -> list[Job]:
    """Requeue jobs after an attempt that counts, or fail those for which it was the last of `max_attempts`."""
    lost = jobs.c.lost + 1
    failed = end_jobs(
        connection,
        build_ending_update(and_(claimed, lost >= max_attempts), {**FAILED_VALUES, "error": error, "lost": lost}),
        kept_seconds=kept_seconds,
        **parameters,
    )
    return failed + run_update(
        connection, build_update(claimed, {**REQUEUED_VALUES, "lost": lost, "not_before": Clock() + delay}), **parameters
    )


def _all_named(claims: Collection[Claim]) -> dict[str, Any]:
    return {"ids": [claim.id for claim in claims], "claims": [(claim.id, claim.attempt, claim.owner) for claim in claims]}


def _pages(ids: Collection[str]) -> list[list[str]]:
    every = list(ids)
    return [every[start : start + MAX_PARAMETERS] for start in range(0, len(every), MAX_PARAMETERS)]


def _owned(tenant: str, id: str) -> ColumnElement[bool]:
    return and_(jobs.c.id == id, jobs.c.tenant == tenant)


def _job(row: Mapping[Any, Any]) -> Job:
    return Job(**{column.name: row[column.name] for column in JOB_COLUMNS})
