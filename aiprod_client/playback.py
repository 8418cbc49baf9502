"""Stream a video's bytes while it is being made, and resume at the same offset if the connection breaks."""

import time
from collections.abc import AsyncGenerator
from contextlib import suppress

import httpx2

from aiprod_client import routes
from aiprod_client.connection import Connection
from aiprod_client.errors import AiprodClientError, NoAnswerError, error_of_job
from aiprod_client.events import is_server_down, log
from aiprod_client.many import RECONNECT_SECONDS
from aiprod_client.responses import error_of, read_video
from aiprod_client.retries import MAX_RETRY_AFTER_SECONDS, NO_RETRIES, Retries, pause_for
from aiprod_client.video import VideoJob


class FailureBackoff:
    """Counts a stream's consecutive failures, and decides how long to wait before the next request.

    `retries` decides the waits at first. If the retries are used up and the server is down, requests continue for
    another `patience` seconds, so that the server can restart.
    """

    def __init__(self, retries: Retries, *, patience: float) -> None:
        self._retries = retries
        self._patience = patience
        self._count = 0
        self._down_since: float | None = None  # when those `patience` seconds began

    def clear(self) -> None:
        self._count = 0
        self._down_since = None

    def pause_after(self, error: AiprodClientError, response: httpx2.Response | None = None, *, is_server_down: bool) -> float:
        """Count a failure, and return the seconds to wait before the next request. Raises `error` to give up."""
        self._count += 1
        if (delay := self._retries.delay(self._count, response)) is not None:
            # A gRPC failure has no `response` with a Retry-After header, so `pause_for` also reads `error.retry_after`.
            return pause_for(error, delay)
        if is_server_down and self._patience and self._down_since is None:
            self._down_since = time.monotonic()
            log.warning("%s; waiting %g s for the server to return", error, self._patience)
        if not is_server_down or self._down_since is None or time.monotonic() - self._down_since >= self._patience:
            raise error
        patience_left = self._down_since + self._patience - time.monotonic()
        return pause_for(error, RECONNECT_SECONDS, left=patience_left)


async def play(connection: Connection, video: str | VideoJob, *, offset: int, patience: float) -> AsyncGenerator[bytes, None]:
    """Yield the video's bytes from `offset` on. Each request continues where the last one stopped, until a response is empty.

    `patience` is how many seconds to wait for a server that has gone down.
    Raises the job's error, or AiprodClientError when retrying does not help.
    """
    if patience:  # a server that is unreachable from the start causes an error here, and is not waited for
        await connection.send(routes.retrieve(video))
    failures = FailureBackoff(connection.retries, patience=patience)
    while True:
        start_offset = offset
        response = None
        try:
            async with connection.open(routes.stream(video, offset=offset)) as response:
                if not response.is_error:
                    async for chunk in connection.chunks(response):
                        offset += len(chunk)
                        failures.clear()
                        yield chunk
                    if offset == start_offset:
                        return
                    continue
                error = error_of(response)
        except NoAnswerError as no_answer:
            response = None
            error = no_answer
        job = None
        if error.code in ("timeout", "unreachable", "http_error", "conflict"):
            with suppress(AiprodClientError):
                job = read_video(await connection.send(routes.retrieve(video), retries=NO_RETRIES))
        if job is not None and (ended := error_of_job(job)) is not None:
            raise ended
        has_more = job is not None and not job.is_final and not job.stream_broken
        if has_more and (response is None or response.is_server_error):
            # A stream is silent until its next chunk is made, and proxies end silent requests.
            failures.clear()
            await connection.backend.sleep(pause_for(error, connection.retries.first_delay, left=MAX_RETRY_AFTER_SECONDS))
        else:
            await connection.backend.sleep(failures.pause_after(error, response, is_server_down=is_server_down(error)))
