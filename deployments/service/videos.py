"""Implement the operations on videos, for HTTP and gRPC: plan and store requests, and show, watch, cancel and delete jobs."""

import asyncio
import math
from collections import Counter
from collections.abc import AsyncGenerator, Awaitable, Callable, Iterable, Iterator
from contextlib import aclosing, closing, contextmanager, suppress
from dataclasses import dataclass, replace
from datetime import date
from functools import partial
from typing import Any, ClassVar

from aiprod_components.errors import (
    ConflictError,
    DatabaseUnavailableError,
    InvalidRequestError,
    MissingArtifactError,
    RateLimitedError,
    StorageFullError,
    StoreUnavailableError,
    UnavailableError,
)
from aiprod_components.pipelines.request.storage import needs_media
from deployments.config.settings import ApiArgs
from deployments.jobs.analytics import Analytics
from deployments.jobs.db.threads import in_database_thread, in_writing_thread
from deployments.jobs.records import COMPLETED, FINAL, LIVE, Job
from deployments.jobs.spans import record_job
from deployments.results.erasure import Eraser
from deployments.service.auth import ADMIN, READ, WRITE, Authenticator, Caller
from deployments.service.batches import BatchService
from deployments.service.catalogue import describe_family, describe_plan, list_models
from deployments.service.content import LAST_FRAME, Content, find_content, for_viewer, no_such_video, not_completed, read_last_frame
from deployments.service.dispatchers import Dispatchers
from deployments.service.documents.catalogue import Model
from deployments.service.documents.operator import BulkFields
from deployments.service.documents.videos import DeletedVideo, Video, video_object
from deployments.service.filters import stored_name
from deployments.service.follower import FollowedJobs
from deployments.service.idempotency import check_key, hash_request
from deployments.service.input_delivery import InputDelivery
from deployments.service.intake import Intake, Origin
from deployments.service.job_plans import add_moderation_steps
from deployments.service.links import LinkSigner
from deployments.service.names import NameService
from deployments.service.operator import OperatorService
from deployments.service.pages import DEFAULT_PAGE_SIZE, Page, check_page, page_of, read_id_prefix
from deployments.service.parsing.body import Body
from deployments.service.parsing.derived_requests import DerivedRequests, split_source
from deployments.service.parsing.planned_request import PlannedRequest
from deployments.service.parsing.request_reader import RequestReader
from deployments.service.queue_positions import QueuePositions
from deployments.service.reports.estimates import Estimator
from deployments.service.reports.query_queue import ReportQueue
from deployments.service.reports.timelines import Timelines
from deployments.service.reports.usage import UsageService
from deployments.service.stored_requests import StoredRequest, describe_stored, find_upload, sampling_of
from deployments.service.streams import Piece, Streams
from deployments.service.upload_budget import ChargeBytes
from deployments.service.watcher import Watcher
from deployments.storage.artifacts import preview_key
from deployments.storage.stores import Storage
from deployments.storage.threads import in_store_thread
from deployments.telemetry.traces import current

# Timeout for reading a preview, so that a hanging bucket does not delay the job's next status event.
PREVIEW_SECONDS = 2.0
CONTENT_SECONDS = 10.0  # timeout for finding a file in the artifact store, including the wait for a free thread
# The limit for each tenant on open streams, and on requests that wait for a video to finish.
# Each of them occupies one of the ingress's slots for concurrent requests.
MAX_STREAMS = 200


@dataclass(frozen=True)
class Created:
    """Holds a created video job.

    `replayed` is true if the job existed already, from an earlier request with the same idempotency key.
    """

    video: Video
    replayed: bool


@dataclass(frozen=True)
class VideoEvent:
    """Carries a job's state after a change."""

    kind: ClassVar[str] = "video"
    data: Video


@dataclass(frozen=True)
class PreviewEvent:
    """Carries a small image of the unfinished video."""

    kind: ClassVar[str] = "preview"
    data: bytes
    media_type: str = "image/webp"


Event = VideoEvent | PreviewEvent
# A request to store, and the job of its source video, such as the draft that it finishes (None: no source).
Planned = tuple[PlannedRequest, Job | None]


