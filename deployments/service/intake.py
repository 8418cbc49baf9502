"""Turn a request's body into a stored job: plan it, store its uploads, then write the job's row.

Requests by HTTP and gRPC take this path, and so do the lines of batches. The uploads are stored before the row is
written, since a dispatcher may claim a job as soon as its row exists.
"""

import asyncio
from dataclasses import dataclass, replace
from functools import partial

from aiprod_components.errors import DatabaseUnavailableError, StorageFullError
from deployments.config.settings import ApiArgs
from deployments.jobs.db.threads import in_writing_thread
from deployments.jobs.records import AwaitedVideo, Job, NewJob
from deployments.outgoing import Outgoing
from deployments.results.index import ResultIndex
from deployments.service.input_videos import LATENTS, InputVideos
from deployments.service.new_job import new_job
from deployments.service.parsing.body import Body
from deployments.service.parsing.body_threads import BodyThreads, has_media
from deployments.service.parsing.films import SHOTS, errors_of_shot
from deployments.service.parsing.media_downloads import download_media
from deployments.service.parsing.planned_request import PlannedRequest
from deployments.service.parsing.request_reader import RequestReader
from deployments.service.parsing.stored_media import read_stored_media
from deployments.service.parsing.uploads import LARGE_MEDIA
from deployments.service.upload_budget import ChargeBytes, UploadBudget
from deployments.storage.artifacts import job_folder, upload_folder, upload_key
from deployments.storage.stores import Storage
from deployments.storage.threads import in_store_thread


@dataclass(frozen=True)
class Origin:
    """Holds the fields of a NewJob that do not come from the body: who sent the request, and how."""

    tenant: str
    key_id: str | None = None
    remixed_from: str | None = None  # for a remix: the id of the video that the new video is made from
    idempotency_key: str | None = None
    body_hash: str | None = None  # detects an idempotency key that is reused for another request
    traceparent: str | None = None  # the request's W3C trace context
    deadline: float | None = None  # for a line of a batch: the batch's deadline, in Unix seconds


@dataclass(frozen=True)
class PreparedJob:
    """Holds a job that has no row yet, and the keys of its uploads in the artifact store."""

    job: NewJob
    uploads: tuple[str, ...]


class Intake:
    """Turns request bodies into jobs.

    Call `plan` and then `submit`. Make both calls inside `self.budget.hold`, which limits the memory that uploads take.

    A caller may need to write the job and other rows in one transaction. Such a caller replaces `submit` by these steps:

    1. Call `prepare`, which stores the uploads.
    2. Call `Storage.check_space`, before the transaction begins.
    3. Call `create` inside the transaction. If the job gets no row, call `discard` to delete the uploads.
    """

    def __init__(self, args: ApiArgs, reader: RequestReader, storage: Storage) -> None:
        self._reader = reader
        self._storage = storage
        self._outgoing = Outgoing(args.outgoing)
        self.videos = InputVideos(storage, reader.families, args.checks_frames)
        self.threads = BodyThreads()
        self.budget = UploadBudget()

    async def plan(self, body: Body, *, tenant: str, charge: ChargeBytes) -> PlannedRequest:
        """Fetch the media that a body names by URL or file id, then validate the body and plan it.

        `charge` is called with the sizes of the fetched media, to count them against the upload budget.
        """
        async with self.threads.reserve(tenant, media=has_media(body)) as run:  # `run` calls a function in a thread
            body = await run(self._reader.as_json, body)
            shots: list[Body] = []
            for index, shot in enumerate(body.shots):
                with errors_of_shot(index, shot):
                    shots.append(await self._fetch_media(shot, tenant=tenant, charge=charge))
            body = await self._fetch_media(body, tenant=tenant, charge=charge)
            return await run(self._reader.plan, replace(body, shots=tuple(shots)))

    async def _fetch_media(self, body: Body, *, tenant: str, charge: ChargeBytes) -> Body:
        body = await download_media(body, self._outgoing, charge)
        return await read_stored_media(body, self.videos, tenant=tenant, charge=charge)

    async def submit(self, planned: PlannedRequest, origin: Origin) -> tuple[Job, bool]:
        """Store a job. Return it, and whether its idempotency key had created it before."""
        # Shielded: if the client disconnects halfway, uploads must not remain without a job, or a job without its uploads.
        return await asyncio.shield(self._submit(planned, origin))

    async def _submit(self, planned: PlannedRequest, origin: Origin) -> tuple[Job, bool]:
        prepared = await self.prepare(planned, origin)
        is_used = False  # whether a job may refer to the stored uploads
        try:
            job, replayed = await in_writing_thread(self._storage.database, self._create_if_space, prepared)
            is_used = not replayed
            return job, replayed
        except DatabaseUnavailableError:
            is_used = True  # the row may exist: perhaps only the commit's acknowledgement was lost
            raise
        finally:
            if not is_used:
                await self.discard(prepared)

    def _create_if_space(self, prepared: PreparedJob) -> tuple[Job, bool]:
        self._storage.check_space()
        return self.create(prepared)

    async def prepare(self, planned: PlannedRequest, origin: Origin) -> PreparedJob:
        """Store a job's uploads. If neither a row nor `discard` follows, a sweep removes them."""
        if planned.webhook_url is not None:
            self._outgoing.check(planned.webhook_url, field="webhook_url")
        make = partial(new_job, planned, tenant=origin.tenant)
        is_slow_to_hash = any(getattr(planned.request, name, None) for name in (*LARGE_MEDIA, SHOTS))
        job, media = await asyncio.to_thread(make) if is_slow_to_hash else make()
        uploads = {upload_key(job.id, digest): data for digest, data in media.items()}
        prepared = PreparedJob(replace(job, **vars(origin)), tuple(uploads))
        if uploads:
            await in_store_thread(self._storage.check_space, sum(map(len, uploads.values())))
            await in_writing_thread(self._storage.database, self._storage.leftovers.note, [upload_folder(job.id)])
        try:
            for key, data in uploads.items():
                await in_store_thread(self._storage.artifacts.put, key, data)
        except StorageFullError:
            await self.discard(prepared)
            raise
        return prepared

    def create(self, prepared: PreparedJob) -> tuple[Job, bool]:
        """Write the row as `JobStore.create` does, in the caller's transaction if it has one.

        The job owns its source's results from then on, so the source may be deleted before it runs.
        If it waits for its source, it gets them when that is completed.
        """
        source = prepared.job.source
        with self._storage.database.write():
            self._storage.database.check_identity()
            job, replayed = self._storage.jobs.create(prepared.job)
            if source is not None and not replayed and AwaitedVideo(source, LATENTS) not in prepared.job.awaited:
                ResultIndex(self._storage.database).inherit(job.id, source=source)
        return job, replayed

    async def discard(self, prepared: PreparedJob) -> None:
        """Delete the uploads of a job that has got no row."""
        if prepared.uploads:
            await in_store_thread(self._storage.artifacts.delete_under, job_folder(prepared.job.id))
