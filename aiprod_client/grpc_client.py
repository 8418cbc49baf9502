"""Call an AIPROD server over gRPC.

    with GrpcClient("127.0.0.1:9000") as client:
        video = client.create(ask_for("a big red ball bounces on a navy background", VideoSettings(seed=7)))
        for event in client.watch(video.id):
            print(event)
        Path("ball.mp4").write_bytes(client.download(video.id))

The protobuf messages are defined in `video.proto`, beside this file.
"""

import json
import time
from collections.abc import AsyncGenerator, Callable, Iterable, Iterator, Mapping, Sequence
from contextlib import aclosing, closing, contextmanager, suppress
from dataclasses import dataclass, replace
from functools import partial
from types import TracebackType
from typing import Any, Self

import anyio
import anyio.to_thread

from aiprod_client import many, payloads
from aiprod_client.backends import run_each
from aiprod_client.errors import AiprodClientError, NoAnswerError
from aiprod_client.many import DEFAULT_PATIENCE, IN_FLIGHT, Items, PromptRequest, Result, Sleep
from aiprod_client.media import Media, MediaFile
from aiprod_client.playback import FailureBackoff
from aiprod_client.retries import DEFAULT_RETRIES, MAX_RETRY_AFTER_SECONDS, is_outage
from aiprod_client.settings import FILE_LISTS, FILES, VideoSettings, files_in, is_video_id, with_data_urls
from aiprod_client.transports import is_this_machine

try:
    import grpc
    from google.protobuf.message_factory import GetMessageClass

    from aiprod_client import video_pb2 as pb
    from aiprod_client.grpc_exchanges import CreateExchange, FollowExchange, NextResponse, take_async, take_blocking
except ImportError as error:
    raise ImportError(f"the gRPC client needs more packages ({error}); install them with: pip install 'aiprod-client[grpc]'") from error

# The request fields that have a protobuf field of their own. All others are sent in the message's generic `settings`.
_PROTOBUF_FIELDS = {field.name for field in pb.CreateVideoRequest.DESCRIPTOR.fields} - {"settings", "files"}
STATUSES = [name.lower() for name, number in pb.Video.Status.items() if number]  # job statuses; the enum's 0 means unspecified
# The number of requests that `create_many` keeps in flight. More requests hide more network latency, but take more memory.
CREATES_IN_FLIGHT = 16
SEND_BY_UPLOAD = "send smaller files, or upload large ones with upload_media"  # the way out if a message is too large
CHANNEL_OPTIONS = {
    # A stream may be silent for hours, so pings detect a dead connection. Servers refuse more than one ping in five minutes.
    "grpc.keepalive_time_ms": 360_000,
    "grpc.http2.max_pings_without_data": 0,
    "grpc.max_reconnect_backoff_ms": 5_000,  # gRPC's default of two minutes would notice a restarted server late
}


def ask_for(prompt: str, settings: VideoSettings = VideoSettings()) -> pb.CreateVideoRequest:
    """Build the request message for `GrpcClient.create`, `generate` and `plan`. Raises AiprodClientError if it is too large."""
    # The HTTP API takes files as data URLs in the JSON body. Here most are attached as raw bytes, in `request.files`.
    body = settings.unread_body(prompt)
    files = list(files_in(body))
    payloads.check_size(sum(file.size for file in files), files, limit=payloads.MAX_JSON_BYTES, way_out=SEND_BY_UPLOAD)
    attached: dict[str, MediaFile] = {}
    for setting, (name, key) in FILES.items():
        if getattr(settings, setting) is not None and key in body[name]:
            attached[name] = body.pop(name)[key]
    for name, key in FILE_LISTS.items():
        if key != "image_url" and getattr(settings, name):
            for index, entry in enumerate(body[name]):
                if key in entry:
                    entry["file"] = f"{name}.{index}"
                    attached[entry["file"]] = entry.pop(key)
    for index, shot in enumerate(settings.shots):
        if shot.video is not None and not is_video_id(shot.video):
            attached[f"shots.{index}.video"] = body["shots"][index].pop("video")["video_url"]
    body = with_data_urls(body)
    request = pb.CreateVideoRequest(**{name: value for name, value in body.items() if name in _PROTOBUF_FIELDS})
    request.settings.update({name: value for name, value in body.items() if name not in _PROTOBUF_FIELDS})
    request.files.update({name: file.read() for name, file in attached.items()})
    return request


