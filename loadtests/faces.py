"""Create, watch, cancel and download videos over HTTP or gRPC, and record each call in locust's statistics."""

import time
from collections.abc import Iterator, Mapping
from contextlib import closing, contextmanager
from itertools import chain, islice
from typing import Any, Protocol

import httpx2
import requests
from google.protobuf.json_format import MessageToDict
from locust.clients import HttpSession
from locust.event import EventHook

from aiprod_client import video_pb2 as pb
from aiprod_client.errors import AiprodClientError, NoAnswerError
from aiprod_client.grpc_client import GrpcClient, ask_for
from aiprod_client.responses import event_of
from aiprod_client.settings import VideoSettings
from aiprod_client.video import VideoEvent

CONFLICT = 409  # the video ended before it could be cancelled


class Face(Protocol):
    """The calls that a request needs, on a connection of its own. All raise AiprodClientError."""

    def create(self, body: dict[str, Any]) -> str: ...

    def changes(self, video: str) -> Iterator[dict[str, Any]]:
        """Yield the video at every change, until its status is final."""
        ...

    def cancel(self, video: str) -> None: ...

    def download(self, video: str) -> int:
        """Download the file, and return its size in bytes."""
        ...

    def close(self) -> None: ...


class HttpFace:
    """The HTTP API, without retries. Every unexpected status is an error."""

    def __init__(self, url: str, event: EventHook, *, timeout: float, headers: Mapping[str, str]) -> None:
        self._session = HttpSession(url.rstrip("/"), event, None)
        self._session.trust_env = False  # ignore proxies in the environment
        self._session.headers.update(headers)
        self._timeout = timeout

    def create(self, body: dict[str, Any]) -> str:
        return str(self._ask("POST", "/v1/videos", name="POST /v1/videos", json=body).json()["id"])

    def changes(self, video: str) -> Iterator[dict[str, Any]]:
        name = "GET /v1/videos/{id}/events (first event)"
        with closing(self._ask("GET", f"/v1/videos/{video}/events", name=name, stream=True)) as answer:
            body = httpx2.Response(200, headers=dict(answer.headers), content=_pieces(answer), request=httpx2.Request("GET", answer.url))
            for sent in httpx2.EventSource(body, max_event_size=None):
                if isinstance(event := event_of(sent.event, sent.data), VideoEvent):
                    yield dict(event.job.record)

    def cancel(self, video: str) -> None:
        name = "POST /v1/videos/{id}/cancel"
        with self._session.post(f"/v1/videos/{video}/cancel", name=name, timeout=self._timeout, catch_response=True) as answer:
            if answer.status_code == CONFLICT:
                answer.success()
        if answer.status_code != CONFLICT:
            _check(answer)

    def download(self, video: str) -> int:
        return len(self._ask("GET", f"/v1/videos/{video}/content", name="GET /v1/videos/{id}/content").content)

    def close(self) -> None:
        self._session.close()

    def _ask(self, method: str, path: str, **more: Any) -> Any:
        answer = self._session.request(method, path, timeout=self._timeout, **more)
        _check(answer)
        return answer


def _check(answer: Any) -> None:
    """Raise AiprodClientError unless the status is 200. Locust reports status 0 when there was no answer."""
    if answer.status_code == 0:
        raise NoAnswerError(f"no answer came: {answer.error}", code="unreachable")
    if answer.status_code != 200:
        raise AiprodClientError(f"{answer.status_code}: {answer.text[:300]}", code="http_error", status=answer.status_code)


def _pieces(answer: Any) -> Iterator[bytes]:
    try:
        yield from answer.iter_content(chunk_size=None)
    except requests.RequestException as error:
        raise NoAnswerError(f"the stream of events broke: {error}", code="unreachable") from error


class GrpcFace:
    """The gRPC API."""

    def __init__(self, target: str, event: EventHook, *, timeout: float, key: str | None = None) -> None:
        self._client = GrpcClient(target, api_key=key, timeout=timeout)
        self._event = event

    def create(self, body: dict[str, Any]) -> str:
        prompt = body["prompt"]
        request = ask_for(prompt, VideoSettings(more={name: value for name, value in body.items() if name != "prompt"}))
        with self._measured("CreateVideo"):
            return self._client.create(request).id

    def changes(self, video: str) -> Iterator[dict[str, Any]]:
        events = self._client.watch(video)
        with self._measured("WatchVideo (first event)"):
            first = list(islice(events, 1))
        for event in chain(first, events):
            yield from _video(event)

    def cancel(self, video: str) -> None:
        with self._measured("CancelVideo"):
            try:
                self._client.cancel(video)
            except AiprodClientError as error:
                if error.status != CONFLICT:
                    raise

    def download(self, video: str) -> int:
        with self._measured("DownloadVideo"):
            return len(self._client.download(video))

    def close(self) -> None:
        self._client.close()

    @contextmanager
    def _measured(self, name: str) -> Iterator[None]:
        start, failure = time.perf_counter(), None
        try:
            yield
        except AiprodClientError as error:
            failure = error
            raise
        finally:
            record_call(self._event, "gRPC", name, seconds=time.perf_counter() - start, failure=failure)


def _video(event: pb.VideoEvent) -> Iterator[dict[str, Any]]:
    """Convert an event to the form that HTTP has."""
    if event.WhichOneof("event") == "video":
        record = MessageToDict(event.video, preserving_proto_field_name=True, always_print_fields_with_no_presence=True)
        yield {**record, "status": record["status"].lower()}


def record_call(event: EventHook, kind: str, name: str, *, seconds: float, failure: Exception | None, size: int = 0) -> None:
    """Add a call to locust's statistics."""
    event.fire(request_type=kind, name=name, response_time=1000 * seconds, response_length=size, exception=failure, context={})
