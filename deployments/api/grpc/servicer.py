"""The gRPC service: messages of video.proto in and out, errors as a status with a problem document.

Ray Serve's gRPC proxy calls the method of the ingress that bears the RPC's name. `add_grpc_methods` gives a class those methods:
each calls `self.grpc_service`, and gives every exception a status, since Serve would send the traceback.
"""

import io
import re
from collections.abc import AsyncGenerator, AsyncIterator, Awaitable, Callable, Iterator
from contextlib import aclosing, contextmanager, nullcontext
from functools import partial
from operator import attrgetter
from tempfile import TemporaryFile
from typing import Any, TypeVar
from urllib.parse import unquote

import grpc
from google.protobuf.json_format import ParseDict
from google.protobuf.message import Message
from ray.serve.grpc_util import RayServegRPCContext

from aiprod_components import errors
from deployments.api.bearer import bearer_key
from deployments.api.failed_requests import report_error
from deployments.api.grpc.errors import details_of, status_code_of
from deployments.api.grpc.health import HEALTH_RPCS, HealthService
from deployments.api.grpc.streams import create_each, follow_each
from deployments.api.grpc.uploads import receive_media
from deployments.api.local_clients import check_local, is_loopback
from deployments.api.proto.aiprod.v1 import video_pb2 as pb
from deployments.api.proto.messages import model_message, read_body, struct_message, video_message
from deployments.api.tracing import RPCS as RPCS_TRACED
from deployments.api.tracing import TRACEPARENT
from deployments.jobs.records import CANCELLED, COMPLETED
from deployments.service.answers import Video
from deployments.service.auth import READ, WRITE, Caller
from deployments.service.batch_documents import Batch
from deployments.service.batch_input import ENDPOINT, MOST_BYTES
from deployments.service.content import Content
from deployments.service.pages import USUAL_LIMIT
from deployments.service.temporary_space import temporary_space
from deployments.service.videos import Created, Event, VideoEvent, VideoService
from deployments.service.waiting import created_for_waiting
from deployments.telemetry.span_names import RPC_METHOD, RPC_STATUS, RPC_SYSTEM
from deployments.telemetry.traces import answering

SERVICE = pb.DESCRIPTOR.services_by_name["VideoService"]
RPCS = SERVICE.methods
CHUNK_BYTES = 256 * 1024
STREAM_BYTES = 4 * 2**20  # of one call of StreamVideo: Serve's proxy would hold all that a slow client has not read

Deployment = TypeVar("Deployment", bound=type)
FindMethod = Callable[[Any], Callable[..., Any]]  # a deployment -> what answers an RPC


