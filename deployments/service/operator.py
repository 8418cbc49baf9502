"""Implement the operations that need the API key scope `operator`.

Each operation is written to the audit log, with the caller's key id, before it takes effect.
"""

import asyncio
import json
from collections.abc import Sequence
from dataclasses import replace
from typing import Any

from limits import RateLimitItemPerMinute
from limits.storage import MemoryStorage
from limits.strategies import FixedWindowRateLimiter

from aiprod_components.errors import InvalidRequestError, NotFoundError, Subcode, shown
from deployments.jobs.audit_log import Action, NewAuditEntry
from deployments.jobs.bulk import BulkChanges, Outcome
from deployments.jobs.db.threads import in_database_thread
from deployments.jobs.oversight import Oversight
from deployments.jobs.records import CANCELLED, FAILED, LIVE, Job
from deployments.jobs.selection import Selection
from deployments.jobs.spans import record_job
from deployments.service.auth import OPERATOR, Caller
from deployments.service.dispatchers import Dispatchers
from deployments.service.documents.operator import (
    BulkFields,
    BulkResult,
    Filters,
    ListFields,
    OperatorAct,
    OperatorJob,
    OperatorStatus,
    act_object,
    job_object,
)
from deployments.service.documents.videos import whole_seconds
from deployments.service.filters import read_period, split_model
from deployments.service.pages import Page, page_of, read_id_prefix
from deployments.service.parsing.model_names import ModelNames
from deployments.service.queue_positions import QueuePositions
from deployments.storage.stores import Storage
from deployments.telemetry.logs import logger

log = logger(__name__)

BULK_SECONDS = 30.0  # database timeout for cancelling or retrying one page of jobs
# A repeated read is written to the audit log only once in 10 minutes. Web pages poll, and would flood the log.
READ_LOG_RATE = RateLimitItemPerMinute(1, 10)