class VideoService:
    """Implements the operations on videos, and raises only AiprodErrors.

    `max_streams` limits the open streams and waiting requests of all tenants together.
    """

    def __init__(
        self, args: ApiArgs, reader: RequestReader, storage: Storage, dispatchers: Dispatchers, *, max_streams: float = math.inf
    ) -> None:
        self._reader = reader
        self._storage = storage
        self._dispatchers = dispatchers
        self._max_streams = max_streams
        self._args = args
        self._eraser = Eraser(storage)
        self._intake = Intake(args, reader, storage)
        self._delivery = InputDelivery(self._intake.videos)
        self.authenticator = Authenticator(storage.keys, args)
        self._positions = QueuePositions(storage.jobs)
        self._watcher = Watcher(storage, self._positions)
        self._threads = self._intake.threads
        self._streams: Counter[tuple[str, bool]] = Counter()
        self._estimator = Estimator(storage.live, gpu_hour_price=args.analytics.gpu_hour_price)
        self.timelines = Timelines(storage)
        self._reports = ReportQueue()
        self._describing = asyncio.Lock()  # one listing of LoRAs at a time, so that it cannot fill the shared threads
        self.links = LinkSigner(storage.pepper, self.authenticator)
        self.upload_budget = self._intake.budget
        self.batches = BatchService(storage, dispatchers.wake, self.upload_budget)
        self.operator = OperatorService(storage, dispatchers, self._positions, reader.names)
        self.usage = UsageService(args.analytics, storage.database, reader.names)
        self.names = NameService(storage, reader.names, served=[*reader.families, *reader.load_errors])

    @property
    def content_origins(self) -> list[str]:
        """Other origins that content is redirected to: the artifact bucket's, if there is one."""
        origin = self._storage.artifacts.origin
        return [] if origin is None else [origin]

    async def authenticate(
        self,
        key: str | None,
        *,
        scope: str,
        is_counted: bool = True,
        is_poll: bool = False,
    ) -> Caller:
        return await self.authenticator.caller(key, scope=scope, is_counted=is_counted, is_poll=is_poll)

    async def plan(self, body: Body, *, caller: Caller) -> PlannedRequest:
        with self.upload_budget.hold(caller.tenant) as charge:
            charge(body.count_bytes())
            return await self._intake.plan(body, tenant=caller.tenant, charge=charge)

    async def describe_plan(self, body: Body, *, caller: Caller) -> dict[str, Any]:
        """Describe the plan that a dispatcher would run for a body."""
        self.authenticator.count(caller, WRITE)  # it reads uploads, as creating does
        planned = await self.plan(body, caller=caller)
        described = describe_plan(replace(planned, plan=add_moderation_steps(planned.plan, planned.request, args=self._args)))
        return {**described, "sampling": sampling_of(planned.request), "expected": await self._estimator.estimate_plan(planned.plan)}

    async def create(self, body: Body, *, caller: Caller, idempotency_key: str | None = None, with_position: bool = True) -> Created:
        async def plan(charge: ChargeBytes) -> Planned:
            return await self._intake.plan(body, tenant=caller.tenant, charge=charge), None

        return await self._create_once(plan, caller, idempotency_key, sent=("create", body), with_position=with_position)

    async def remix(self, video_id: str, body: Body, *, caller: Caller, idempotency_key: str | None = None) -> Created:
        """Create a video with the seed and settings of another one and a new prompt."""

        async def plan(charge: ChargeBytes) -> Planned:
            source = await self._find_job(video_id, caller)
            async with self._threads.reserve(caller.tenant, media=needs_media(source.record)) as run:
                return await run(self._derived(charge).remix, source, body), source

        return await self._create_once(plan, caller, idempotency_key, sent=(f"remix {video_id}", body))

    async def finish(self, video_id: str, body: Body, *, caller: Caller, idempotency_key: str | None = None) -> Created:
        """Create the video that a draft shows the beginning of."""

        async def plan(charge: ChargeBytes) -> Planned:
            draft = await self._find_job(video_id, caller)
            if not draft.is_draft:
                raise ConflictError(f"video {draft.id} is no draft; create one with draft: true, and finish that", field="video_id")
            if draft.status != COMPLETED:
                raise not_completed(draft, field="video_id")
            async with self._threads.reserve(caller.tenant, media=needs_media(draft.record)) as run:
                return await run(self._derived(charge).finish, draft, body), None

        return await self._create_once(plan, caller, idempotency_key, sent=(f"finish {video_id}", body))

    async def edit(self, body: Body, *, caller: Caller, idempotency_key: str | None = None) -> Created:
        """Edit an earlier or uploaded video: create a new one with its motion and outlines."""

        async def plan(charge: ChargeBytes) -> Planned:
            source, rest = await self._find_source(body, caller)
            if source is not None:
                async with self._threads.reserve(caller.tenant, media=True) as run:
                    rest = await run(self._derived(charge).edit_body, source, rest)
            return await self._intake.plan(rest, tenant=caller.tenant, charge=charge), source

        return await self._create_once(plan, caller, idempotency_key, sent=("edit", body))

    async def extend(self, body: Body, *, caller: Caller, idempotency_key: str | None = None) -> Created:
        """Create a longer video that begins with an earlier one."""

        async def plan(charge: ChargeBytes) -> Planned:
            source, rest = await self._find_source(body, caller)
            if source is None:
                raise InvalidRequestError(
                    'video must be {"id": …} of one of your videos here; an upload has no latents to carry on', field="video"
                )
            async with self._threads.reserve(caller.tenant, media=needs_media(source.record)) as run:
                return await run(self._derived(charge).extend, source, rest), source

        return await self._create_once(plan, caller, idempotency_key, sent=("extend", body))

    async def get(self, video_id: str, *, caller: Caller, wait: float = 0.0) -> Video:
        """Return a video; with `wait` once its status is final, or after so many seconds."""
        owner = await self.operator.find_owner(video_id, caller=caller)
        if wait:
            with self.reserve_stream(caller), suppress(TimeoutError):
                async with asyncio.timeout(wait):
                    return await self._describe(await self.ended(video_id, caller=owner))
        return await self._describe(await self._find_job(video_id, owner))

    async def list(
        self,
        *,
        caller: Caller,
        after: str | None = None,
        limit: int = DEFAULT_PAGE_SIZE,
        order: str = "desc",
        status: str | None = None,
        model: str | None = None,
        id: str | None = None,
    ) -> Page[Video]:
        check_page(after, limit, order)
        family = stored_name(model, self._reader.names)
        prefix = read_id_prefix(id, kind="video")
        jobs, has_more = await in_database_thread(self._storage.jobs.list, caller.tenant, after, limit, order, status, family, prefix)
        positions = await self._positions.find(jobs)
        holds = self._positions.holds
        videos = [video_object(job, queue_position=positions.get(job.id), hold=holds.of(job)) for job in jobs]
        return page_of(videos, has_more=has_more)

    async def cancel(self, video_id: str, *, caller: Caller) -> Video:
        """Cancel a job. Returns once its computation has stopped."""
        owner = await self.operator.find_owner(video_id, caller=caller)
        if owner != caller:  # this logs it; the lines below find the job cancelled, or refuse
            await self.operator.cancel(BulkFields(ids=[video_id]), caller=caller)
        run_deletion = self._storage.database.run_deletion
        job = await in_writing_thread(self._storage.database, run_deletion, self._storage.jobs.cancel, owner.tenant, _check_id(video_id))
        if job is None:
            raise no_such_video(video_id)
        if job.owner is not None:
            await self._dispatchers.cancel(job.id)
        record_job(job)
        return await self._describe(job)

    async def delete(self, video_id: str, *, caller: Caller) -> DeletedVideo:
        job = await self._find_job(video_id, caller)

        async def end() -> None:
            with suppress(ConflictError):  # it has just ended
                await self.cancel(video_id, caller=caller)

        if job.status in LIVE:
            await end()
        # Jobs that wait for this video get their copies first: a client may delete it as soon as it has downloaded it.
        with suppress(StorageFullError):  # then they fail, since the deletion is what frees space
            for failed in await in_store_thread(self._delivery.deliver_due, job.id, seconds=None):
                record_job(failed)
        while not await in_store_thread(self._eraser.erase, [job.id]):
            await end()  # an operator has just retried it
        return {"id": job.id, "object": "video.deleted", "deleted": True}

    async def watch(self, video_id: str, *, caller: Caller, previews: bool = True) -> AsyncGenerator[Event]:
        """Yield the job's status now and at every change, and previews. Ends after a final status."""
        with self.reserve_stream(caller):
            async with aclosing(self.events(video_id, caller=caller, previews=previews)) as events:
                async for event in events:
                    yield event

    @contextmanager
    def reserve_stream(self, caller: Caller) -> Iterator[None]:
        """Count a stream or a waiting request of the tenant. Raises RateLimitedError when it has too many, or all together have."""
        holder = (caller.tenant, caller.link is not None)  # viewers leave the tenant its own
        if self._streams[holder] >= MAX_STREAMS:
            raise RateLimitedError(f"{MAX_STREAMS} of your videos are watched or waited for already; close some, or poll instead")
        if self._streams.total() >= self._max_streams:
            raise RateLimitedError(f"this ingress holds {self._max_streams} streams and waiting requests already; try again, or poll")
        self._streams[holder] += 1
        try:
            yield
        finally:
            self._streams[holder] -= 1

    async def events(self, video_id: str, *, caller: Caller, previews: bool = True) -> AsyncGenerator[Event]:
        """Yield the events of `watch`, for callers that have reserved a stream."""
        job: Job | None = await self._find_job(video_id, caller)
        if previews:
            await self._want_previews(job)
        last_preview = (0, 0)
        async with aclosing(self._watcher.changes(job)) as changes:
            while job is not None:
                yield VideoEvent(await self._describe(job))
                if job.status in FINAL:
                    return
                preview = job.attempt, job.progress.get("preview", 0)
                if previews and preview[1] and preview != last_preview and (image := await self._preview(job)):
                    last_preview = preview
                    yield PreviewEvent(image)
                job = await anext(changes)
        raise no_such_video(video_id)

    def look_at_jobs(self, ids: Iterable[str]) -> None:
        """Look at these jobs now: they have ended. Without this call that is seen a moment later."""
        self._watcher.note_changes(ids)

    async def ended(self, video_id: str, *, caller: Caller) -> Job:
        """Return the job once its status is final, for callers that have reserved a stream."""
        job = await self._find_job(video_id, caller)
        if job.status in LIVE:
            async with aclosing(self._watcher.changes(job)) as changes:
                async for changed in changes:
                    if changed is None:
                        raise no_such_video(video_id)
                    if (job := changed).status in FINAL:
                        break
        return job

    @contextmanager
    def follow(self, caller: Caller) -> Iterator[FollowedJobs]:
        """Reserve a stream, and give an empty set of the caller's jobs to follow."""
        followed = FollowedJobs(self._storage.jobs, self._watcher, caller.tenant)
        with self.reserve_stream(caller), closing(followed):
            yield followed

    async def check_owner(self, video_id: str, *, caller: Caller) -> None:
        """Raise NotFoundError unless a video belongs to the caller's tenant."""
        await self._find_job(video_id, caller)

    async def content(self, video_id: str, *, caller: Caller, variant: str = "video") -> Content:
        job = await self._find_job(video_id, caller)
        if variant == LAST_FRAME and caller.link is None:
            return await self._last_frame(job, caller)
        if variant == "preview":
            await self._want_previews(job)
        content = await self.content_of(job, variant)
        return content if caller.link is None else for_viewer(content, variant, caller.link)

    async def _last_frame(self, job: Job, caller: Caller) -> Content:
        """Decode a video's last frame, within the limits on time and memory that a tenant's uploads have."""
        self.authenticator.count(caller, READ)
        with self.upload_budget.hold(caller.tenant) as charge:
            async with self._threads.reserve(caller.tenant, media=True) as run:
                return await run(partial(read_last_frame, job, self._storage, must_be_checked=self._args.checks_frames, charge=charge))

    async def request_of(self, video_id: str, *, caller: Caller) -> StoredRequest:
        """Describe the request that makes a video again."""
        self.authenticator.count(caller, READ)  # it plans, so the higher rate of polls is not enough
        job = await self._find_job(video_id, caller)
        async with self._threads.reserve(caller.tenant, media=False) as run:
            return await run(describe_stored, job, self._reader, self._args)

    async def upload(self, video_id: str, name: str, *, caller: Caller) -> Content:
        """Find a file that came with a video's request."""
        job = await self._find_job(video_id, caller)
        return await in_store_thread(find_upload, job, name, self._storage.artifacts, seconds=CONTENT_SECONDS)

    async def is_held(self, *, caller: Caller) -> bool:
        """Return whether an operator lets none of the caller's jobs start."""
        return caller.tenant in (await in_database_thread(self._storage.jobs.read_holds)).tenants

    async def content_of(self, job: Job, variant: str = "video") -> Content:
        return await in_store_thread(find_content, job, variant, self._storage, self._args.checks_frames, seconds=CONTENT_SECONDS)

    async def stream(
        self, video_id: str, *, caller: Caller, offset: int = 0, length: int | None = None, as_file_ranges: bool = False
    ) -> AsyncGenerator[Piece]:
        """Yield a video's bytes as they are made. See `Streams.read`."""
        streams = Streams(self._storage.artifacts, self.content_of, must_be_checked=self._args.checks_frames)
        with self.reserve_stream(caller):
            job = await self._find_job(video_id, caller)
            async with (
                aclosing(self._watcher.changes(job)) as changes,
                aclosing(streams.read(job, changes, offset=offset, length=length, as_file_ranges=as_file_ranges)) as pieces,
            ):
                async for piece in pieces:
                    yield piece

    async def _want_previews(self, job: Job) -> None:
        if job.status in LIVE and not job.watched:
            with suppress(DatabaseUnavailableError, StorageFullError):  # a database that only reads can still show the job
                await in_writing_thread(self._storage.database, self._storage.jobs.watch, job.id)

    async def models(self) -> dict[str, Any]:
        """Return the body of `GET /v1/models`, made anew each time: LoRAs are trained while the server runs."""
        async with self._describing:
            return await asyncio.to_thread(list_models, self._reader)

    async def model(self, name: str) -> Model:
        """Describe one model, by any of its names."""
        family = self._reader.find_family(name)
        async with self._describing:
            return await asyncio.to_thread(describe_family, family, self._reader)

    async def analytics(self, days: int, last_day: date | None = None, *, caller: Caller) -> Analytics:
        """Count ended jobs: all tenants' for an admin, else the caller's."""
        tenant = None if ADMIN in caller.scopes else caller.tenant
        return await self._reports.run(self._storage.ended.analyse, days, tenant, last_day, tenant=caller.tenant)

    async def _find_source(self, body: Body, caller: Caller) -> tuple[Job | None, Body]:
        """Return the job of the video that a body names, and the rest of the body. No job: the video is an upload."""
        video_id, rest = split_source(body)
        if video_id is None:
            return None, rest
        job = await self._find_job(video_id, caller, field="video")
        if job.status not in (COMPLETED, *LIVE):
            raise not_completed(job, field="video")
        if job.is_draft:
            raise ConflictError(f"video {job.id} is a draft; finish it, and name the finished video", field="video")
        return job, rest

    async def _create_once(
        self,
        plan: Callable[[ChargeBytes], Awaitable[Planned]],
        caller: Caller,
        key: str | None,
        *,
        sent: tuple[str, Body],
        with_position: bool = True,
    ) -> Created:
        """Plan and store a request, unless its idempotency key has made a video already.

        The key is looked up first, since what the request was made from may have been deleted since.
        """
        with self.upload_budget.hold(caller.tenant) as charge:
            charge(sent[1].count_bytes())
            body_hash = None
            if key is not None:
                check_key(key)
                body_hash = await asyncio.to_thread(hash_request, *sent)
                job = await in_database_thread(self._storage.jobs.replayed, caller.tenant, key, body_hash)
                if job is not None:
                    return Created(await self._describe(job), replayed=True)
            planned, source = await plan(charge)
            origin = Origin(
                caller.tenant,
                key_id=caller.key_id,
                remixed_from=source and source.id,
                idempotency_key=key,
                body_hash=body_hash,
                traceparent=str(current()),
            )
            job, replayed = await self._intake.submit(planned, origin)
        if not replayed:
            await self._dispatchers.wake()
        return Created(await self._describe(job) if with_position else video_object(job, queue_position=None), replayed)

    def _derived(self, charge: ChargeBytes) -> DerivedRequests:
        return DerivedRequests(self._reader, self._storage, charge)

    async def _find_job(self, video_id: str, caller: Caller, *, field: str | None = None) -> Job:
        job = await in_database_thread(self._storage.jobs.get_owned, caller.tenant, _check_id(video_id))
        if job is None:
            raise no_such_video(video_id, field=field)
        return job

    async def _describe(self, job: Job) -> Video:
        if job.shown_status != "queued":
            return video_object(job, queue_position=None)
        try:
            positions = await self._positions.find([job])
        except UnavailableError:
            # The job is stored: an error here would let the client create a second one.
            positions = {}
        return video_object(job, queue_position=positions.get(job.id), hold=self._positions.holds.of(job))

    async def _preview(self, job: Job) -> bytes | None:
        key = preview_key(job.id, job.attempt, is_checked=self._args.checks_frames)
        try:
            return await in_store_thread(self._storage.artifacts.get, key, seconds=PREVIEW_SECONDS)
        except MissingArtifactError, StoreUnavailableError:  # a missing preview must not end the stream
            return None


def _check_id(video_id: str) -> str:
    """Return the id. Raises NotFoundError for a text that cannot be one, without asking the database."""
    if not video_id.startswith("video_") or len(video_id) != 38 or not video_id.isascii():
        raise no_such_video(video_id)
    return video_id