class GrpcService:
    """One method for each RPC. `health` returns the answer of `GET /readyz`.

    With `local_only` it answers only clients on this machine: Serve's gRPC port listens on all addresses, whatever `http_options` say.
    """

    def __init__(self, service: VideoService, *, health: Callable[[], Awaitable[dict[str, Any]]], local_only: bool) -> None:
        self._service = service
        self._health = health
        self._local_only = local_only
        self.standard_health = HealthService(SERVICE.full_name, health)

    async def create_video(self, request: pb.CreateVideoRequest, context: RayServegRPCContext) -> pb.CreateVideoResponse:
        return await self._create(self._service.create, request, context)

    async def create_videos(
        self, requests: AsyncIterator[pb.CreateVideosRequest], context: RayServegRPCContext
    ) -> AsyncGenerator[pb.CreateVideosResponse, None]:
        caller = await self._caller(context, scope=WRITE, count=False)

        async def create(asked: pb.CreateVideosRequest) -> pb.CreateVideoResponse:
            key = asked.idempotency_key if asked.HasField("idempotency_key") else None
            with _traced(context, rpc="CreateVideos"):  # each request, and not the stream, which may last for days
                return _created(await self._service.create(read_body(asked.request), caller=caller, idempotency_key=key))

        results = create_each(requests, count_request=partial(self._caller, context, scope=WRITE), create=create)
        with self._service.reserve_stream(caller):
            async with aclosing(results):
                async for result in results:
                    yield result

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
        page = await self._service.list(
            caller=await self._caller(context, scope=READ, is_poll=True),
            after=request.after if request.HasField("after") else None,
            limit=request.limit if request.HasField("limit") else USUAL_LIMIT,
            order=request.order if request.HasField("order") else "desc",
        )
        videos = [video_message(record) for record in page["data"]]
        return pb.ListVideosResponse(data=videos, first_id=page["first_id"], last_id=page["last_id"], has_more=page["has_more"])

    async def cancel_video(self, request: pb.CancelVideoRequest, context: RayServegRPCContext) -> pb.Video:
        caller = await self._caller(context, scope=WRITE)
        return video_message(await self._service.cancel(request.id, caller=caller))

    async def delete_video(self, request: pb.DeleteVideoRequest, context: RayServegRPCContext) -> pb.DeleteVideoResponse:
        caller = await self._caller(context, scope=WRITE)
        gone = await self._service.delete(request.id, caller=caller)
        return pb.DeleteVideoResponse(id=gone["id"], deleted=gone["deleted"])

    async def watch_video(self, request: pb.WatchVideoRequest, context: RayServegRPCContext) -> AsyncGenerator[pb.VideoEvent, None]:
        caller = await self._caller(context, scope=READ, is_poll=True)
        async with aclosing(self._service.watch(request.id, caller=caller)) as events:
            async for event in events:
                yield pb.VideoEvent(**_event(event))

    async def follow_videos(
        self, requests: AsyncIterator[pb.FollowVideosRequest], context: RayServegRPCContext
    ) -> AsyncGenerator[pb.FollowVideosResponse, None]:
        caller = await self._caller(context, scope=READ, count=False)
        with self._service.follow(caller) as followed:
            count_request = partial(self._caller, context, scope=READ, is_poll=True)
            answers = follow_each(requests, followed, count_request=count_request)
            async with aclosing(answers):
                async for answer in answers:
                    yield answer

    async def download_video(self, request: pb.DownloadVideoRequest, context: RayServegRPCContext) -> AsyncGenerator[pb.VideoChunk, None]:
        caller = await self._caller(context, scope=READ, is_poll=True)
        variant = request.variant if request.HasField("variant") else "video"
        content = await self._service.content(request.id, caller=caller, variant=variant)
        start, end = _range(request, size=content.size)
        async with aclosing(_chunks(content, start=start, end=end)) as chunks:
            async for chunk in chunks:
                yield chunk

    async def stream_video(self, request: pb.StreamVideoRequest, context: RayServegRPCContext) -> AsyncGenerator[pb.VideoChunk, None]:
        caller = await self._caller(context, scope=READ, is_poll=True)
        async with aclosing(self._service.stream(request.id, caller=caller, offset=request.offset, length=STREAM_BYTES)) as pieces:
            async for piece in pieces:
                for at in range(0, len(piece.data), CHUNK_BYTES):
                    yield pb.VideoChunk(data=piece.data[at : at + CHUNK_BYTES], offset=piece.offset + at, media_type=piece.media_type)

    async def generate_video(
        self, request: pb.CreateVideoRequest, context: RayServegRPCContext
    ) -> AsyncGenerator[pb.GenerateVideoResponse, None]:
        caller, key = await self._caller(context, scope=WRITE), _metadata(context, "idempotency-key")
        content: Content | None = None
        async with created_for_waiting(self._service, read_body(request), caller=caller, idempotency_key=key) as created:
            video = created.video
            async with aclosing(self._service.events(video["id"], caller=caller)) as events:
                async for event in events:
                    if isinstance(event, VideoEvent):
                        video = event.data
                    yield pb.GenerateVideoResponse(**_event(event))
            if video["status"] == COMPLETED:
                content = await self._service.content(video["id"], caller=caller, variant="video")
        if content is None:
            raise _failure(video)
        async with aclosing(_chunks(content, start=0, end=content.size)) as chunks:
            async for chunk in chunks:
                yield pb.GenerateVideoResponse(chunk=chunk)

    async def upload_media(self, pieces: AsyncIterator[pb.UploadMediaRequest], context: RayServegRPCContext) -> pb.File:
        caller = await self._caller(context, scope=WRITE)
        batches = self._service.batches
        with batches.reserve_upload(caller) as count, temporary_space(), TemporaryFile() as content:
            filename = await receive_media(pieces, content, count)
            file = await batches.create_file(content, {"purpose": "user_data"}, filename=filename, caller=caller)
        return ParseDict(dict(file), pb.File(), ignore_unknown_fields=True)

    async def create_file(self, request: pb.CreateFileRequest, context: RayServegRPCContext) -> pb.File:
        caller = await self._caller(context, scope=WRITE)
        if len(content := request.content) > MOST_BYTES:
            raise errors.InvalidRequestError(f"content must be at most {MOST_BYTES} bytes; split it into several batches", field="content")
        batches = self._service.batches
        with batches.reserve_upload(caller) as count:
            count(len(content))
            file = await batches.create_file(io.BytesIO(content), {"purpose": "batch"}, filename=request.filename, caller=caller)
        return ParseDict(dict(file), pb.File(), ignore_unknown_fields=True)

    async def download_file(self, request: pb.DownloadFileRequest, context: RayServegRPCContext) -> AsyncGenerator[pb.VideoChunk, None]:
        caller = await self._caller(context, scope=READ, is_poll=True)
        content = await self._service.batches.content(request.id, caller=caller)
        async with aclosing(_chunks(content, start=0, end=content.size)) as chunks:
            async for chunk in chunks:
                yield chunk

    async def delete_file(self, request: pb.DeleteFileRequest, context: RayServegRPCContext) -> pb.DeleteFileResponse:
        await self._service.batches.delete_file(request.id, caller=await self._caller(context, scope=WRITE))
        return pb.DeleteFileResponse()

    async def create_batch(self, request: pb.CreateBatchRequest, context: RayServegRPCContext) -> pb.Batch:
        caller, key = await self._caller(context, scope=WRITE), _metadata(context, "idempotency-key")
        given = {"completion_window": request.completion_window or None, "metadata": dict(request.metadata) or None}
        fields = {"input_file_id": request.input_file_id, "endpoint": request.endpoint or ENDPOINT, **given}
        return _batch(await self._service.batches.create(fields, caller=caller, idempotency_key=key))

    async def get_batch(self, request: pb.GetBatchRequest, context: RayServegRPCContext) -> pb.Batch:
        caller = await self._caller(context, scope=READ, is_poll=True)
        return _batch(await self._service.batches.get(request.id, caller=caller))

    async def list_batches(self, request: pb.ListBatchesRequest, context: RayServegRPCContext) -> pb.ListBatchesResponse:
        caller = await self._caller(context, scope=READ, is_poll=True)
        limit = request.limit if request.HasField("limit") else USUAL_LIMIT
        page = await self._service.batches.list(caller=caller, after=request.after or None, limit=limit)
        return ParseDict(dict(page), pb.ListBatchesResponse(), ignore_unknown_fields=True)

    async def cancel_batch(self, request: pb.CancelBatchRequest, context: RayServegRPCContext) -> pb.Batch:
        return _batch(await self._service.batches.cancel(request.id, caller=await self._caller(context, scope=WRITE)))

    async def list_models(self, request: pb.ListModelsRequest, context: RayServegRPCContext) -> pb.ListModelsResponse:
        await self._caller(context, scope=READ)
        return pb.ListModelsResponse(models=[model_message(record) for record in (await self._service.models())["data"]])

    async def health(self, request: pb.HealthRequest, context: RayServegRPCContext) -> pb.HealthResponse:
        state = await self._health()
        return pb.HealthResponse(status=state["status"], applications=state["applications"])

    async def _create(
        self, operation: Callable[..., Awaitable[Created]], request: Message, context: RayServegRPCContext
    ) -> pb.CreateVideoResponse:
        caller = await self._caller(context, scope=WRITE)
        return _created(await operation(read_body(request), caller=caller, idempotency_key=_metadata(context, "idempotency-key")))

    async def _caller(
        self,
        context: RayServegRPCContext,
        *,
        scope: str,
        count: bool = True,
        is_poll: bool = False,
    ) -> Caller:
        if self._local_only:
            check_local(is_local=is_local(context.peer()), headers=context.invocation_metadata())
        key = bearer_key(_metadata(context, "authorization"))
        return await self._service.authenticate(key, scope=scope, count=count, is_poll=is_poll)


