"""Implement the gRPC service: convert each message of video.proto, call the service layer, and convert its result."""

import asyncio
import io
import json
from collections.abc import AsyncGenerator, AsyncIterator, Awaitable, Callable, Mapping
from contextlib import aclosing
from functools import partial
from tempfile import TemporaryFile
from typing import Any
from urllib.parse import unquote

from google.protobuf.message import Message
from ray.serve.grpc_util import RayServegRPCContext

from aiprod_client import video_pb2 as pb
from aiprod_components import errors
from aiprod_components.pipelines.request.field_errors import validated
from deployments.addresses import is_loopback
from deployments.api.bearer import bearer_key
from deployments.api.grpc.errors import EndedJobError
from deployments.api.grpc.file_chunks import FileChunks
from deployments.api.grpc.health import HealthService
from deployments.api.grpc.serve_methods import SERVICE, read_metadata, traced
from deployments.api.grpc.streams import create_each, follow_each
from deployments.api.grpc.uploads import receive_media
from deployments.api.heartbeats import with_heartbeats
from deployments.api.local_clients import check_local, check_same_user
from deployments.api.peer_users import IS_OWNER_KEY, is_owners_call
from deployments.api.proto.messages import (
    model_message,
    read_body,
    read_fields,
    read_lifetime,
    read_status,
    struct_message,
    to_message,
    video_message,
)
from deployments.jobs.records import CANCELLED, COMPLETED
from deployments.jobs.usage import METADATA_GROUP
from deployments.service.auth import READ, WRITE, Caller
from deployments.service.batch_input import ENDPOINT, MAX_FILE_BYTES
from deployments.service.content import Content
from deployments.service.documents.batches import Batch
from deployments.service.documents.images import describe_image
from deployments.service.documents.videos import Video, requested_of
from deployments.service.file_ranges import CHUNK_BYTES, VIA_FRONT_KEY, FileRange
from deployments.service.images import make_images
from deployments.service.link_urls import file_url, links_object
from deployments.service.links import LinkFields, new_link
from deployments.service.pages import DEFAULT_PAGE_SIZE
from deployments.service.parsing.image_requests import read_images
from deployments.service.problems import JOB_STATUS, problem_of, problem_of_job
from deployments.service.reports.usage import UsageFields, UsageReport
from deployments.service.sync_requests import create_for_waiting_client
from deployments.service.temporary_space import report_full_temp_disk
from deployments.service.videos import Created, Event, VideoEvent, VideoService

# Max bytes that one StreamVideo call sends. The limit saves memory: Serve's proxy buffers everything that a slow client
# has not read yet. Only files that are sent by `api/front/`, our own layer in that proxy, avoid this buffering.
STREAM_BYTES = 4 * 2**20


