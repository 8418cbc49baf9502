"""Run the bidirectional streams of the RPCs CreateVideos and FollowVideos.

Ray Serve's proxy reads a request only when the replica asks for it, so requests have back-pressure. Responses have
none: the proxy buffers them until the client reads them. So each request says how many results its client has read, and
the number of unread results is limited.
"""

import asyncio
from collections.abc import AsyncGenerator, AsyncIterator, Awaitable, Callable
from itertools import count
from typing import Any

from aiprod_components import errors
from deployments.api.failed_requests import report_error
from deployments.api.grpc.errors import refusal_of
from deployments.api.proto.aiprod.v1 import video_pb2 as pb
from deployments.api.proto.messages import video_message
from deployments.api.request_metrics import count_streamed
from deployments.failures import Failure, failure_of
from deployments.service.follower import MAX_IN_FLIGHT, Followed, count_results
from deployments.service.problems import problem_of

FIRST_PAUSE = 0.1  # seconds before a request that met a limit is tried again; each further pause is twice as long
# end the stream: the next request would fail too
STREAM_ERRORS = (errors.UnauthenticatedError, errors.ForbiddenError, errors.UnavailableError)

# Checks the stream's key again, and counts a request towards its rate.
Count = Callable[[], Awaitable[object]]


async def create_each(
    requests: AsyncIterator[pb.CreateVideosRequest],
    *,
    count_request: Count,
    create: Callable[[pb.CreateVideosRequest], Awaitable[pb.CreateVideoResponse]],
) -> AsyncGenerator[pb.CreateVideosResponse, None]:
    """Yield one result for each request, in order, and before it at most one notice that it waits."""
    index = 0
    async for request in requests:
        _check_window(results=index + 1, read=request.results_read, sent=index)
        is_counted = False
        for tries in count():
            try:
                if not is_counted:
                    await count_request()
                    is_counted = True
                result = pb.CreateVideosResponse(index=index, created=await create(request))
            except STREAM_ERRORS:
                raise
            except Exception as error:  # noqa: BLE001 the edge of a request: it fails alone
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
    requests: AsyncIterator[pb.FollowVideosRequest], followed: Followed, *, count_request: Count
) -> AsyncGenerator[pb.FollowVideosResponse, None]:
    """Yield the videos as they end, until the client has sent its last id and none is left. The first response may be empty."""

    async def read() -> pb.FollowVideosRequest | None:
        request = await anext(requests, None)
        if request is not None:
            await _count_when_allowed(count_request)
        return request

    sent = 0
    is_first = True
    coming: asyncio.Task[pb.FollowVideosRequest | None] | None = asyncio.create_task(read())
    try:
        while coming is not None or followed:
            await _wait_for_either(followed.has_news, coming)
            if coming is not None and coming.done():
                request = coming.result()
                coming = None
                if request is not None:
                    followed.add(request.ids)
                    _check_window(results=sent + len(followed), read=request.results_read, sent=sent)
                    coming = asyncio.create_task(read())
            if not followed.has_news.is_set():
                continue
            found = await followed.take()
            if count_results(found) or is_first:
                sent += count_results(found)
                is_first = False
                yield pb.FollowVideosResponse(ended=map(video_message, found["ended"]), missing=found["missing"])
    finally:
        if coming is not None:
            coming.cancel()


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


async def _count_when_allowed(count_request: Count) -> None:
    """Count a request, as soon as the rate allows it."""
    for tries in count():
        try:
            await count_request()
            return
        except errors.RateLimitedError as error:
            await _pause(error, tries=tries)


async def _pause(error: errors.BusyError, *, tries: int) -> None:
    await asyncio.sleep(min(FIRST_PAUSE * 2 ** min(tries, 20), error.retry_after))
