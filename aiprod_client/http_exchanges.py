"""Send the HTTP requests of two client methods: `create_many`, which creates many videos, and `follow`, which waits for many.

Over gRPC, each method uses a two-way stream. HTTP has no such stream. So each video is created by its own POST, and a
single long poll waits for many videos. The classes here implement the `Exchange` protocol of `many.py`, which explains
the arguments `pending` and `wait`.
"""

import time
from collections.abc import Mapping

import httpx2

from aiprod_client import routes
from aiprod_client.connection import Connection, Request
from aiprod_client.errors import AiprodClientError, error_of_job
from aiprod_client.events import is_server_down
from aiprod_client.many import not_found
from aiprod_client.responses import read_record, read_video, video_of
from aiprod_client.retries import MAX_RETRY_AFTER_SECONDS, pause_for
from aiprod_client.video import VideoJob

# A busy server responds with 429. When the connection has used up its own retries, the request is sent again after
# this pause. A longer `retry-after` takes precedence.
BUSY_SECONDS = 1.0
# The statuses that fail only their own request, so that the other requests go on.
# A 429 fails a request only if a quota is exceeded; any other 429 is retried.
# 500 is included, because one request may always cause it. The user's script would then stop at that request in every run.
REQUEST_ERROR_STATUSES = (400, 404, 409, 413, 415, 422, 429, 500)

Results = list[tuple[str, VideoJob | None, AiprodClientError | None]]  # for each request: its key in `pending`, its video and its error


class _Exchange:
    """Sends requests, and records when the server last responded."""

    def __init__(self, connection: Connection) -> None:
        self._connection = connection
        self.responded_at: float | None = None

    def is_server_down(self, error: AiprodClientError) -> bool:
        """Return whether an error means that the server is down, starting or stopping."""
        return is_server_down(error)

    async def _send(self, request: Request) -> httpx2.Response:
        """Return the response, retrying for as long as the queue is full or the rate limit applies."""
        while True:
            try:
                response = await self._connection.send(request)
            except AiprodClientError as error:
                if not is_server_down(error):
                    self.responded_at = time.monotonic()
                if error.status != 429 or error.code == "quota_exceeded":
                    raise
                pause_seconds = pause_for(error, BUSY_SECONDS, left=MAX_RETRY_AFTER_SECONDS)  # `left` caps the server's `retry-after`
                await self._connection.backend.sleep(pause_seconds)
            else:
                self.responded_at = time.monotonic()
                return response


class CreateExchange(_Exchange):
    """Creates one video per call, from the first pending request."""

    async def __call__(self, pending: Mapping[str, Request], *, wait: bool) -> Results:
        key, request = next(iter(pending.items()))
        try:
            return [(key, read_video(await self._send(request)), None)]
        except AiprodClientError as error:
            # The code "http_error" marks a response that is not from the API, such as a proxy's. Of those, only 413 concerns one request.
            is_refused = error.status == 413 or (error.status in REQUEST_ERROR_STATUSES and error.code != "http_error")
            if is_refused or error.code == "invalid_media":  # a file that changes while it is sent gives no status
                return [(key, None, error)]
            raise


class FollowExchange(_Exchange):
    """Asks in one request which of the pending videos have ended."""

    async def __call__(self, pending: Mapping[str, None], *, wait: bool) -> Results:
        # The first request is no long poll. It shows at once that the server is there, and only then is a restart waited for.
        request = routes.ended(pending, wait=wait and self.responded_at is not None)
        record = read_record(await self._send(request), required="ended")
        jobs = [video_of(each) for each in record["ended"]]
        return [*((job.id, job, error_of_job(job)) for job in jobs), *((each, None, not_found(each)) for each in record["missing"])]