class GrpcService:
    """Implements each RPC of video.proto as a method.

    `health` is a function that returns the body of `GET /readyz`.
    With `local_only`, a client is answered only if it runs on this machine, as the same OS user as the server.
    That restriction ends once the server requires API keys.
    """

    def __init__(
        self,
        service: VideoService,
        *,
        health: Callable[[], Awaitable[dict[str, Any]]],
        local_only: bool,
        public_url: str | None = None,
    ) -> None:
        # gRPC has no HTTP base URL, so signed links are relative unless `public_url` is set.
        self._base_url = public_url or ""
        self._service = service
        self._health = health
        self._local_only = local_only
        # gRPC's standard health service, for probes and load balancers.
        self.standard_health = HealthService(SERVICE.full_name, health)

    async def create_video(self, request: pb.CreateVideoRequest, context: RayServegRPCContext) -> pb.CreateVideoResponse:
        return await self._create(self._service.create, request, context)

    async def create_videos(
        self, requests: AsyncIterator[pb.CreateVideosRequest], context: RayServegRPCContext
    ) -> AsyncGenerator[pb.CreateVideosResponse]:
        """Create a video for each request of a stream. Each request counts towards the rate limit; the stream itself does not."""
        # Authenticate the client. `is_counted` says whether this RPC counts towards the rate limit.
        caller = await self._caller(context, scope=WRITE, is_counted=False)

        async def create(message: pb.CreateVideosRequest) -> pb.CreateVideoResponse:
            key = message.idempotency_key if message.HasField("idempotency_key") else None
            with traced(context, rpc="CreateVideos"):  # one span per request, since the stream may last for days
                return _created(await self._service.create(read_body(message.request), caller=caller, idempotency_key=key))

        results = create_each(requests, count_request=partial(self._caller, context, scope=WRITE), create=create)
        with self._service.reserve_stream(caller):
            last = pb.CreateVideosResponse()
            async with aclosing(with_heartbeats(results)) as answers:
                async for answer in answers:
                    # None is a heartbeat. While a request waits for a limit, each heartbeat repeats the `waiting` notice.
                    last = answer or last
                    if answer is not None or last.HasField("waiting"):
                        yield last

    async def remix_video(self, request: pb.RemixVideoRequest, context: RayServegRPCContext) -> pb.CreateVideoResponse:
        return await self._create(partial(self._service.remix, request.id), request, context)

    async def finish_video(self, request: pb.FinishVideoRequest, context: RayServegRPCContext) -> pb.CreateVideoResponse:
        return await self._create(partial(self._service.finish, request.id), request, context)

    async def edit_video(self, request: pb.EditVideoRequest, context: RayServegRPCContext) -> pb.CreateVideoResponse:
        return await self._create(self._service.edit, request, context)

    async def extend_video(self, request: pb.ExtendVideoRequest, context: RayServegRPCContext) -> pb.CreateVideoResponse:
        return await self._create(self._service.extend, request, context)

    async def plan_video(self, request: pb.CreateVideoRequest, context: RayServegRPCContext) -> pb.PlanVideoResponse:
        caller = await self._caller(context, scope=READ)
        plan = await self._service.describe_plan(read_body(request), caller=caller)
        return pb.PlanVideoResponse(plan=struct_message(plan), seed=plan["seed"])

    async def get_video(self, request: pb.GetVideoRequest, context: RayServegRPCContext) -> pb.Video:
        caller = await self._caller(context, scope=READ, is_poll=True)
        return video_message(await self._service.get(request.id, caller=caller))

    async def list_videos(self, request: pb.ListVideosRequest, context: RayServegRPCContext) -> pb.ListVideosResponse:
        caller = await self._caller(context, scope=READ, is_poll=True)
        options = read_fields(request)
        options["status"] = read_status(request.status)
        page = await self._service.list(caller=caller, **options)
        videos = [video_message(record) for record in page["data"]]
        return pb.ListVideosResponse(data=videos, first_id=page["first_id"], last_id=page["last_id"], has_more=page["has_more"])

    async def cancel_video(self, request: pb.CancelVideoRequest, context: RayServegRPCContext) -> pb.Video:
        caller = await self._caller(context, scope=WRITE)
        return video_message(await self._service.cancel(request.id, caller=caller))

    async def delete_video(self, request: pb.DeleteVideoRequest, context: RayServegRPCContext) -> pb.DeleteVideoResponse:
        caller = await self._caller(context, scope=WRITE)
        gone = await self._service.delete(request.id, caller=caller)
        return pb.DeleteVideoResponse(id=gone["id"], deleted=gone["deleted"])

    async def watch_video(self, request: pb.WatchVideoRequest, context: RayServegRPCContext) -> AsyncGenerator[pb.VideoEvent]:
        caller = await self._caller(context, scope=READ, is_poll=True)
        previews = request.previews or not request.HasField("previews")
        changes = self._service.watch(request.id, caller=caller, previews=previews)
        async with aclosing(_repeat_status(changes)) as events:
            async for event in events:
                yield pb.VideoEvent(**_event(event))

    async def follow_videos(
        self, requests: AsyncIterator[pb.FollowVideosRequest], context: RayServegRPCContext
    ) -> AsyncGenerator[pb.FollowVideosResponse]:
        caller = await self._caller(context, scope=READ, is_counted=False)
        with self._service.follow(caller) as followed:
            count_request = partial(self._caller, context, scope=READ, is_poll=True)
            answers = with_heartbeats(follow_each(requests, followed, count_request=count_request))
            async with aclosing(answers):
                async for answer in answers:
                    yield answer or pb.FollowVideosResponse()

    async def download_video(
        self, request: pb.DownloadVideoRequest, context: RayServegRPCContext
    ) -> AsyncGenerator[pb.VideoChunk | FileChunks]:
        caller = await self._caller(context, scope=READ, is_poll=True)
        variant = request.variant if request.HasField("variant") else "video"
        content = await self._service.content(request.id, caller=caller, variant=variant)
        start, end = _range(request, size=content.size)
        async with aclosing(_chunks(content, context, start=start, end=end)) as chunks:
            async for chunk in chunks:
                yield chunk

    async def stream_video(
        self, request: pb.StreamVideoRequest, context: RayServegRPCContext
    ) -> AsyncGenerator[pb.VideoChunk | FileChunks]:
        caller = await self._caller(context, scope=READ, is_poll=True)
        length = min(request.length, STREAM_BYTES) if request.HasField("length") else STREAM_BYTES
        if length < 1:
            raise errors.InvalidRequestError(f"length must be at least 1, got {length}; or leave it out", field="length")
        stream = self._service.stream(request.id, caller=caller, offset=request.offset, length=length, as_file_ranges=_has_front(context))
        # Only on request: other clients take the media type from the first chunk.
        async with aclosing(with_heartbeats(stream) if request.heartbeats else stream) as pieces:
            async for piece in pieces:
                if piece is None:
                    yield pb.VideoChunk()
                    continue
                if piece.file is not None:
                    yield FileChunks(piece.file, piece.media_type, shift=piece.offset - piece.file.start)
                for at in range(0, len(piece.data), CHUNK_BYTES):
                    yield pb.VideoChunk(data=piece.data[at : at + CHUNK_BYTES], offset=piece.offset + at, media_type=piece.media_type)

    async def create_links(self, request: pb.CreateLinksRequest, context: RayServegRPCContext) -> pb.VideoLinks:
        caller = await self._caller(context, scope=READ, is_poll=True)
        options = validated(LinkFields, read_body(request).fields)
        await self._service.check_owner(request.id, caller=caller)
        link = new_link(request.id, options.expires_in, caller=caller)
        return to_message(links_object(self._base_url, self._service.links, link, caller=caller), pb.VideoLinks)

    async def generate_video(
        self, request: pb.CreateVideoRequest, context: RayServegRPCContext
    ) -> AsyncGenerator[pb.GenerateVideoResponse | FileChunks]:
        caller = await self._caller(context, scope=WRITE)
        key = read_metadata(context, "idempotency-key")
        content: Content | None = None
        async with create_for_waiting_client(self._service, read_body(request), caller=caller, idempotency_key=key) as created:
            video = created.video
            changes = self._service.events(video["id"], caller=caller)
            async with aclosing(_repeat_status(changes)) as events:
                async for event in events:
                    if isinstance(event, VideoEvent):
                        video = event.data
                    yield pb.GenerateVideoResponse(**_event(event))
            if video["status"] == COMPLETED:
                content = await self._service.content(video["id"], caller=caller, variant="video")
        if content is None:
            raise _failure(video)
        async with aclosing(_chunks(content, context, start=0, end=content.size)) as chunks:
            async for chunk in chunks:
                yield chunk if isinstance(chunk, FileChunks) else pb.GenerateVideoResponse(chunk=chunk)

    async def generate_images(
        self, request: pb.GenerateImagesRequest, context: RayServegRPCContext
    ) -> AsyncGenerator[pb.GenerateImagesResponse | FileChunks]:
        async with aclosing(with_heartbeats(self._make_images(request, context))) as answers:
            async for answer in answers:
                yield answer or pb.GenerateImagesResponse()

    async def _make_images(
        self, request: pb.GenerateImagesRequest, context: RayServegRPCContext
    ) -> AsyncGenerator[pb.GenerateImagesResponse | FileChunks]:
        caller = await self._caller(context, scope=WRITE)
        key = read_metadata(context, "idempotency-key")
        options, bodies = read_images(read_body(request))
        jobs = await make_images(self._service, bodies, caller=caller, idempotency_key=key)
        if failed := next((job for job in jobs if job.status != COMPLETED), None):
            problem = problem_of_job(failed)
            raise EndedJobError(problem, status=problem.status)
        for job in jobs:
            image = to_message({**requested_of(job), **describe_image(job)}, pb.Image)
            if options.response_format == "url":
                image.url = file_url(self._base_url, self._service.links, job.id, caller=caller)
            yield pb.GenerateImagesResponse(image=image)
            if not image.url:
                content = await self._service.content_of(job)
                async with aclosing(_chunks(content, context, start=0, end=content.size)) as chunks:
                    async for chunk in chunks:
                        yield chunk if isinstance(chunk, FileChunks) else pb.GenerateImagesResponse(chunk=chunk)

    async def upload_media(self, pieces: AsyncIterator[pb.UploadMediaRequest], context: RayServegRPCContext) -> pb.File:
        caller = await self._caller(context, scope=WRITE)
        batches = self._service.batches
        with batches.reserve_upload(caller) as charge, report_full_temp_disk(), TemporaryFile() as content:
            first = await receive_media(pieces, content, charge)
            fields = {"purpose": "user_data", **read_lifetime(first, "expires_after")}
            file = await batches.create_file(content, fields, filename=first.filename, caller=caller)
        return to_message(file, pb.File)

    async def create_file(self, request: pb.CreateFileRequest, context: RayServegRPCContext) -> pb.File:
        caller = await self._caller(context, scope=WRITE)
        if len(content := request.content) > MAX_FILE_BYTES:
            raise errors.InvalidRequestError(
                f"content must be at most {MAX_FILE_BYTES} bytes; split it into several batches", field="content"
            )
        batches = self._service.batches
        with batches.reserve_upload(caller) as charge:
            charge(len(content))
            fields = {"purpose": "batch", **read_lifetime(request, "expires_after")}
            file = await batches.create_file(io.BytesIO(content), fields, filename=request.filename, caller=caller)
        return to_message(file, pb.File)

    async def get_file(self, request: pb.GetFileRequest, context: RayServegRPCContext) -> pb.File:
        caller = await self._caller(context, scope=READ, is_poll=True)
        return to_message(await self._service.batches.get_file(request.id, caller=caller), pb.File)

    async def list_files(self, request: pb.ListFilesRequest, context: RayServegRPCContext) -> pb.ListFilesResponse:
        caller = await self._caller(context, scope=READ, is_poll=True)
        options = read_fields(request)
        options.setdefault("limit", DEFAULT_PAGE_SIZE)  # all of them could exceed a client's 4 MB
        return to_message(await self._service.batches.list_files(caller=caller, **options), pb.ListFilesResponse)

    async def download_file(
        self, request: pb.DownloadFileRequest, context: RayServegRPCContext
    ) -> AsyncGenerator[pb.VideoChunk | FileChunks]:
        caller = await self._caller(context, scope=READ, is_poll=True)
        content = await self._service.batches.content(request.id, caller=caller)
        async with aclosing(_chunks(content, context, start=0, end=content.size)) as chunks:
            async for chunk in chunks:
                yield chunk

    async def delete_file(self, request: pb.DeleteFileRequest, context: RayServegRPCContext) -> pb.DeleteFileResponse:
        await self._service.batches.delete_file(request.id, caller=await self._caller(context, scope=WRITE))
        return pb.DeleteFileResponse()

    async def create_batch(self, request: pb.CreateBatchRequest, context: RayServegRPCContext) -> pb.Batch:
        caller = await self._caller(context, scope=WRITE)
        key = read_metadata(context, "idempotency-key")
        given = {"completion_window": request.completion_window or None, "metadata": dict(request.metadata) or None}
        fields = {"input_file_id": request.input_file_id, "endpoint": request.endpoint or ENDPOINT, **given}
        fields |= read_lifetime(request, "output_expires_after")
        return _batch(await self._service.batches.create(fields, caller=caller, idempotency_key=key))

    async def get_batch(self, request: pb.GetBatchRequest, context: RayServegRPCContext) -> pb.Batch:
        caller = await self._caller(context, scope=READ, is_poll=True)
        return _batch(await self._service.batches.get(request.id, caller=caller))

    async def list_batches(self, request: pb.ListBatchesRequest, context: RayServegRPCContext) -> pb.ListBatchesResponse:
        caller = await self._caller(context, scope=READ, is_poll=True)
        limit = request.limit if request.HasField("limit") else DEFAULT_PAGE_SIZE
        prefix = request.id if request.HasField("id") else None
        page = await self._service.batches.list(caller=caller, after=request.after or None, limit=limit, id=prefix)
        return to_message(page, pb.ListBatchesResponse)

    async def list_batch_results(self, request: pb.ListBatchResultsRequest, context: RayServegRPCContext) -> pb.ListBatchResultsResponse:
        caller = await self._caller(context, scope=READ, is_poll=True)
        results = await self._service.batches.results(request.id, caller=caller, after=request.after)
        return pb.ListBatchResultsResponse(data=map(json.dumps, results["data"]))  # a Struct would round the seeds

    async def cancel_batch(self, request: pb.CancelBatchRequest, context: RayServegRPCContext) -> pb.Batch:
        return _batch(await self._service.batches.cancel(request.id, caller=await self._caller(context, scope=WRITE)))

    async def list_models(self, request: pb.ListModelsRequest, context: RayServegRPCContext) -> pb.ListModelsResponse:
        await self._caller(context, scope=READ)
        return pb.ListModelsResponse(models=[model_message(record) for record in (await self._service.models())["data"]])

    async def get_model(self, request: pb.GetModelRequest, context: RayServegRPCContext) -> pb.Model:
        await self._caller(context, scope=READ)
        return model_message(await self._service.model(request.id))

    async def get_usage(self, request: pb.GetUsageRequest, context: RayServegRPCContext) -> pb.UsageReport:
        caller = await self._caller(context, scope=READ)
        report = await self._service.usage.report(validated(UsageFields, read_fields(request)), caller=caller)
        return await asyncio.to_thread(_usage_message, report)  # it may have many rows

    async def health(self, request: pb.HealthRequest, context: RayServegRPCContext) -> pb.HealthResponse:
        state = await self._health()
        return pb.HealthResponse(status=state["status"], applications=state["applications"])

    async def _create(
        self, operation: Callable[..., Awaitable[Created]], request: Message, context: RayServegRPCContext
    ) -> pb.CreateVideoResponse:
        caller = await self._caller(context, scope=WRITE)
        return _created(await operation(read_body(request), caller=caller, idempotency_key=read_metadata(context, "idempotency-key")))

    async def _caller(
        self,
        context: RayServegRPCContext,
        *,
        scope: str,
        is_counted: bool = True,
        is_poll: bool = False,
    ) -> Caller:
        key = bearer_key(read_metadata(context, "authorization"))
        if self._local_only and not await self._service.authenticator.needs_keys(key):
            check_local(is_local=is_local(context.peer()), headers=context.invocation_metadata())
            check_same_user(is_owner=_is_owners(context))
        return await self._service.authenticate(key, scope=scope, is_counted=is_counted, is_poll=is_poll)


