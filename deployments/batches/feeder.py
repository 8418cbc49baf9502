"""live batches -> their next lines as jobs, the ends of these as results, and at last their files

A batch has only a few jobs in the queue, so its length costs neither memory nor time. Every dispatcher feeds every batch, and keeps nothing
between two rounds: what another has done already changes nothing. While no batch is live, it does not ask the database.
"""

import asyncio
from collections.abc import Callable, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress
from dataclasses import dataclass, field, replace
from functools import cached_property, partial
from itertools import islice
from typing import Any, TypeVar

from aiprod_components.errors import AiprodError, ConflictError, InvalidRequestError, MissingArtifactError, QuotaError, UnavailableError
from deployments.api.http.errors import status_of
from deployments.batches import results
from deployments.batches.lines import Line, unread_lines
from deployments.batches.turns import AT_ONCE, Act, Turns
from deployments.config.families import LoadedFamilies
from deployments.config.settings import ApiArgs
from deployments.jobs.batches import EXPIRED, Batch, LiveBatch, OpenLine
from deployments.jobs.records import FAILED, NewJob
from deployments.jobs.threads import in_database_thread
from deployments.outgoing import Outgoing
from deployments.service.new_job import new_job
from deployments.service.reading.media_downloads import download_media
from deployments.service.reading.request_reader import RequestReader
from deployments.service.reading.stored_media import read_stored_media
from deployments.storage.artifacts import upload_key
from deployments.storage.stores import Storage
from deployments.storage.threads import in_store_thread
from deployments.telemetry.logs import logger

log = logger(__name__)

T = TypeVar("T")

AHEAD = 8  # queued jobs of a batch; it gets more when half of them are claimed
POLL_SECONDS = 1.0


@dataclass(frozen=True)
class Planned:
    """A line with its job and the keys of that job's stored uploads, or with the reason why it has none."""

    line: OpenLine
    job: NewJob | AiprodError
    uploads: list[str] = field(default_factory=list[str])


