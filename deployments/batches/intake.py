"""Turn the lines of a batch into jobs, a few at a time. A batch is a file of requests, one on each line.

If a line's job cannot be created, the kind of error decides what happens:

    a permanent error           the line is refused
    a media URL's host is down  the line is retried later, and the following lines go on
    another transient error     the whole batch waits, since its next line would fail too

A batch waits only in the dispatcher that met the error: another dispatcher may have a model that this one lacks.
"""

import asyncio
import time
from collections.abc import Collection
from contextlib import nullcontext, suppress
from dataclasses import dataclass, replace
from functools import cached_property
from itertools import islice

from aiprod_components.errors import (
    DatabaseUnavailableError,
    HostUnavailableError,
    MissingArtifactError,
    QuotaError,
    QuotaTooSmallError,
    StorageFullError,
    UnavailableError,
)
from deployments.batches import pauses, results
from deployments.batches.lines import Line, read_deferred, unread_lines
from deployments.config.families import LoadedFamilies
from deployments.config.settings import ApiArgs
from deployments.failures import is_transient, requested_pause
from deployments.jobs.batches import Batch, Deferral, LiveBatch, Obstacle, PendingLine
from deployments.jobs.db.clock import is_due
from deployments.jobs.db.threads import in_database_thread
from deployments.jobs.records import FAILED
from deployments.outgoing import host_of
from deployments.service.batch_input import IMAGES_ENDPOINT
from deployments.service.intake import Intake, Origin, PreparedJob
from deployments.service.parsing.body import Body
from deployments.service.parsing.image_requests import image_errors
from deployments.service.parsing.media_downloads import web_urls
from deployments.service.parsing.planned_request import PlannedRequest
from deployments.service.parsing.request_reader import RequestReader
from deployments.service.problems import is_unexpected, problem_of
from deployments.storage.stores import Storage
from deployments.storage.threads import in_store_thread
from deployments.telemetry.logs import logger

log = logger(__name__)


@dataclass
class _Backoff:
    """Says how long this dispatcher leaves a batch alone after a transient error, and what the batch's next line costs."""

    version: int  # the version of the batch's database row; this object is out of date once that changes
    until: float = 0.0  # when to try again, on the monotonic clock
    failures: int = 0  # failed tries so far
    cost: float | None = None  # the next line's estimated cost, known once the line has been planned


