"""Implement the gRPC transport of the client's bulk methods: `create_many` creates videos, and `follow` waits for them.

Each method uses one bidirectional stream, which is reopened when it breaks. The classes here implement the `Exchange`
protocol of `many.py`. A "key" identifies one request: its idempotency key for `create_many`, or a video's id for `follow`.
"""

import threading
import time
from abc import ABC, abstractmethod
from collections.abc import Awaitable, Callable, Iterator, Mapping
from queue import SimpleQueue
from typing import Any, Generic, TypeVar

import anyio
import anyio.to_thread
import grpc

from aiprod_client import video_pb2 as pb
from aiprod_client.errors import AiprodClientError, NoAnswerError
from aiprod_client.many import log, not_found
from aiprod_client.retries import is_outage

Q = TypeVar("Q")  # the type of a request
Results = list[tuple[str, pb.Video | None, AiprodClientError | None]]  # each request's key, video and error
Responses = SimpleQueue[Any]  # the server's messages, followed by an AiprodClientError when the stream ends
NextResponse = Callable[[Responses], Awaitable[Any]]  # waits for the queue's next item: `take_blocking` or `take_async`


async def take_blocking(responses: Responses) -> Any:
    """Block until the next response, for the synchronous client. It is `async` only to match `NextResponse`."""
    return responses.get()


async def take_async(responses: Responses) -> Any:
    # Use a separate thread limiter: this wait may take hours, and the whole program shares anyio's default limiter.
    return await anyio.to_thread.run_sync(responses.get, abandon_on_cancel=True, limiter=anyio.CapacityLimiter(1))


class _Stream:
    """Wraps one streaming call. A gRPC thread sends what is put into `requests`, and a thread of this class fills `responses`.

    `start` opens the call, and `explain` converts a gRPC error into an AiprodClientError.
    The caller's limit on requests in flight bounds both queues.
    """

    def __init__(self, start: Callable[[Iterator[Any]], Any], explain: Callable[[Any], AiprodClientError]) -> None:
        self.requests: SimpleQueue[Any] = SimpleQueue()
        self.responses: Responses = SimpleQueue()
        self.sent: dict[str, None] = {}  # the keys of the sent requests that have no result yet, in order
        self.results_read = 0
        self._call = start(iter(self.requests.get, None))  # a None in the queue ends the requests
        threading.Thread(target=self._read, args=(explain,), name="aiprod-stream", daemon=True).start()

    def _read(self, explain: Callable[[Any], AiprodClientError]) -> None:
        try:
            for response in self._call:
                self.responses.put(response)
            self.responses.put(NoAnswerError("the server ended the stream early", code="unreachable"))
        except grpc.RpcError as error:
            self.responses.put(explain(error))

    def close(self) -> None:
        self._call.cancel()
        self.requests.put(None)


class StreamExchange(ABC, Generic[Q]):
    """Sends requests and collects their results over one stream.

    `start` opens the stream, `explain` converts a gRPC error into ours, and `take` waits for a response.
    """

    def __init__(self, start: Callable[[Iterator[Any]], Any], *, explain: Callable[[Any], AiprodClientError], take: NextResponse) -> None:
        self._start = start
        self._explain = explain
        self._take = take
        self._stream: _Stream | None = None
        self.responded_at: float | None = None

    async def __call__(self, pending: Mapping[str, Q], *, wait: bool) -> Results:
        stream = self._stream = self._stream or _Stream(self._start, self._explain)
        if new := {key: request for key, request in pending.items() if key not in stream.sent}:
            stream.sent |= dict.fromkeys(new)
            self._send(stream, new)
        results: Results = []
        while not stream.responses.empty() or (wait and not results):
            response = await self._take(stream.responses)
            if isinstance(response, AiprodClientError):
                if results:
                    stream.responses.put(response)  # for the next call
                    break
                self.close()
                raise response
            self.responded_at = time.monotonic()
            for result in self._results(stream, response):
                del stream.sent[result[0]]
                stream.results_read += 1
                results.append(result)
        return results

    def is_server_down(self, error: AiprodClientError) -> bool:
        """Return whether an error means that the server is down for now, so that waiting may help.

        An error without a status comes from gRPC or Serve. A 429 may mean that the server still counts the stream that broke.
        """
        return error.status is None or error.status == 429 or is_outage(error)

    def close(self) -> None:
        if self._stream is not None:
            self._stream.close()
            self._stream = None

    @abstractmethod
    def _send(self, stream: _Stream, new: Mapping[str, Q]) -> None: ...

    @abstractmethod
    def _results(self, stream: _Stream, response: Any) -> Results: ...


class CreateExchange(StreamExchange[pb.CreateVideoRequest]):
    """Creates videos through CreateVideos. The keys are idempotency keys, and results come in the order of the requests."""

    def _send(self, stream: _Stream, new: Mapping[str, pb.CreateVideoRequest]) -> None:
        for key, request in new.items():
            stream.requests.put(pb.CreateVideosRequest(request=request, idempotency_key=key, results_read=stream.results_read))

    def _results(self, stream: _Stream, response: pb.CreateVideosResponse) -> Results:
        key = next(iter(stream.sent))
        refused = response.refused
        match response.WhichOneof("outcome"):
            case "created":
                return [(key, response.created.video, None)]
            case "refused":
                error = AiprodClientError(
                    refused.message,
                    code=refused.code,
                    param=refused.param or None,
                    status=refused.status,
                    retry_after=refused.retry_after or None,
                )
                return [(key, None, error)]
            case _:
                log.debug("request %s waits: %s", key, response.waiting.message)
                return []


class FollowExchange(StreamExchange[None]):
    """Waits for videos to end through FollowVideos. The keys are their ids."""

    def _send(self, stream: _Stream, new: Mapping[str, None]) -> None:
        stream.requests.put(pb.FollowVideosRequest(ids=list(new), results_read=stream.results_read))

    def _results(self, stream: _Stream, response: pb.FollowVideosResponse) -> Results:
        return [
            *((video.id, video, _error_of(video)) for video in response.ended),
            *((each, None, not_found(each)) for each in response.missing),
        ]


def _error_of(video: pb.Video) -> AiprodClientError | None:
    if video.status == pb.Video.CANCELLED:
        return AiprodClientError(f"{video.id} was cancelled", code="cancelled")
    return AiprodClientError(video.error.message, code=video.error.code) if video.status == pb.Video.FAILED else None