class GrpcClient:
    """A client of an AIPROD server over gRPC. Every method raises AiprodClientError if the server refuses the request or does not answer.

    Args:
      target: HOST:PORT.
      api_key: The API key, if the server wants one.
      application: The Ray Serve application that answers.
      timeout: Seconds that a call may take. Streams have no limit.
      tls: Whether the port speaks TLS.
    """

    def __init__(
        self,
        target: str = "127.0.0.1:9000",
        *,
        api_key: str | None = None,
        application: str = "api",
        timeout: float = 60.0,
        tls: bool = False,
    ) -> None:
        self.target = target
        # Whatever proxy the environment names, this machine reaches itself without one.
        direct = [("grpc.enable_http_proxy", 0)] if is_this_machine(target.rpartition(":")[0]) else []
        options = [*CHANNEL_OPTIONS.items(), *direct]
        if tls:
            self._channel = grpc.secure_channel(target, grpc.ssl_channel_credentials(), options=options)
        else:
            self._channel = grpc.insecure_channel(target, options=options)
        self._rpcs = _rpcs_on(self._channel)
        self._metadata = [("application", application), *([("authorization", f"Bearer {api_key}")] if api_key else [])]
        self._timeout = timeout
        self._streams = _Streams(self._rpcs, self._metadata, target=target, take=take_blocking, sleep=_sleep_blocking)

    def __enter__(self) -> Self:
        return self

    def __exit__(self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None) -> None:
        self.close()

    def close(self) -> None:
        """Close the connection."""
        self._channel.close()

    def create(self, request: pb.CreateVideoRequest, *, idempotency_key: str | None = None) -> pb.Video:
        """Create a video job. Repeating the call with the same `idempotency_key` returns the same job."""
        return self._call("CreateVideo", request, idempotency_key).video

    def create_many(
        self,
        requests: Iterable[PromptRequest | pb.CreateVideoRequest],
        *,
        idempotency_key: str | None = None,
        patience: float = DEFAULT_PATIENCE,
    ) -> Iterator[Result[pb.Video]]:
        """`Client.create_many`, over one stream. It takes messages too."""
        return run_each(self._streams.create_many(requests, idempotency_key=idempotency_key, patience=patience))

    def follow(
        self, videos: Iterable[str | pb.Video | Result[pb.Video]], *, in_flight: int = IN_FLIGHT, patience: float = DEFAULT_PATIENCE
    ) -> Iterator[Result[pb.Video]]:
        """`Client.follow`, over one stream."""
        return run_each(self._streams.follow(videos, in_flight=in_flight, patience=patience))

    def generate(self, request: pb.CreateVideoRequest, *, idempotency_key: str | None = None) -> Iterator[pb.GenerateVideoResponse]:
        """Create a video and iterate over its events, then over its file in chunks.

        Leaving the iterator early cancels the job. With an `idempotency_key` it goes on, and a repeated call gets its video.
        """
        return self._stream("GenerateVideo", request, idempotency_key)

    def generate_images(self, request: pb.GenerateImagesRequest, *, idempotency_key: str | None = None) -> list[tuple[pb.Image, bytes]]:
        """Make images, and return each with its file. That is empty for an image with a `url`."""
        images: list[tuple[pb.Image, list[bytes]]] = []
        for response in self._stream("GenerateImages", request, idempotency_key):
            if response.HasField("image"):
                images.append((response.image, []))
            elif response.HasField("chunk"):
                images[-1][1].append(response.chunk.data)
        return [(image, b"".join(chunks)) for image, chunks in images]

    def remix(
        self,
        video_id: str,
        prompt: str,
        *,
        idempotency_key: str | None = None,
        user: str | None = None,
        metadata: Mapping[str, str] | None = None,
        deadline_seconds: float | None = None,
    ) -> pb.Video:
        """Create a video job with the settings and the seed of another video and a new prompt."""
        request = pb.RemixVideoRequest(id=video_id, prompt=prompt, settings=_job_options(user, metadata, deadline_seconds))
        return self._call("RemixVideo", request, idempotency_key).video

    def finish(
        self,
        video_id: str,
        *,
        idempotency_key: str | None = None,
        user: str | None = None,
        metadata: Mapping[str, str] | None = None,
        deadline_seconds: float | None = None,
    ) -> pb.Video:
        """Create the video job of a completed draft. It goes on where the draft stopped."""
        request = pb.FinishVideoRequest(id=video_id, settings=_job_options(user, metadata, deadline_seconds))
        return self._call("FinishVideo", request, idempotency_key).video

    def edit(self, request: pb.EditVideoRequest, *, idempotency_key: str | None = None) -> pb.Video:
        """Create a video job that follows the motion of another video. `settings` take `user` and `metadata`."""
        return self._call("EditVideo", request, idempotency_key).video

    def extend(self, request: pb.ExtendVideoRequest, *, idempotency_key: str | None = None) -> pb.Video:
        """Create a video job that continues another video. `settings` take `user` and `metadata`."""
        return self._call("ExtendVideo", request, idempotency_key).video

    def plan(self, request: pb.CreateVideoRequest) -> pb.PlanVideoResponse:
        """Get the steps that a video would take. Nothing is computed or stored."""
        return self._call("PlanVideo", request)

    def get(self, video_id: str) -> pb.Video:
        """Get the current state of a video."""
        return self._call("GetVideo", pb.GetVideoRequest(id=video_id))

    def videos(self, *, order: str = "desc", page: int = 20, status: str | None = None, model: str | None = None) -> Iterator[pb.Video]:
        """Iterate over all videos, newest first (`desc`) or oldest first (`asc`). `page` is how many are fetched at a time.

        `status`, such as `failed`, and `model` select some of them.
        """
        if status is not None and status not in STATUSES:
            message = f"status must be one of {', '.join(STATUSES)}, got {status!r}"
            raise AiprodClientError(message, code="invalid_request", param="status")
        request = pb.ListVideosRequest(order=order, limit=page, status=status.upper() if status else None, model=model)
        return self._list("ListVideos", request)

    def links(self, video_id: str, *, expires_in: int = 3600) -> pb.VideoLinks:
        """Get signed links that need no API key. They are paths unless the server has a `public_url`."""
        return self._call("CreateLinks", pb.CreateLinksRequest(id=video_id, expires_in=expires_in))

    def cancel(self, video_id: str) -> pb.Video:
        """Cancel a video job. Returns its state once the work on it has stopped."""
        return self._call("CancelVideo", pb.CancelVideoRequest(id=video_id))

    def delete(self, video_id: str) -> None:
        """Delete a video and its files. A job that has not ended is cancelled first."""
        self._call("DeleteVideo", pb.DeleteVideoRequest(id=video_id))

    def watch(self, video_id: str, *, previews: bool = True) -> Iterator[pb.VideoEvent]:
        """Iterate over the video's events until it has ended, beginning with its current state. Leaving early does not cancel it."""
        return self._stream("WatchVideo", pb.WatchVideoRequest(id=video_id, previews=previews))

    def chunks(self, request: pb.DownloadVideoRequest) -> Iterator[pb.VideoChunk]:
        """Iterate over the chunks of a video's file."""
        return self._stream("DownloadVideo", request)

    def download(self, video_id: str, *, variant: str = "video") -> bytes:
        """Return a video's file: `video`, `thumbnail`, `spritesheet`, `last_frame` or `preview`."""
        return b"".join(chunk.data for chunk in self.chunks(pb.DownloadVideoRequest(id=video_id, variant=variant)))

    def upload_media(self, media: Media) -> pb.File:
        """Upload a file that is too large for a request. Settings name it as `more={"reference_video": {"file_id": file.id}}`."""
        file = MediaFile.checked(media, name="media")
        failures: list[AiprodClientError] = []  # gRPC would only log an error of the iterator

        def pieces() -> Iterator[pb.UploadMediaRequest]:
            try:
                yield from (pb.UploadMediaRequest(data=chunk, size=file.size) for chunk in file.chunks())
            except AiprodClientError as error:
                failures.append(error)

        try:
            with _errors(self.target):
                return self._rpcs["UploadMedia"](pieces(), metadata=self._metadata)
        except AiprodClientError:
            if failures:  # the server has refused the file as too short
                raise failures[0] from None
            raise

    def upload_file(self, content: bytes) -> pb.File:
        """Upload the requests of a batch, as JSON lines."""
        return self._call("CreateFile", pb.CreateFileRequest(content=content, filename="requests.jsonl"))

    def get_file(self, file_id: str) -> pb.File:
        """Get a file's name, size and times."""
        return self._call("GetFile", pb.GetFileRequest(id=file_id))

    def files(self, *, purpose: str | None = None, page: int = 100) -> Iterator[pb.File]:
        """Iterate over all files, or those of one purpose, newest first."""
        return self._list("ListFiles", pb.ListFilesRequest(purpose=purpose, limit=page))

    def download_file(self, file_id: str) -> bytes:
        """Return the requests or the results of a batch."""
        return b"".join(chunk.data for chunk in self._stream("DownloadFile", pb.DownloadFileRequest(id=file_id)))

    def delete_file(self, file_id: str) -> None:
        """Delete a file of requests or of results."""
        self._call("DeleteFile", pb.DeleteFileRequest(id=file_id))

    def create_batch(self, file_id: str, *, hours: int = 24, idempotency_key: str | None = None) -> pb.Batch:
        """Create a batch of a file's requests. Lines that are not finished after so many `hours` expire."""
        return self._call("CreateBatch", pb.CreateBatchRequest(input_file_id=file_id, completion_window=f"{hours}h"), idempotency_key)

    def get_batch(self, batch_id: str) -> pb.Batch:
        """Get the current state of a batch."""
        return self._call("GetBatch", pb.GetBatchRequest(id=batch_id))

    def batches(self, *, limit: int = 20, after: str | None = None) -> Sequence[pb.Batch]:
        """List the newest batches, or those that are older than the one whose id is `after`."""
        return self._call("ListBatches", pb.ListBatchesRequest(limit=limit, after=after)).data

    def batch_results(self, batch_id: str, *, after: int = 0) -> list[dict[str, Any]]:
        """Get up to 100 results of a running batch. `after` is how many you have already."""
        response = self._call("ListBatchResults", pb.ListBatchResultsRequest(id=batch_id, after=after))
        return [json.loads(line) for line in response.data]

    def cancel_batch(self, batch_id: str) -> pb.Batch:
        """Cancel a batch. Its finished videos stay."""
        return self._call("CancelBatch", pb.CancelBatchRequest(id=batch_id))

    def play(self, video_id: str, *, offset: int = 0, patience: float = 0.0) -> Iterator[bytes]:
        """`Client.play`: iterate over the bytes of a video while it is made. A call that breaks is continued."""
        if patience:  # only a server that has answered is waited for
            self.get(video_id)
        failures = FailureBackoff(DEFAULT_RETRIES, patience=patience)
        while True:
            before = offset
            try:
                for chunk in self._stream("StreamVideo", pb.StreamVideoRequest(id=video_id, offset=offset)):
                    offset += len(chunk.data)
                    failures.clear()
                    yield chunk.data
                if offset == before:
                    return
            except AiprodClientError as error:
                # Without a status the error is gRPC's, a proxy's or Serve's, as when the ingress is lost.
                may_pass = error.status is None or error.status == 429 or is_outage(error)
                is_far_off = (error.retry_after or 0) >= MAX_RETRY_AFTER_SECONDS
                if error.code == "unimplemented" or not may_pass or is_far_off:
                    raise
                with suppress(AiprodClientError):
                    if error.status is None and self.get(video_id).status in (pb.Video.QUEUED, pb.Video.IN_PROGRESS):
                        failures.clear()  # proxies end calls that are silent until the next chunk is made
                time.sleep(failures.pause_after(error, is_server_down=True))

    def models(self) -> Sequence[pb.Model]:
        """List the model families of the server."""
        return self._call("ListModels", pb.ListModelsRequest()).models

    def model(self, name: str) -> pb.Model:
        """Get one model, by any of its names."""
        return self._call("GetModel", pb.GetModelRequest(id=name))

    def usage(self, request: pb.GetUsageRequest | None = None) -> pb.UsageReport:
        """Add up ended jobs: your own, or with the scope `admin` those of all tenants."""
        return self._call("GetUsage", request or pb.GetUsageRequest())

    def health(self) -> pb.HealthResponse:
        """Whether the server and its applications are ready."""
        return self._call("Health", pb.HealthRequest())

    def _call(self, rpc: str, request: Any, idempotency_key: str | None = None) -> Any:
        with _errors(self.target):
            return self._rpcs[rpc](request, metadata=self._with(idempotency_key), timeout=self._timeout)

    def _list(self, rpc: str, request: Any) -> Iterator[Any]:
        while True:
            response = self._call(rpc, request)
            yield from response.data
            if not response.has_more:
                return
            request.after = response.last_id

    def _stream(self, rpc: str, request: Any, idempotency_key: str | None = None) -> Iterator[Any]:
        with _errors(self.target):
            call = self._rpcs[rpc](request, metadata=self._with(idempotency_key))
            try:
                yield from call
            finally:
                call.cancel()

    def _with(self, idempotency_key: str | None) -> list[tuple[str, str]]:
        return [*self._metadata, *([("idempotency-key", idempotency_key)] if idempotency_key else [])]