class LineSubmitter:
    """Creates the jobs for a batch's lines, each in its own transaction.

    Several dispatchers may work on one batch. The methods that handle one line return the updated batch, or None if another
    dispatcher has changed the batch first.
    """

    def __init__(self, args: ApiArgs, loaded: LoadedFamilies, storage: Storage) -> None:
        self._args = args
        self._loaded = loaded
        self._storage = storage
        self._batches = storage.batches
        self._backoffs: dict[str, _Backoff] = {}  # by batch id

    @cached_property
    def _reader(self) -> RequestReader:
        loaded = self._loaded
        return RequestReader(loaded.families, load_errors=loaded.load_errors, default=loaded.default, aliases=self._args.aliases)

    @cached_property
    def _intake(self) -> Intake:
        return Intake(self._args, self._reader, self._storage)

    def keep_only(self, batch_ids: Collection[str]) -> None:
        """Forget the backoff of every batch that is not in `batch_ids`."""
        self._backoffs = {key: backoff for key, backoff in self._backoffs.items() if key in batch_ids}

    def is_due(self, live: LiveBatch) -> bool:
        """Return whether an unfinished (`live`) batch has a line to submit now, and is not backing off."""
        backoff = self._backoffs.get(live.batch.id)
        return live.has_due_lines and (backoff is None or backoff.until <= time.monotonic())

    async def submit(self, batch: Batch, count: int) -> None:
        """Create the jobs for up to `count` lines. After a transient error, the batch backs off."""
        try:
            await in_store_thread(self._check_capacity, batch.tenant, self._backoff_of(batch).cost)
        except (QuotaError, StorageFullError) as error:
            await self._pause(batch, error, pauses.BATCH_PAUSE)
            return
        try:
            for line in await in_store_thread(self._read_next, batch, count):
                if (after := await self._take_line(batch, line)) is None:
                    return
                batch = after
        except QuotaError as error:  # from now on `_check_capacity` knows the line's cost
            await self._pause(batch, error, pauses.BATCH_PAUSE)
        except Exception as error:
            if not is_transient(error):
                raise
            backoff = self._backoff_of(batch)
            backoff.failures += 1
            seconds = max(pauses.batch_pause(backoff.failures), requested_pause(error))
            await self._pause(batch, error, seconds)

    def _check_capacity(self, tenant: str, cost: float | None) -> None:
        """Raise the obstacles that show without reading, fetching or planning a line."""
        self._storage.check_space()
        if cost is not None:
            with suppress(QuotaTooSmallError):  # the line is refused when it is submitted
                self._storage.jobs.check_quota(tenant, cost)

    def _backoff_of(self, batch: Batch) -> _Backoff:
        backoff = self._backoffs.get(batch.id)
        if backoff is None or backoff.version != batch.version:
            backoff = self._backoffs[batch.id] = _Backoff(batch.version)
        return backoff

    async def _pause(self, batch: Batch, error: Exception, seconds: float) -> None:
        """Leave a batch alone for a time, and store the reason for its client."""
        self._backoff_of(batch).until = time.monotonic() + seconds
        obstacle = _describe(error, line=None)
        if obstacle == batch.obstacle:
            return
        if batch.obstacle is None or batch.obstacle["code"] != obstacle["code"]:
            log.warning("batch %s waits: %s", batch.id, error)
        with suppress(UnavailableError):  # the database may be the obstacle
            await in_database_thread(self._batches.note_obstacle, batch, obstacle)

    def _read_next(self, batch: Batch, count: int) -> list[Line]:
        """Return the next lines. Deferred ones come last, so that their timeouts delay no other."""
        artifacts = self._storage.artifacts
        try:
            if batch.taken < batch.total:
                return list(islice(unread_lines(batch, artifacts), count))
            due = self._batches.due_lines(batch.id, count)
            return [read_deferred(batch, line, artifacts) for line in due]
        except MissingArtifactError:
            log.error("batch %s failed: its file %s is not in the artifact store", batch.id, batch.input_file)
            self._batches.stop(batch.id, FAILED)
            return []

    async def _take_line(self, batch: Batch, line: Line) -> Batch | None:
        """Give a line its job, or refuse or defer it. Raises the errors for which the batch waits."""
        async with self._intake.threads.reserve(batch.tenant, media=False) as run:
            row = PendingLine(line.number, await run(line.custom_id), None)
            try:
                body = await run(line.body, batch.endpoint)
                failing = await run(self._failing_hosts, batch, body) if batch.hosts else []
                if failing and (deferral := await self._find_pause(batch, line, failing)):
                    return await in_database_thread(self._defer, batch, line, row, deferral)
                return await self._submit(batch.without_hosts(failing), line, row, body)
            except HostUnavailableError as error:
                return await in_database_thread(self._defer_failed, batch, line, row, error)
            except Exception as error:
                if is_transient(error):
                    raise
                if is_unexpected(error):
                    log.exception("batch %s: line %d failed", batch.id, line.number)
                return await in_database_thread(self._refuse, batch, line, row, error)

    def _failing_hosts(self, batch: Batch, body: Body) -> list[str]:
        """Return those hosts of a body's media whose last response to this batch was a failure."""
        body = self._reader.as_json(body)
        hosts = {host_of(url, field=field) for each in (body, *body.shots) for field, url in web_urls(each.fields)}
        return sorted(hosts & batch.failing_hosts.keys())

    async def _find_pause(self, batch: Batch, line: Line, hosts: list[str]) -> Deferral | None:
        """Return how to defer a line without a try, if one of these hosts must not be asked yet."""
        now = await in_database_thread(self._batches.now)
        for host in hosts:
            failing = batch.failing_hosts[host]
            if not is_due(failing["paused_until"], now):
                return Deferral(host, failing["paused_until"], line.tries, failing["obstacle"])
        return None

    async def _submit(self, batch: Batch, line: Line, row: PendingLine, body: Body) -> Batch | None:
        with self._intake.budget.hold(batch.tenant) as charge:
            with image_errors() if batch.endpoint == IMAGES_ENDPOINT else nullcontext():
                planned = await self._intake.plan(body, tenant=batch.tenant, charge=charge)
            # A batch that is stopped now must not leave uploads without a job.
            return await asyncio.shield(self._store(batch, line, row, planned))

    async def _store(self, batch: Batch, line: Line, row: PendingLine, planned: PlannedRequest) -> Batch | None:
        origin = Origin(batch.tenant, key_id=batch.key_id, deadline=batch.deadline)
        prepared = await self._intake.prepare(planned, origin)
        self._backoff_of(batch).cost = prepared.job.cost
        try:
            after = await in_database_thread(self._create_job, batch, line, row, prepared)
        except DatabaseUnavailableError:
            raise  # the row may exist; if not, a sweep removes the uploads
        except Exception:
            await self._intake.discard(prepared)
            raise
        if after is None:
            await self._intake.discard(prepared)
        return after

    def _create_job(self, batch: Batch, line: Line, row: PendingLine, prepared: PreparedJob) -> Batch | None:
        with self._storage.database.write(durable=False):  # what a power cut undoes is taken again
            row = replace(row, job=prepared.job.id)
            if after := self._batches.take_line(batch, row, start=line.start, end=line.end):
                self._batches.check_unused(batch.id, row)
                self._intake.create(prepared)
            return after

    def _refuse(self, batch: Batch, line: Line, row: PendingLine, error: Exception) -> Batch | None:
        with self._storage.database.write(durable=False):
            if after := self._batches.take_line(batch, row, start=line.start, end=line.end):
                self._batches.end_lines(batch.id, [results.refused_result(batch, row, error)])
            return after

    def _defer(self, batch: Batch, line: Line, row: PendingLine, deferral: Deferral) -> Batch | None:
        with self._storage.database.write(durable=False):
            if after := self._batches.take_line(batch, row, start=line.start, end=line.end):
                self._batches.defer_line(batch.id, line.number, deferral)
            return after

    def _defer_failed(self, batch: Batch, line: Line, row: PendingLine, error: HostUnavailableError) -> Batch | None:
        """Defer a line whose host has just failed. If that is paused now, its other lines wait too."""
        now = self._batches.now()
        tries = line.tries + 1
        obstacle = _describe(error, line=line.number)
        hosts = pauses.add_failure(batch.failing_hosts, error, obstacle, now=now)
        paused_until = hosts[error.host]["paused_until"]
        deferral = Deferral(error.host, now + pauses.media_pause(tries, error), tries, obstacle)
        with self._storage.database.write(durable=False):
            after = self._defer(replace(batch, hosts=hosts), line, row, deferral)
            if after is not None and paused_until > now:
                self._batches.postpone_lines(batch.id, error.host, paused_until)
            return after


def _describe(error: Exception, *, line: int | None) -> Obstacle:
    problem = problem_of(error, unexpected=results.UNEXPECTED)
    code = "media_unavailable" if isinstance(error, HostUnavailableError) else problem.code
    return Obstacle(code=code, message=problem.message, param=problem.param, line=line)
