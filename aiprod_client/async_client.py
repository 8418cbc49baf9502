"""Define `AsyncClient`, and a coroutine for every call of the HTTP API.

`client.py` wraps the same coroutines for the blocking `Client`.
"""

import logging
import os
import time
from collections.abc import AsyncGenerator, Awaitable, Callable, Mapping
from contextlib import aclosing
from dataclasses import replace
from types import TracebackType
from typing import Any, Self, TypeVar

from aiprod_client import downloads, http_exchanges, many, playback, routes
from aiprod_client.backends import AsyncBackend
from aiprod_client.batches import BatchCalls
from aiprod_client.connection import Connection, Request
from aiprod_client.errors import AiprodClientError, NoAnswerError, VideoTimeoutError, error_of_job
from aiprod_client.events import follow
from aiprod_client.many import DEFAULT_PATIENCE, IN_FLIGHT, Items, PromptRequest, Result
from aiprod_client.media import MediaFile
from aiprod_client.operator_api import OperatorCalls
from aiprod_client.responses import not_aiprod, read_links, read_page, read_record, read_video
from aiprod_client.retries import DEFAULT_RETRIES, NO_RETRIES, Deadline, Retries
from aiprod_client.settings import VideoSettings
from aiprod_client.video import Content, Event, GeneratedVideo, VideoEvent, VideoJob, VideoLinks, VideoPage, time_of

# Two of the statuses that the server reports for each of its Ray Serve applications.
RUNNING = "RUNNING"
DEPLOY_FAILED = "DEPLOY_FAILED"
CANCEL_SECONDS = 10.0  # timeout of a request to cancel a job; the server responds only once the work has stopped

log = logging.getLogger("aiprod_client")

OnChange = Callable[[VideoJob], object]  # a callback that gets the job whenever the job has changed
Models = list[dict[str, Any]]  # a description of each model family that the server has
T = TypeVar("T")