class AsyncGrpcClient:
    """`create_many`, `follow` and `download` of `GrpcClient`, with its arguments, for asyncio. `blocking` has the other calls."""

    def __init__(
        self,
        target: str = "127.0.0.1:9000",
        *,
        api_key: str | None = None,
        application: str = "api",
        timeout: float = 60.0,
        tls: bool = False,
    ) -> None:
        self.blocking = GrpcClient(target, api_key=api_key, application=application, timeout=timeout, tls=tls)
        self._streams = replace(self.blocking._streams, take=take_async, sleep=anyio.sleep)  # pyright: ignore[reportPrivateUsage]

    async def __aenter__(self) -> Self:
        return self

    async def __aexit__(self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None) -> None:
        await self.close()

    async def close(self) -> None:
        """Close the connection."""
        self.blocking.close()

    def create_many(
        self,
        requests: Items[PromptRequest | pb.CreateVideoRequest],
        *,
        idempotency_key: str | None = None,
        patience: float = DEFAULT_PATIENCE,
    ) -> AsyncGenerator[Result[pb.Video], None]:
        """`AsyncClient.create_many`, over one stream. It takes messages too."""
        return self._streams.create_many(requests, idempotency_key=idempotency_key, patience=patience)

    def follow(
        self, videos: Items[str | pb.Video | Result[pb.Video]], *, in_flight: int = IN_FLIGHT, patience: float = DEFAULT_PATIENCE
    ) -> AsyncGenerator[Result[pb.Video], None]:
        """`AsyncClient.follow`, over one stream."""
        return self._streams.follow(videos, in_flight=in_flight, patience=patience)

    async def download(self, video_id: str, *, variant: str = "video") -> bytes:
        """Return a video's file: `video`, `thumbnail`, `spritesheet`, `last_frame` or `preview`."""
        return await anyio.to_thread.run_sync(partial(self.blocking.download, video_id, variant=variant), abandon_on_cancel=True)