def add_grpc_methods(kind: Deployment) -> Deployment:
    """Add a method for each RPC, with the RPC's name, that `self.grpc_service` answers."""
    for owner, rpcs in (("grpc_service", RPCS), ("grpc_service.standard_health", HEALTH_RPCS)):
        for rpc in rpcs:
            wrap = _streaming if rpc.server_streaming else _unary
            setattr(kind, rpc.name, wrap(rpc.name, attrgetter(f"{owner}.{method_of(rpc.name)}")))
    return kind


def method_of(rpc: str) -> str:
    """The method of GrpcService that answers an RPC."""
    return re.sub(r"(?<!^)(?=[A-Z])", "_", rpc).lower()


# Serve passes the context by name, as `grpc_context`.
def _unary(rpc: str, find: FindMethod) -> Callable[[Any, Message, RayServegRPCContext], Awaitable[Message]]:
    async def answer(self: Any, request: Message, grpc_context: RayServegRPCContext) -> Message:
        with _report_errors(grpc_context, rpc=rpc):
            return await find(self)(request, grpc_context)

    return answer


def _streaming(rpc: str, find: FindMethod) -> Callable[[Any, Message, RayServegRPCContext], AsyncGenerator[Message, None]]:
    async def answer(self: Any, request: Message, grpc_context: RayServegRPCContext) -> AsyncGenerator[Message, None]:
        with _report_errors(grpc_context, rpc=rpc):
            async with aclosing(find(self)(request, grpc_context)) as messages:
                async for message in messages:
                    yield message

    return answer