class Feeder:
    """Works on the live batches. `has_jobs`: some of their jobs are queued, and `announce` was called to say so."""

    def __init__(self, args: ApiArgs, loaded: LoadedFamilies, storage: Storage, announce: Callable[[], None]) -> None:
        self._loaded, self._storage, self._announce = loaded, storage, announce
        self._outgoing = Outgoing(args.outgoing)
        self._threads = ThreadPoolExecutor(AT_ONCE, "batch-lines")
        self._wake = asyncio.Event()
        # Apart: taking lines may wait minutes for their media, and results and cancellations must not wait for that.
        self._taking, self._ending = Turns(self._wake.set), Turns(self._wake.set)
        self._is_live = self.has_jobs = self.is_paused = False

    @cached_property
    def _reader(self) -> RequestReader:
        return RequestReader(self._loaded.families, faults=self._loaded.faults, default=self._loaded.default)

    def notice(self) -> None:
        """Begin to work, if it does not yet: a batch is live."""
        if not self._is_live:
            self.wake()

    def wake(self) -> None:
        """Look at the batches now: one of their jobs was claimed, or has ended."""
        self._is_live = True
        self._wake.set()

    def stop(self) -> None:
        self._taking.cancel_all()
        self._ending.cancel_all()

    async def feed(self) -> None:
        """Wait for a reason, then start what is due for each batch that is not being worked on."""
        with suppress(TimeoutError):
            async with asyncio.timeout(POLL_SECONDS if self._is_live else None):
                await self._wake.wait()
        self._wake.clear()
        if self.is_paused:
            return
        self._taking.forget_ended()
        self._ending.forget_ended()
        found = await in_database_thread(self._storage.batches.live)
        self._is_live, self.has_jobs = bool(found), any(live.queued for live in found)
        if self.has_jobs:
            self._announce()
        for live in found:
            batch = live.batch
            if batch.outcome is not None or live.is_late:
                self._taking.cancel(batch)
            elif batch.taken < batch.total and live.queued <= AHEAD // 2:
                self._taking.start(batch, [partial(self._take, batch, AHEAD - live.queued)])
            self._ending.start(batch, self._endings(live))

    def _endings(self, live: LiveBatch) -> list[Act]:
        """Return what is due to end a batch, or some of its lines."""
        batch, storage = live.batch, self._storage
        if batch.is_settled:
            return [partial(in_store_thread, results.close, batch, storage, seconds=None)]
        due: list[Act] = []
        if batch.outcome is not None:
            due.append(partial(in_database_thread, self._cancel_jobs, batch))
        elif live.is_late:
            due.append(partial(in_database_thread, storage.batches.stop, batch.id, EXPIRED))
        return [*due, partial(in_database_thread, self._collect, batch)] if live.over else due

    async def _take(self, batch: Batch, count: int) -> None:
        """Plan the next lines, and store their jobs. Where it is not known how far this came, uploads stay until `Maintenance.clear`."""
        artifacts = self._storage.artifacts
        try:
            lines = await in_store_thread(list, islice(unread_lines(batch, artifacts), count))
        except MissingArtifactError:
            log.error("batch %s failed: its file %s is not in the artifact store", batch.id, batch.input_file)
            await in_database_thread(self._storage.batches.stop, batch.id, FAILED)
            return
        planned: list[Planned] = []
        for line in lines:
            try:
                planned.append(await self._plan(batch, line))
            except UnavailableError:
                if not planned:
                    raise
                break  # this line is the first of the next round
        created = await in_database_thread(self._create_jobs, batch, planned, lines[len(planned) - 1])
        if unused := [key for each in planned if each.line.job not in created for key in each.uploads]:
            await in_store_thread(artifacts.delete, *unused)

    async def _plan(self, batch: Batch, line: Line) -> Planned:
        """Do for a line what `POST /v1/videos` does, up to the job's row. Raises UnavailableError where that would say to try again."""
        taken = OpenLine(line.number, await self._in_thread(line.custom_id), None)
        try:
            body = await download_media(await self._in_thread(lambda: self._reader.as_json(line.body())), self._outgoing)
            request = await self._in_thread(self._reader.plan, await read_stored_media(body, self._storage, tenant=batch.tenant))
            if request.webhook_url is not None:
                self._outgoing.check(request.webhook_url, field="webhook_url")
            job, media = await self._in_thread(partial(new_job, request, tenant=batch.tenant))
        except UnavailableError:
            raise  # else a model that one dispatcher cannot load would fail all lines within minutes
        except Exception as error:
            # Whatever the cause: the same line would stop its batch again and again.
            if isinstance(error, AiprodError) and status_of(error) != 500:
                return Planned(taken, error)
            log.exception("batch %s: line %d failed", batch.id, line.number)
            return Planned(taken, AiprodError("the server failed on this line; its log says why under the batch's id"))
        uploads = {upload_key(job.id, digest): data for digest, data in media.items()}
        for key, data in uploads.items():
            await in_store_thread(self._storage.artifacts.put, key, data)
        return Planned(replace(taken, job=job.id), replace(job, deadline=batch.deadline), list(uploads))

    async def _in_thread(self, call: Callable[..., T], *arguments: Any) -> T:
        return await asyncio.get_running_loop().run_in_executor(self._threads, call, *arguments)

    def _create_jobs(self, batch: Batch, planned: Sequence[Planned], last: Line) -> set[str]:
        """Take lines in one transaction, and return the ids of their jobs: none if another process was first."""
        store, created = self._storage.batches, set[str]()
        with self._storage.database.write(lasts=False):  # what a power cut undoes is taken again
            if not store.advance(batch, read_bytes=last.end, read_lines=last.number, taken=len(planned)):
                return created
            for each in planned:
                outcome = each.job if isinstance(each.job, AiprodError) else self._create_job(batch, each.line, each.job)
                store.add_line(batch.id, each.line)
                if isinstance(outcome, AiprodError):
                    store.end_lines(batch.id, [results.refused(batch, each.line, outcome)])
                else:
                    created.add(outcome)
        return created

    def _create_job(self, batch: Batch, line: OpenLine, job: NewJob) -> str | AiprodError:
        try:
            self._storage.batches.check_unused(batch.id, line.custom_id)
            return self._storage.jobs.create(job)[0].id
        except (InvalidRequestError, QuotaError) as error:
            return error

    def _cancel_jobs(self, batch: Batch) -> None:
        """Cancel the jobs of a batch that has stopped. Their dispatchers notice it at the next heartbeat."""
        for line in self._storage.batches.open_lines(batch.id, are_over=False):
            with suppress(ConflictError):  # it has just ended
                self._storage.jobs.cancel(batch.tenant, line.job or "")

    def _collect(self, batch: Batch) -> None:
        """Give the lines whose jobs are over their results, whoever has ended or deleted these."""
        store = self._storage.batches
        over = [(line, self._storage.jobs.get(line.job or "")) for line in store.open_lines(batch.id, are_over=True)]
        batch = store.get(batch.tenant, batch.id)  # after the jobs: its outcome may be why they were cancelled
        store.end_lines(batch.id, [results.ended(batch, line, job) for line, job in over])