class Calls(OperatorCalls, BatchCalls):
    """Implements the calls of the API for both clients.

    Each call raises AiprodClientError if the server refuses the request, and NoAnswerError if the server cannot be
    reached or does not answer.
    """

    def __init__(self, connection: Connection) -> None:
        self._connection = connection

    async def create(
        self,
        prompt: str,
        settings: VideoSettings = VideoSettings(),
        *,
        webhook_url: str | None = None,
        priority: int | None = None,
        idempotency_key: str | None = None,
        user: str | None = None,
        metadata: Mapping[str, str] | None = None,
        deadline_seconds: float | None = None,
    ) -> VideoJob:
        """Create a video job from a prompt, and return at once. To follow the job, use `wait`, `stream` or `retrieve`.

        Args:
          prompt: What the video shows.
          settings: Size, length, model and so on; the model family's defaults fill in the rest.
          webhook_url: Where the server sends an event when the job has ended; `verify_webhook` checks it.
          priority: Jobs of a higher priority run first among your own.
          idempotency_key: Repeating the call with the same key returns the same job. By default each call has a new key.
          user: Your end user, for usage reports and erasure.
          metadata: Up to 16 key-value pairs of your own, such as an order's id. The job and its webhook show them.
          deadline_seconds: How soon you need the video. On a replica with several GPUs, an urgent video gets more of your share of them.
        """
        body = settings.unread_body(prompt) | _given(
            webhook_url=webhook_url, priority=priority, user=user, metadata=metadata, deadline_seconds=deadline_seconds
        )
        return await self._video(routes.new_video(body, key=idempotency_key))

    def create_many(
        self, requests: Items[PromptRequest], *, idempotency_key: str | None = None, patience: float = DEFAULT_PATIENCE
    ) -> AsyncGenerator[Result[VideoJob], None]:
        """Create a video job for each request, and yield a Result for each. Waits while the queue is full or the rate limit applies.

        Args:
          requests: Prompts, or pairs of a prompt and its VideoSettings. They are read as the server takes them.
          idempotency_key: Repeating the call with the same key and requests returns the same jobs. By default each call has a new key.
          patience: Seconds to wait for a server that has stopped to come back.
        """
        prefix = many.key_prefix(idempotency_key)

        def prepare(index: int, wanted: PromptRequest) -> tuple[str, Request]:
            prompt, settings = many.split(wanted)
            key = f"{prefix}{index}"
            return key, routes.new_video(settings.unread_body(prompt), key=key)

        exchange = http_exchanges.CreateExchange(self._connection)
        sleep = self._connection.backend.sleep
        return many.each_result(requests, prepare, exchange, in_flight=1, patience=patience, sleep=sleep)

    async def remix(
        self,
        video: str | VideoJob,
        prompt: str,
        *,
        webhook_url: str | None = None,
        priority: int | None = None,
        idempotency_key: str | None = None,
        user: str | None = None,
        metadata: Mapping[str, str] | None = None,
        deadline_seconds: float | None = None,
    ) -> VideoJob:
        """Create a video job with the settings and the seed of another video and a new prompt.

        Args:
          video: The other video, or its id.
          prompt: What the new video shows.
          webhook_url, priority, deadline_seconds, idempotency_key: As in `create`.
          user, metadata: As in `create`. By default they are those of `video`.
        """
        body = {
            "prompt": prompt,
            **_given(webhook_url=webhook_url, priority=priority, user=user, metadata=metadata, deadline_seconds=deadline_seconds),
        }
        return await self._video(routes.new_video(body, path=f"/{routes.id_of(video)}/remix", key=idempotency_key))

    async def finish(
        self,
        video: str | VideoJob,
        *,
        webhook_url: str | None = None,
        priority: int | None = None,
        idempotency_key: str | None = None,
        user: str | None = None,
        metadata: Mapping[str, str] | None = None,
        deadline_seconds: float | None = None,
    ) -> VideoJob:
        """Create the video job of a completed draft. It goes on where the draft stopped.

        Args:
          video: A video that was created with `draft=True`, or its id.
          webhook_url, priority, deadline_seconds, idempotency_key: As in `create`.
          user, metadata: As in `create`. By default they are those of `video`.
        """
        body = _given(webhook_url=webhook_url, priority=priority, user=user, metadata=metadata, deadline_seconds=deadline_seconds)
        return await self._video(routes.new_video(body, path=f"/{routes.id_of(video)}/finish", key=idempotency_key))

    async def edit(
        self,
        prompt: str,
        video: str | VideoJob | bytes | os.PathLike[str],
        settings: VideoSettings = VideoSettings(),
        *,
        webhook_url: str | None = None,
        priority: int | None = None,
        idempotency_key: str | None = None,
        user: str | None = None,
        metadata: Mapping[str, str] | None = None,
        deadline_seconds: float | None = None,
    ) -> VideoJob:
        """Create a video job that follows the motion of another video.

        Args:
          prompt: What the new video shows.
          video: A video of the server, its id, or any video file: its bytes, or its path as a `Path`.
          settings: Settings of the new video.
          webhook_url, priority, deadline_seconds, idempotency_key: As in `create`.
          user, metadata: As in `create`. By default they are those of `video`.
        """
        body = settings.unread_body(prompt) | _given(
            webhook_url=webhook_url, priority=priority, user=user, metadata=metadata, deadline_seconds=deadline_seconds
        )
        if isinstance(video, bytes | os.PathLike):
            return await self._video(routes.edit(body, MediaFile.checked(video, name="video"), key=idempotency_key))
        return await self._video(routes.new_video({**body, "video": {"id": routes.id_of(video)}}, path="/edits", key=idempotency_key))

    async def extend(
        self,
        video: str | VideoJob,
        prompt: str,
        seconds: float,
        *,
        webhook_url: str | None = None,
        priority: int | None = None,
        idempotency_key: str | None = None,
        user: str | None = None,
        metadata: Mapping[str, str] | None = None,
        deadline_seconds: float | None = None,
    ) -> VideoJob:
        """Create a video job that continues another video. The result contains both.

        Args:
          video: The video to continue, or its id.
          prompt: What happens next.
          seconds: How much is added.
          webhook_url, priority, deadline_seconds, idempotency_key: As in `create`.
          user, metadata: As in `create`. By default they are those of `video`.
        """
        options = _given(webhook_url=webhook_url, priority=priority, user=user, metadata=metadata, deadline_seconds=deadline_seconds)
        body = {"prompt": prompt, "seconds": str(seconds), "video": {"id": routes.id_of(video)}, **options}
        return await self._video(routes.new_video(body, path="/extensions", key=idempotency_key))

    async def retrieve(self, video: str | VideoJob) -> VideoJob:
        """Get the current state of a video. A failed one is returned as well, with its `error`."""
        return await self._video(routes.retrieve(video))

    async def cancel(self, video: str | VideoJob) -> VideoJob:
        """Cancel a video job. Returns its state once the work on it has stopped."""
        return await self._video(routes.cancel(video))

    async def delete(self, video: str | VideoJob) -> None:
        """Delete a video and its files. A job that has not ended is cancelled first."""
        await self._connection.send(routes.delete(video))

    async def list(self, *, limit: int = 20, after: str | None = None, order: str = "desc", id: str | None = None) -> VideoPage:
        """List videos, one page at a time.

        Args:
          limit: The size of the page, at most 100.
          after: The id of the last video of the previous page.
          order: `desc` for the newest first, `asc` for the oldest.
          id: List only the videos whose id begins with this.
        """
        return read_page(await self._connection.send(routes.list_videos(limit=limit, after=after, order=order, id=id)))

    async def iterate(self, *, limit: int = 100, order: str = "desc") -> AsyncGenerator[VideoJob, None]:
        """Iterate over all videos. `limit` is the size of the pages that are fetched; `order` is as in `list`."""
        page = VideoPage((), has_more=True)
        while page.has_more:
            page = await self.list(limit=limit, after=page.last_id, order=order)
            for job in page.data:
                yield job

    def stream(self, video: str | VideoJob) -> AsyncGenerator[Event, None]:
        """Iterate over the events of a video until it has ended: VideoEvent at every change, PreviewEvent with small images.

        A connection that breaks is opened again; no change is reported twice.
        """
        return follow(self._connection, video, wanted="previews")

    async def wait(
        self, video: str | VideoJob, *, timeout: float | None = None, on_change: OnChange | None = None, patience: float = 0.0
    ) -> VideoJob:
        """Wait until a video is complete and return it.

        Args:
          video: The video, or its id.
          timeout: Seconds to wait at most. By default there is no limit.
          on_change: Called with each new state of the job.
          patience: Seconds that a server which stops meanwhile has to return, as after an update. The job goes on then.

        Raises:
          VideoFailedError: The server could not make the video.
          VideoCancelledError: The job was cancelled.
          VideoTimeoutError: The job did not end within `timeout`. It goes on.
        """
        job = None
        wanted = "end" if on_change is None else "changes"
        async with aclosing(follow(self._connection, video, wanted=wanted, deadline=Deadline.after(timeout), patience=patience)) as events:
            async for event in events:
                if isinstance(event, VideoEvent):
                    job = event.job
                    if on_change is not None:
                        await self._connection.backend.notify(on_change, job)
        assert job is not None, "follow ends with a final state"
        if (error := error_of_job(job)) is not None:
            raise error
        return job

    def follow(
        self, videos: Items[str | VideoJob | Result[VideoJob]], *, in_flight: int = IN_FLIGHT, patience: float = DEFAULT_PATIENCE
    ) -> AsyncGenerator[Result[VideoJob], None]:
        """Iterate over a Result for each of many videos, in the order in which they end. Leaving early cancels nothing.

        Args:
          videos: Videos, their ids, or the results of `create_many`, which keep their `index` and `error`. They are read as others end.
          in_flight: How many are followed at once, at most 1000.
          patience: As in `wait`.
        """
        return many.followed(
            videos,
            http_exchanges.FollowExchange(self._connection),
            in_flight=in_flight,
            patience=patience,
            sleep=self._connection.backend.sleep,
        )

    async def download(self, video: str | VideoJob, target: downloads.Target | None = None, *, variant: str = "video") -> Content:
        """Download the file of a complete video. A download that breaks is continued.

        Args:
          video: The video, or its id. With a target, the video's `warnings` are logged.
          target: A path, which gets its file once the download is complete, or an open binary file. By default the bytes are returned.
          variant: `video`, `thumbnail`, `spritesheet`, `last_frame` or `preview`.

        Returns:
          Size and media type, and the bytes in `data` if there is no target.
        """
        content = await downloads.download(self._connection, routes.content(video, variant=variant), target)
        if isinstance(video, VideoJob) and target is not None:
            for warning in video.warnings:
                log.warning("%s: %s", video.id, warning)
        return content

    async def links(self, video: str | VideoJob, *, expires_in: int = 3600) -> VideoLinks:
        """Get signed links, with which a browser plays or follows a video without an API key.

        Args:
          video: The video, or its id. It need not be complete.
          expires_in: Seconds until the links expire; at most a week.
        """
        return read_links(await self._connection.send(routes.links(video, expires_in=expires_in)))

    def play(self, video: str | VideoJob, *, offset: int = 0, patience: float = 0.0) -> AsyncGenerator[bytes, None]:
        """Iterate over the bytes of a video while it is made: a fragmented mp4 if it was created with `stream`, else the finished file.

        A connection that breaks is continued. `offset` is the first byte, `patience` as in `wait`. Raises the errors of `wait`.
        """
        return playback.play(self._connection, video, offset=offset, patience=patience)

    async def generate(
        self,
        prompt: str,
        settings: VideoSettings = VideoSettings(),
        *,
        timeout: float | None = None,
        on_change: OnChange | None = None,
        patience: float = 0.0,
    ) -> GeneratedVideo:
        """Create a video, wait for it and download it.

        If the call ends early (Ctrl-C, a cancelled task, `timeout`, an error in `on_change`), the job is cancelled.

        Args:
          prompt, settings: As in `create`.
          timeout, on_change, patience: As in `wait`, whose errors this raises too.
        """
        started = time.perf_counter()
        creation = routes.new_video(settings.unread_body(prompt), key=None)
        job = None
        try:
            job = await self._video(creation)
            job = await self.wait(job, timeout=timeout, on_change=on_change, patience=patience)
        except BaseException as error:
            if not isinstance(error, AiprodClientError) or isinstance(error, VideoTimeoutError):
                await self._cancel_abandoned(job or creation)
            raise
        content = await self.download(job)
        if job.seed is None or job.pipeline is None or job.frames_sha256 is None:
            raise not_aiprod(f"{job.id} is complete, but the server's answer lacks its seed, its pipeline or the hash of its frames")
        timings = tuple(map(time_of, job.stages))
        seconds = time.perf_counter() - started
        media_type = job.media_type or content.media_type
        return GeneratedVideo(content.data, job.seed, job.pipeline, job.frames_sha256, seconds, timings, media_type, job.id, job.warnings)

    async def plan(self, prompt: str, settings: VideoSettings = VideoSettings()) -> dict[str, Any]:
        """Get the steps that a video would take and the work of each. Nothing is computed or stored."""
        return read_record(await self._connection.send(routes.plan(settings.unread_body(prompt))), required="steps")

    async def models(self) -> Models:
        """List the model families of the server, each with its pipelines, limits and defaults."""
        return read_record(await self._connection.send(routes.MODELS), required="data")["data"]

    async def ready(self, *, timeout: float = 5.0) -> bool:
        """Whether `/readyz` answers within `timeout` seconds that the server is ready. It may be so while it replaces a replica."""
        status, _ = await self._readiness(timeout)
        return status == "ready"

    async def applications(self, *, timeout: float = 5.0) -> dict[str, str]:
        """Get the state of each application, in Ray Serve's words. Empty if no AIPROD server answers within `timeout` seconds."""
        _, applications = await self._readiness(timeout)
        return applications

    async def _readiness(self, timeout: float) -> tuple[str | None, dict[str, str]]:
        try:
            record = (await self._connection.try_once(routes.ready(timeout=timeout))).json()
            applications = dict(record["applications"])
        except (NoAnswerError, ValueError, KeyError, TypeError):
            return None, {}
        return record.get("status"), applications

    async def _video(self, request: Request) -> VideoJob:
        return read_video(await self._connection.send(request))

    async def _cancel_abandoned(self, video: VideoJob | Request) -> None:
        """Cancel a job that nobody waits for any more. Errors are logged, not raised.

        A creation whose response was lost is sent again: its idempotency key makes the server return the job, if there is one.
        """
        with self._connection.backend.shield(2 * CANCEL_SECONDS):
            try:
                if isinstance(video, Request):
                    video = read_video(await self._connection.send(replace(video, timeout=CANCEL_SECONDS), retries=NO_RETRIES))
                await self._connection.send(routes.cancel(video, timeout=CANCEL_SECONDS), retries=NO_RETRIES)
            except AiprodClientError as error:
                log.warning("the video could not be cancelled: %s", error)


class AsyncClient(Calls):
    """`Client` for asyncio: the same calls, awaited. Those that iterate, such as `stream` and `follow`, are used with `async for`.

    `on_change` may be a coroutine function. To leave an `async for` early, close the iterator with `contextlib.aclosing`.
    """

    def __init__(
        self,
        base_url: str | None = None,
        *,
        api_key: str | None = None,
        timeout: float = 60.0,
        retries: Retries = DEFAULT_RETRIES,
    ) -> None:
        super().__init__(Connection(AsyncBackend, base_url, api_key=api_key, timeout=timeout, retries=retries))
        self.base_url = self._connection.server

    async def __aenter__(self) -> Self:
        return self

    async def __aexit__(self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None) -> None:
        await self.close()

    async def close(self) -> None:
        """Close the connections."""
        await self._connection.backend.close()

    @property
    def calls(self) -> Calls:
        """The calls, for `perform`."""
        return self

    async def perform(self, flow: Awaitable[T]) -> T:
        """Return the result of one of `calls`."""
        return await flow


def _given(**options: Any) -> dict[str, Any]:
    given = {name: value for name, value in options.items() if value is not None}
    return {name: dict(value) if isinstance(value, Mapping) else value for name, value in given.items()}
