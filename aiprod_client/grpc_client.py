"""The gRPC client

    with GrpcClient("127.0.0.1:9000") as client:
        video = client.create(ask_for("a big red ball bounces", VideoSettings(seed=7)))
        for event in client.watch(video.id):
            print(event)
        Path("ball.mp4").write_bytes(client.download(video.id))

Its messages are those of `deployments/api/proto/aiprod/v1/video.proto`.
"""

import json
from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from dataclasses import replace
from types import TracebackType
from typing import Any, Self

from aiprod_client.errors import AiprodClientError, NoAnswerError
from aiprod_client.settings import FILES, VideoSettings, read_media
from aiprod_client.transports import is_this_machine

try:
    import grpc
    from google.protobuf.message_factory import GetMessageClass

    from aiprod_client import video_pb2 as pb
except ImportError as error:
    raise ImportError(f"the gRPC client needs more packages ({error}); install them with: pip install 'aiprod-client[grpc]'") from error

_TYPED = {field.name for field in pb.CreateVideoRequest.DESCRIPTOR.fields} - {"settings", "files"}


def ask_for(prompt: str, settings: VideoSettings = VideoSettings()) -> pb.CreateVideoRequest:
    """Return the message for `GrpcClient.create`, `generate` and `plan`."""
    sent = {name: getattr(settings, setting) for setting, (name, _) in FILES.items()}
    body = replace(settings, **dict.fromkeys(FILES)).body(prompt)
    request = pb.CreateVideoRequest(**{name: value for name, value in body.items() if name in _TYPED})
    request.settings.update({name: value for name, value in body.items() if name not in _TYPED})
    for name, media in sent.items():
        if media is not None:
            request.files[name] = read_media(media)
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
        options = [("grpc.enable_http_proxy", 0)] if is_this_machine(target.rpartition(":")[0]) else []
        if tls:
            self._channel = grpc.secure_channel(target, grpc.ssl_channel_credentials(), options=options)
        else:
            self._channel = grpc.insecure_channel(target, options=options)
        self._rpcs = _rpcs_on(self._channel)
        self._metadata = [("application", application), *([("authorization", f"Bearer {api_key}")] if api_key else [])]
        self._timeout = timeout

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

    def generate(self, request: pb.CreateVideoRequest, *, idempotency_key: str | None = None) -> Iterator[pb.GenerateVideoResponse]:
        """Create a video and iterate over its events, then over its file in chunks. Leaving the iterator early cancels the job."""
        return self._stream("GenerateVideo", request, idempotency_key)

    def remix(self, video_id: str, prompt: str, *, idempotency_key: str | None = None) -> pb.Video:
        """Create a video job with the settings and the seed of another video and a new prompt."""
        return self._call("RemixVideo", pb.RemixVideoRequest(id=video_id, prompt=prompt), idempotency_key).video

    def edit(self, request: pb.EditVideoRequest, *, idempotency_key: str | None = None) -> pb.Video:
        """Create a video job that follows the motion of another video."""
        return self._call("EditVideo", request, idempotency_key).video

    def extend(self, request: pb.ExtendVideoRequest, *, idempotency_key: str | None = None) -> pb.Video:
        """Create a video job that continues another video."""
        return self._call("ExtendVideo", request, idempotency_key).video

    def plan(self, request: pb.CreateVideoRequest) -> pb.PlanVideoResponse:
        """Get the steps that a video would take. Nothing is computed or stored."""
        return self._call("PlanVideo", request)

    def get(self, video_id: str) -> pb.Video:
        """Get the current state of a video."""
        return self._call("GetVideo", pb.GetVideoRequest(id=video_id))

    def videos(self, *, order: str = "desc", page: int = 20) -> Iterator[pb.Video]:
        """Iterate over all videos, newest first (`desc`) or oldest first (`asc`). `page` is how many are fetched at a time."""
        request = pb.ListVideosRequest(order=order, limit=page)
        while True:
            answer = self._call("ListVideos", request)
            yield from answer.data
            if not answer.has_more:
                return
            request.after = answer.last_id

    def cancel(self, video_id: str) -> pb.Video:
        """Cancel a video job. Returns its state once the work on it has stopped."""
        return self._call("CancelVideo", pb.CancelVideoRequest(id=video_id))

    def delete(self, video_id: str) -> None:
        """Delete a video and its files. A job that has not ended is cancelled first."""
        self._call("DeleteVideo", pb.DeleteVideoRequest(id=video_id))

    def watch(self, video_id: str) -> Iterator[pb.VideoEvent]:
        """Iterate over the video's events until it has ended, beginning with its current state. Leaving early does not cancel it."""
        return self._stream("WatchVideo", pb.WatchVideoRequest(id=video_id))

    def chunks(self, request: pb.DownloadVideoRequest) -> Iterator[pb.VideoChunk]:
        """Iterate over the chunks of a video's file."""
        return self._stream("DownloadVideo", request)

    def download(self, video_id: str, *, variant: str = "video") -> bytes:
        """Return a video's file: `video`, `thumbnail`, `spritesheet` or `preview`."""
        return b"".join(chunk.data for chunk in self.chunks(pb.DownloadVideoRequest(id=video_id, variant=variant)))

    def models(self) -> Sequence[pb.Model]:
        """List the model families of the server."""
        return self._call("ListModels", pb.ListModelsRequest()).models

    def health(self) -> pb.HealthResponse:
        """Whether the server and its applications are ready."""
        return self._call("Health", pb.HealthRequest())

    def _call(self, rpc: str, request: Any, idempotency_key: str | None = None) -> Any:
        with _errors(self.target):
            return self._rpcs[rpc](request, metadata=self._with(idempotency_key), timeout=self._timeout)

    def _stream(self, rpc: str, request: Any, idempotency_key: str | None = None) -> Iterator[Any]:
        with _errors(self.target):
            call = self._rpcs[rpc](request, metadata=self._with(idempotency_key))
            try:
                yield from call
            finally:
                call.cancel()

    def _with(self, idempotency_key: str | None) -> list[tuple[str, str]]:
        return [*self._metadata, *([("idempotency-key", idempotency_key)] if idempotency_key else [])]


def _rpcs_on(channel: grpc.Channel) -> dict[str, Any]:
    """The service's calls by name. Generated stubs import the server's package, which is not there where the client is installed alone."""
    service = pb.DESCRIPTOR.services_by_name["VideoService"]
    return {
        rpc.name: (channel.unary_stream if rpc.server_streaming else channel.unary_unary)(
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
    code, details = error.code(), error.details() or ""
    try:
        document = json.loads(details)
        problem, status, request_id = document["error"], document["status"], document.get("request_id")
        return AiprodClientError(problem["message"], code=problem["code"], param=problem["param"], status=status, request_id=request_id)
    except (ValueError, KeyError, TypeError):
        if code == grpc.StatusCode.UNAVAILABLE:
            return NoAnswerError(f"{target} cannot be reached ({details})", code="unreachable")
        if code == grpc.StatusCode.DEADLINE_EXCEEDED:
            return NoAnswerError(f"{target} did not answer in time", code="timeout")
        return AiprodClientError(f"{target} answered {code.name}: {details}", code=code.name.lower())