@dataclass(frozen=True)
class _Streams:
    """`create_many` and `follow` of both clients, which differ in how they wait."""

    rpcs: dict[str, Any]
    metadata: list[tuple[str, str]]
    target: str
    take: NextResponse
    sleep: Sleep

    async def create_many(
        self, requests: Items[Any], *, idempotency_key: str | None, patience: float
    ) -> AsyncGenerator[Result[pb.Video], None]:
        prefix = many.key_prefix(idempotency_key)

        def prepare(index: int, wanted: PromptRequest | pb.CreateVideoRequest) -> tuple[str, pb.CreateVideoRequest]:
            request = pb.CreateVideoRequest()  # a copy: it may be sent again after the caller has changed its own
            request.CopyFrom(wanted if isinstance(wanted, pb.CreateVideoRequest) else ask_for(*many.split(wanted)))
            payloads.check_size(request.ByteSize(), [], limit=payloads.MAX_JSON_BYTES, way_out=SEND_BY_UPLOAD)
            return f"{prefix}{index}", request

        with closing(CreateExchange(self._start("CreateVideos"), explain=self._explain, take=self.take)) as exchange:
            results = many.each_result(requests, prepare, exchange, in_flight=CREATES_IN_FLIGHT, patience=patience, sleep=self.sleep)
            async with aclosing(results):
                async for result in results:
                    yield result

    async def follow(self, videos: Items[Any], *, in_flight: int, patience: float) -> AsyncGenerator[Result[pb.Video], None]:
        with closing(FollowExchange(self._start("FollowVideos"), explain=self._explain, take=self.take)) as exchange:
            async with aclosing(many.followed(videos, exchange, in_flight=in_flight, patience=patience, sleep=self.sleep)) as results:
                async for result in results:
                    yield result

    def _start(self, rpc: str) -> Callable[[Iterator[Any]], Any]:
        return partial(self.rpcs[rpc], metadata=self.metadata)

    def _explain(self, error: Any) -> AiprodClientError:
        return _explained(error, target=self.target)