@contextmanager
def _report_errors(context: RayServegRPCContext, *, rpc: str) -> Iterator[None]:
    """Report an error as a status and a problem document in the context. Serve reads them there, and counts the call as failed by the
    exception."""
    try:
        with _traced(context, rpc=rpc) if rpc in RPCS_TRACED else nullcontext():
            yield
    except Exception as error:  # noqa: BLE001 the edge of the process: every error gets a status
        problem = report_error(error, request=rpc)
        code = status_code_of(problem)
        context.set_code(code)
        context.set_details(details_of(problem, request_id=dict(context.trailing_metadata()).get("request_id")))
        # A class of this package would make the proxy import the package, which takes seconds.
        raise RuntimeError(code.name) from None


@contextmanager
def _traced(context: RayServegRPCContext, *, rpc: str) -> Iterator[None]:
    """Trace a request that may create a video."""
    attributes = {RPC_SYSTEM: "grpc", RPC_METHOD: f"{SERVICE.full_name}/{rpc}"}
    with answering(_metadata(context, TRACEPARENT), f"{SERVICE.full_name}/{rpc}", attributes) as request:
        yield
        request.attributes[RPC_STATUS] = grpc.StatusCode.OK.name


def is_local(peer: str) -> bool:
    """Whether a client, as gRPC names it (ipv4:127.0.0.1:5000, ipv6:%5B::1%5D:5000, unix:…), is on this machine."""
    kind, _, address = unquote(peer).partition(":")
    return kind == "unix" or is_loopback(address.rpartition(":")[0])


def _metadata(context: RayServegRPCContext, name: str) -> str | None:
    return dict(context.invocation_metadata()).get(name)


def _created(created: Created) -> pb.CreateVideoResponse:
    return pb.CreateVideoResponse(video=video_message(created.video), replayed=created.replayed)


def _batch(batch: Batch) -> pb.Batch:
    return ParseDict(dict(batch), pb.Batch(), ignore_unknown_fields=True)


def _event(event: Event) -> dict[str, Any]:
    """Return an event as a field of a stream's message."""
    if isinstance(event, VideoEvent):
        return {"video": video_message(event.data)}
    return {"preview": pb.Preview(data=event.data, media_type=event.media_type)}


def _failure(video: Video) -> errors.AiprodError:
    """Return the error of a video that failed or was cancelled."""
    if video["status"] == CANCELLED:
        return errors.CancelledError(f"{video['id']} was cancelled")
    error = video["error"] or {"code": "unknown", "message": f"its status is {video['status']}"}
    return errors.VideoFailedError(f"{video['id']} failed ({error['code']}): {error['message']}")


def _range(request: pb.DownloadVideoRequest, *, size: int) -> tuple[int, int]:
    """The first byte to send, and the one after the last."""
    if not 0 <= request.offset <= size:
        raise errors.UnsatisfiableRangeError(f"offset must be from 0 to {size}, the file's size, got {request.offset}", field="offset")
    if request.length < 0:
        raise errors.InvalidRequestError(f"length must be at least 0, got {request.length}; leave it out for all", field="length")
    return request.offset, min(request.offset + request.length, size) if request.HasField("length") else size


async def _chunks(content: Content, *, start: int, end: int) -> AsyncGenerator[pb.VideoChunk, None]:
    """Yield the file in chunks. An empty range is one empty chunk, with the file's size and media type."""
    about: dict[str, Any] = {"size": content.size, "media_type": content.media_type, "etag": content.etag}
    if start == end:
        yield pb.VideoChunk(offset=start, **about)
    async for piece in content.read(start, end):
        for at in range(0, len(piece), CHUNK_BYTES):
            yield pb.VideoChunk(data=piece[at : at + CHUNK_BYTES], offset=start + at, **about)
        start += len(piece)