def is_local(peer: str) -> bool:
    """Return whether a client, as gRPC names it (ipv4:127.0.0.1:5000, ipv6:%5B::1%5D:5000, unix:…), is on this machine."""
    kind, _, address = unquote(peer).partition(":")
    return kind == "unix" or is_loopback(address.rpartition(":")[0])


def _is_owners(context: RayServegRPCContext) -> bool:
    """Return whether the server's user calls. The front's verdict counts, if it has given one."""
    told = context.auth_context().get(IS_OWNER_KEY)
    return is_owners_call(context.peer()) if told is None else told


def _has_front(context: RayServegRPCContext) -> bool:
    return read_metadata(context, VIA_FRONT_KEY) is not None


def _created(created: Created) -> pb.CreateVideoResponse:
    return pb.CreateVideoResponse(video=video_message(created.video), replayed=created.replayed)


def _batch(batch: Batch) -> pb.Batch:
    return to_message(batch, pb.Batch)


async def _repeat_status(events: AsyncGenerator[Event]) -> AsyncGenerator[Event]:
    """Yield a job's events, and its latest status for each heartbeat."""
    status: VideoEvent | None = None
    async with aclosing(with_heartbeats(events)) as source:
        async for event in source:
            if isinstance(event, VideoEvent):
                status = event
            if (sent := event or status) is not None:
                yield sent