class OperatorService:
    """Lists, cancels and retries any tenant's jobs. Raises only AiprodErrors.

    The routes check that the caller has the scope `operator`. Only `find_owner` checks that itself.
    """

    def __init__(
        self,
        storage: Storage,
        dispatchers: Dispatchers,
        positions: QueuePositions,
        names: ModelNames,
    ) -> None:
        self._storage = storage
        self._dispatchers = dispatchers
        self._positions = positions
        self._names = names
        self._oversight = Oversight(storage.database)  # reads and pauses the queue of all tenants
        self._bulk = BulkChanges(storage.database, storage.jobs, storage.batches)
        self._acts = storage.audit_log  # an "act" is an entry of the audit log
        self._logged_reads = FixedWindowRateLimiter(MemoryStorage())  # enforces READ_LOG_RATE

    async def list_jobs(self, query: ListFields, *, caller: Caller) -> Page[OperatorJob]:
        selection = self._select(query)
        await self._log_read(caller, "list", query.given())
        jobs, has_more = await in_database_thread(
            self._oversight.page,
            selection,
            query.after,
            query.limit,
        )
        return page_of(await self._describe(jobs), has_more=has_more)

    async def show_job(self, video_id: str, *, caller: Caller) -> OperatorJob:
        job = await in_database_thread(self._storage.jobs.get, video_id)
        if job is None:
            raise NotFoundError(f"no tenant has a job {shown(video_id)}; it may have expired")
        await self._log_read(caller, "show", {"ids": [job.id]})
        (described,) = await self._describe([job])
        return described

    async def find_owner(self, video_id: str, *, caller: Caller) -> Caller:
        """Return the caller unchanged, or for an operator's key a caller of the job's tenant, so that ordinary routes show the job."""
        if caller.key_id is None or OPERATOR not in caller.scopes:
            return caller
        job = await in_database_thread(self._storage.jobs.get, video_id)
        if job is None or job.tenant == caller.tenant:
            return caller
        await self._log_read(caller, "show", {"ids": [job.id]})
        return replace(caller, tenant=job.tenant)

    async def cancel(self, query: BulkFields, *, caller: Caller) -> BulkResult:
        """Cancel a page of live jobs. Returns once their computation has stopped."""
        _check_bulk(query, statuses=LIVE)
        if query.error is not None:
            message = f"error {shown(query.error)} selects jobs that have ended; leave it out"
            raise InvalidRequestError(message, field="error")
        selection = replace(self._select(query), confirmed=query.confirmed)
        if query.dry_run:
            return _found(*await in_database_thread(self._bulk.find_cancellable, selection))
        if query.after is not None:  # a refused request must not cancel any batch
            await in_database_thread(self._bulk.check_cursor, query.after)
        act = await self._log(caller, "cancel", query.given())
        batches = await in_database_thread(self._bulk.cancel_batches, selection, act)
        outcome = await in_database_thread(
            self._bulk.cancel,
            selection,
            query.after,
            act,
            seconds=BULK_SECONDS,
        )
        for job in outcome.jobs:
            record_job(job)
        await asyncio.gather(
            *(self._dispatchers.cancel(job.id) for job in outcome.jobs if job.owner),
        )
        return _changed(outcome, batches)

    async def retry(self, query: BulkFields, *, caller: Caller) -> BulkResult:
        """Return a page of ended jobs to the queue."""
        _check_bulk(query, statuses=(FAILED, CANCELLED))
        selection = replace(self._select(query), confirmed=query.confirmed)
        if query.dry_run:
            return _found(await in_database_thread(self._bulk.find_retryable, selection))
        await in_database_thread(self._storage.check_space)
        act = await self._log(caller, "retry", query.given())
        outcome = await in_database_thread(
            self._bulk.retry,
            selection,
            query.after,
            act,
            seconds=BULK_SECONDS,
        )
        await self._dispatchers.wake()
        return _changed(outcome)

    async def set_paused(self, is_paused: bool, *, caller: Caller) -> OperatorStatus:
        act = NewAuditEntry(caller.tenant, caller.key_id, "pause" if is_paused else "resume", {})
        even_if_full = self._storage.database.run_deletion
        await in_database_thread(even_if_full, self._oversight.set_paused, is_paused, act)
        _write_line(act)
        await self._dispatchers.wake()
        return await self.status()

    async def set_draining(self, is_draining: bool, *, caller: Caller) -> OperatorStatus:
        await self._log(caller, "drain" if is_draining else "undrain", {})
        await self._dispatchers.drain.set_draining(is_draining)
        return await self.status()

    async def status(self) -> OperatorStatus:
        progress = await self._dispatchers.drain.progress()
        overview = await in_database_thread(self._oversight.overview)
        return {
            "paused": overview.paused_at is not None,
            "paused_at": whole_seconds(overview.paused_at),
            "draining": progress.is_draining,
            "held_jobs": progress.jobs,
            "claimed_jobs": overview.claimed,
            "tenants": overview.tenants,
            "failures": overview.failures,
            "held_tenants": overview.held_tenants,
        }

    async def list_acts(
        self,
        *,
        after: str | None,
        limit: int,
        action: Action | None,
        reads: bool,
        id: str | None,
    ) -> Page[OperatorAct]:
        acts, has_more = await in_database_thread(self._acts.page, after, limit, action, reads, read_id_prefix(id, kind="act"))
        return page_of([act_object(act) for act in acts], has_more=has_more)

    def _select(self, query: Filters) -> Selection:
        since, until = read_period(query.since, query.until)
        model, pipeline = split_model(query.model, self._names)
        fields: dict[str, Any] = {**query.given(), "model": model, "pipeline": pipeline, "since": since, "until": until}
        fields["id"] = read_id_prefix(query.id, kind="video")
        return Selection(**fields)

    async def _describe(self, jobs: Sequence[Job]) -> list[OperatorJob]:
        positions = await self._positions.find(jobs)
        holds = self._positions.holds
        return [job_object(job, queue_position=positions.get(job.id), hold=holds.of(job)) for job in jobs]

    async def _log(self, caller: Caller, action: Action, filters: dict[str, Any]) -> str:
        """Record an action in the audit log, and return its id."""
        act = NewAuditEntry(caller.tenant, caller.key_id, action, filters)
        even_if_full = self._storage.database.run_deletion
        act_id = await in_database_thread(even_if_full, self._acts.add, act)
        _write_line(act)
        return act_id

    async def _log_read(self, caller: Caller, action: Action, filters: dict[str, Any]) -> None:
        read = json.dumps([caller.key_id, action, filters])
        if self._logged_reads.test(READ_LOG_RATE, read):
            await self._log(caller, action, filters)
            self._logged_reads.hit(READ_LOG_RATE, read)


def _write_line(act: NewAuditEntry) -> None:
    log.info(
        "operator %s: %s %s",
        act.key_id or "without a key",
        act.action,
        json.dumps(act.selection),
    )


def _check_bulk(query: BulkFields, *, statuses: Sequence[str]) -> None:
    if not (query.all or query.given()):
        hint = "name jobs by tenant, model or the like, or send all: true"
        raise InvalidRequestError("no filter is given", field="all", hint=hint, subcode=Subcode.FILTER_MISSING)
    if query.status not in (None, *statuses):
        message = f"status must be {' or '.join(statuses)} here, got {shown(query.status)}"
        raise InvalidRequestError(message, field="status")


def _found(jobs: Sequence[str], batches: Sequence[str] = ()) -> BulkResult:
    return {"jobs": len(jobs), "batches": len(batches), "ids": [*batches, *jobs], "next_after": None}


def _changed(outcome: Outcome, batches: Sequence[str] = ()) -> BulkResult:
    return {
        "jobs": len(outcome.jobs),
        "batches": len(batches),
        "ids": [*batches, *(job.id for job in outcome.jobs)],
        "next_after": outcome.next_after,
    }
