"""Follow a video job, and yield each change until it ends.

The changes come from the job's event stream, which is reopened when it breaks. If that keeps failing, the job is polled.
"""

import logging
import time
from collections.abc import AsyncGenerator
from contextlib import aclosing
from typing import Literal

import httpx2

from aiprod_client import routes
from aiprod_client.connection import Connection
from aiprod_client.errors import AiprodClientError, NoAnswerError
from aiprod_client.responses import event_of, read_video
from aiprod_client.retries import NO_DEADLINE, NO_RETRIES, Deadline, is_outage, pause_for
from aiprod_client.video import Event, VideoEvent, VideoJob

POLL_SECONDS = 1.0  # between two polls, unless the server asks for another interval
# Bounds on the interval that the server asks for.
MIN_POLL_SECONDS = 0.1
MAX_POLL_SECONDS = 60.0

log = logging.getLogger("aiprod_client")

# Which events the caller needs. "changes" is each change of the job's state, "previews" adds preview images, and
# "end" is only the final state. The server has less work if the caller needs fewer events.
WantedEvents = Literal["previews", "changes", "end"]


async def follow(
    connection: Connection, video: str | VideoJob, *, wanted: WantedEvents, deadline: Deadline = NO_DEADLINE, patience: float = 0.0
) -> AsyncGenerator[Event, None]:
    """Yield each change of a job once. The last event has the job's final status.

    Jobs survive a restart of the server. So if the server responds once and then goes down, this function waits up to
    `patience` seconds for it to return. With a `patience` of 0, it does not wait.
    Raises VideoTimeoutError, or AiprodClientError if the server refuses or does not respond.
    """
    last: VideoJob | None = None  # the job's state that was yielded last
    down_since: float | None = None  # when the wait for the server began, by `time.monotonic()`; None if not waiting
    while last is None or not last.is_final:
        try:
            async with aclosing(_follow_until_outage(connection, video, wanted=wanted, deadline=deadline)) as events:
                async for event in events:
                    down_since = None
                    if isinstance(event, VideoEvent):
                        if event.job == last:
                            continue
                        last = event.job
                    yield event
        except AiprodClientError as error:
            if last is None or not is_server_down(error):
                raise
            now = time.monotonic()
            if down_since is None and patience:
                down_since = now
                log.warning("%s does not answer; waiting %g s for it to return", connection.server, patience)
            if down_since is None or now - down_since >= patience:
                raise
            pause = pause_for(error, POLL_SECONDS, left=down_since + patience - now)
            await connection.backend.sleep(deadline.cap(pause))


def is_server_down(error: AiprodClientError) -> bool:
    """Return whether an error means that the server is down, starting or stopping. A proxy may then send its own error page."""
    return isinstance(error, NoAnswerError) or error.code == "http_error" or is_outage(error)


async def _follow_until_outage(
    connection: Connection, video: str | VideoJob, *, wanted: WantedEvents, deadline: Deadline
) -> AsyncGenerator[Event, None]:
    """Yield events until one has a final status; the same state may come again. Raises AiprodClientError when repeating does not help."""
    last: VideoJob | None = None
    delay = 0.0
    failures = 0
    while delay is not None:
        before = last
        refusal = None
        try:
            async with connection.open(routes.events(video, previews=wanted == "previews"), deadline=deadline) as response:
                if response.is_error or not response.headers.get("content-type", "").startswith("text/event-stream"):
                    refusal = response
                else:
                    async for sent in connection.events(response, deadline=deadline):
                        if event := event_of(sent.event, sent.data):
                            last = event.job if isinstance(event, VideoEvent) else last
                            yield event
                        if last is not None and last.is_final:
                            return
        except NoAnswerError:
            pass  # the stream broke: open it again
        failures = 0 if last != before else failures + 1
        delay = connection.retries.delay(failures, refusal)
        if delay is not None:
            await connection.backend.sleep(deadline.cap(delay))
    async with aclosing(_poll(connection, video, can_wait=wanted == "end", deadline=deadline)) as states:
        async for state in states:
            yield VideoEvent(state)


async def _poll(connection: Connection, video: str | VideoJob, *, can_wait: bool, deadline: Deadline) -> AsyncGenerator[VideoJob, None]:
    """Yield the job's state until it is final. With `can_wait`, the server holds each request after the first until the job ends."""
    response = await connection.send(routes.retrieve(video), deadline=deadline)
    sent_at = time.monotonic()
    while True:
        yield (job := read_video(response))
        if job.is_final:
            return
        await connection.backend.sleep(deadline.cap(max(sent_at + _poll_seconds(response) - time.monotonic(), 0.0)))
        sent_at = time.monotonic()
        if can_wait:
            try:
                response = await connection.send(routes.retrieve_ended(video), deadline=deadline, retries=NO_RETRIES)
                continue
            except AiprodClientError:  # the limit of streams, or a proxy that cuts silent requests
                can_wait = False
        response = await connection.send(routes.retrieve(video), deadline=deadline)
        sent_at = time.monotonic()


def _poll_seconds(response: httpx2.Response) -> float:
    """Return the polling interval that the server asks for."""
    try:
        seconds = int(response.headers["openai-poll-after-ms"]) / 1000
    except (KeyError, ValueError):
        return POLL_SECONDS
    return min(max(seconds, MIN_POLL_SECONDS), MAX_POLL_SECONDS)
