"""Run the bidirectional streams of the RPCs CreateVideos and FollowVideos.

Ray Serve's proxy reads a request only when the replica asks for it, so a client cannot send too fast. Responses have no
such back-pressure: the proxy buffers them until the client reads them. To bound that buffer, each request states in
`results_read` how many results the client has read. A stream with more than MAX_IN_FLIGHT unread results ends with an error.
"""

import asyncio
from collections.abc import AsyncGenerator, AsyncIterator, Awaitable, Callable
from itertools import count
from typing import Any

from aiprod_client import video_pb2 as pb
from aiprod_components import errors
from deployments.api.failed_requests import report_error
from deployments.api.grpc.errors import refusal_of
from deployments.api.proto.messages import video_message
from deployments.api.request_metrics import count_streamed
from deployments.failures import Failure, failure_of
from deployments.service.follower import MAX_IN_FLIGHT, FollowedJobs, count_results
from deployments.service.problems import problem_of

# If the server is too busy for a request, this is the pause before the first retry. Each further pause is twice as long.
FIRST_PAUSE_SECONDS = 0.1
# These errors end the whole stream, since its next request would fail in the same way.
STREAM_ERRORS = (errors.UnauthenticatedError, errors.ForbiddenError, errors.UnavailableError)

# A function that checks the stream's API key again, and counts one request towards the key's rate limit.
CountRequest = Callable[[], Awaitable[object]]


async def create_each(
    requests: AsyncIterator[pb.CreateVideosRequest],
    *,
    count_request: CountRequest,
    create: Callable[[pb.CreateVideosRequest], Awaitable[pb.CreateVideoResponse]],
) -> AsyncGenerator[pb.CreateVideosResponse]:
    """Create a video for each request, and yield the results in the order of the requests.

    If the server is too busy for a request, the request is retried until it is accepted. Before the first retry, the client
    gets a response with `waiting` set.
    """
    index = 0
    async for request in requests:
        # Check the limit on unread results. So far `index` results were sent, and this request will add one.
        _check_window(results=index + 1, read=request.results_read, sent=index)
        is_counted = False  # retries do not count towards the rate limit again
        for tries in count():
            try:
                if not is_counted:
                    await count_request()
                    is_counted = True
                result = pb.CreateVideosResponse(index=index, created=await create(request))
            except STREAM_ERRORS:
                raise
            except Exception as error:  # noqa: BLE001 any other error fails only this request, and the stream continues
                # `OUTAGE` marks the errors that soon pass by themselves. An exhausted quota, for example, is not waited for.
                if isinstance(error, errors.BusyError) and failure_of(error) is Failure.OUTAGE:
                    if not tries:
                        yield pb.CreateVideosResponse(index=index, waiting=refusal_of(problem_of(error)))
                    await _pause(error, tries=tries)
                    continue
                problem = report_error(error, request="CreateVideos")
                result = pb.CreateVideosResponse(index=index, refused=refusal_of(problem))
            count_streamed("create_video", result.refused.status or 200)
            yield result
            break
        index += 1


async def follow_each(
    requests: AsyncIterator[pb.FollowVideosRequest], followed: FollowedJobs, *, count_request: CountRequest
) -> AsyncGenerator[pb.FollowVideosResponse]:
    """Yield the videos as they end, until the client has sent its last id and none is left. The first response may be empty."""

    async def read() -> pb.FollowVideosRequest | None:
        request = await anext(requests, None)
        if request is not None:
            await _count_when_allowed(count_request)
        return request

    sent = 0
    is_first = True
    next_request: asyncio.Task[pb.FollowVideosRequest | None] | None = asyncio.create_task(read())
    try:
        while next_request is not None or followed:
            await _wait_for_either(followed.has_due_ids, next_request)
            if next_request is not None and next_request.done():
                request = next_request.result()
                next_request = None
                if request is not None:
                    followed.add(request.ids)
                    _check_window(results=sent + len(followed), read=request.results_read, sent=sent)
                    next_request = asyncio.create_task(read())
            if not followed.has_due_ids.is_set():
                continue
            found = await followed.take()
            if count_results(found) or is_first:
                sent += count_results(found)
                is_first = False
                yield pb.FollowVideosResponse(ended=map(video_message, found["ended"]), missing=found["missing"])
    finally:
        if next_request is not None:
            next_request.cancel()


async def _wait_for_either(event: asyncio.Event, task: asyncio.Task[Any] | None) -> None:
    waiting = asyncio.create_task(event.wait())
    try:
        await asyncio.wait({waiting, task or waiting}, return_when=asyncio.FIRST_COMPLETED)
    finally:
        waiting.cancel()


def _check_window(*, results: int, read: int, sent: int) -> None:
    """Raises InvalidRequestError if the client has asked for more than MAX_IN_FLIGHT results that it has not read."""
    if not 0 <= read <= sent:
        raise errors.InvalidRequestError(f"results_read must be 0 to {sent}, the results of this stream, got {read}", field="results_read")
    if results - read > MAX_IN_FLIGHT:
        raise errors.InvalidRequestError(
            f"a stream may have {MAX_IN_FLIGHT} videos in flight, got {results} with results_read {read}; "
            "read results before you send more, and say in results_read how many",
            field="results_read",
        )


async def _count_when_allowed(count_request: CountRequest) -> None:
    """Count a request, as soon as the rate allows it."""
    for tries in count():
        try:
            await count_request()
            return
        except errors.RateLimitedError as error:
            await _pause(error, tries=tries)


async def _pause(error: errors.BusyError, *, tries: int) -> None:
    await asyncio.sleep(min(FIRST_PAUSE_SECONDS * 2 ** min(tries, 20), error.retry_after))