def _event(event: Event) -> dict[str, Any]:
    """Return an event as a field of a stream's message."""
    if isinstance(event, VideoEvent):
        return {"video": video_message(event.data)}
    return {"preview": pb.Preview(data=event.data, media_type=event.media_type)}


def _failure(video: Video) -> EndedJobError:
    """Return the error of a video that failed or was cancelled."""
    if video["status"] == CANCELLED:
        cancelled = errors.CancelledError(f"{video['id']} was cancelled")
        return EndedJobError(problem_of(cancelled), status=409)
    error = video["error"] or {"code": "unknown", "message": f"its status is {video['status']}"}
    failed = errors.VideoFailedError(f"{video['id']} failed ({error['code']}): {error['message']}")
    return EndedJobError(problem_of(failed), status=JOB_STATUS.get(error["code"], 500))


def _range(request: pb.DownloadVideoRequest, *, size: int) -> tuple[int, int]:
    """Return the first byte to send, and the one after the last."""
    if not 0 <= request.offset <= size:
        raise errors.UnsatisfiableRangeError(f"offset must be from 0 to {size}, the file's size, got {request.offset}", field="offset")
    if request.length < 0:
        raise errors.InvalidRequestError(f"length must be at least 0, got {request.length}; leave it out for all", field="length")
    return request.offset, min(request.offset + request.length, size) if request.HasField("length") else size