async def _sleep_blocking(seconds: float) -> None:
    time.sleep(seconds)


def _rpcs_on(channel: grpc.Channel) -> dict[str, Any]:
    """The service's calls by name. Generated stubs import the server's package, which is not there where the client is installed alone."""
    service = pb.DESCRIPTOR.services_by_name["VideoService"]
    kinds = {
        (False, False): channel.unary_unary,
        (False, True): channel.unary_stream,
        (True, False): channel.stream_unary,
        (True, True): channel.stream_stream,
    }
    return {
        rpc.name: kinds[rpc.client_streaming, rpc.server_streaming](
            f"/{service.full_name}/{rpc.name}",
            request_serializer=GetMessageClass(rpc.input_type).SerializeToString,
            response_deserializer=GetMessageClass(rpc.output_type).FromString,
        )
        for rpc in service.methods
    }


@contextmanager
def _errors(target: str) -> Iterator[None]:
    try:
        yield
    except grpc.RpcError as error:
        raise _explained(error, target=target) from error


def _explained(error: Any, *, target: str) -> AiprodClientError:
    """Return the error that AIPROD puts into the status message as JSON, or one with the words of Serve or gRPC."""
    code = error.code()
    details = error.details() or ""
    try:
        document = json.loads(details)
        problem = document["error"]
        return AiprodClientError(
            problem["message"],
            code=problem["code"],
            param=problem["param"],
            status=document["status"],
            request_id=document.get("request_id"),
            retry_after=document.get("retry_after"),
            subcode=document.get("subcode"),
            hint=document.get("hint"),
        )
    except (ValueError, KeyError, TypeError):
        if code == grpc.StatusCode.UNAVAILABLE:
            return NoAnswerError(f"{target} cannot be reached ({details})", code="unreachable")
        if code == grpc.StatusCode.DEADLINE_EXCEEDED:
            return NoAnswerError(f"{target} did not answer in time", code="timeout")
        return AiprodClientError(f"{target} answered {code.name}: {details}", code=code.name.lower())


def _job_options(user: str | None, metadata: Mapping[str, str] | None, deadline_seconds: float | None) -> dict[str, Any]:
    """Return the `settings` of a job that is made from another. It inherits a user and metadata that are left out."""
    options = {"user": user or None, "metadata": dict(metadata) if metadata else None, "deadline_seconds": deadline_seconds}
    return {name: value for name, value in options.items() if value is not None}