async def _chunks(content: Content, context: RayServegRPCContext, *, start: int, end: int) -> AsyncGenerator[pb.VideoChunk | FileChunks]:
    """Yield the file in chunks. An empty range is one empty chunk, with the file's size and media type."""
    chunks = FileChunks(FileRange(content.key, start, end), content.media_type, content.size, content.etag, warnings=content.warnings)
    if _has_front(context) and content.large_range(start, end):
        yield chunks
        return
    if start == end:
        yield chunks.chunk(b"", start)
    async for piece in content.read(start, end):
        for at in range(0, len(piece), CHUNK_BYTES):
            yield chunks.chunk(piece[at : at + CHUNK_BYTES], start + at)
        start += len(piece)


def _usage_message(report: UsageReport) -> pb.UsageReport:
    """Convert a report. A row's groups `metadata.KEY` go into its map `metadata`, unless the value is null."""
    of_metadata = [name for name in report["columns"] if name.startswith(METADATA_GROUP)]

    def convert(row: Mapping[str, Any]) -> dict[str, Any]:
        metadata = {name.removeprefix(METADATA_GROUP): row[name] for name in of_metadata if row[name] is not None}
        return {name: value for name, value in row.items() if name not in of_metadata} | {"metadata": metadata}

    return to_message({**report, "data": list(map(convert, report["data"]))}, pb.UsageReport)
