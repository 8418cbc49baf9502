"""Create a video for a client that waits for the result in the same call, and cancel it if the client disconnects."""

import asyncio
from collections.abc import AsyncGenerator, Coroutine
from contextlib import asynccontextmanager
from typing import Any

from aiprod_components.errors import AiprodError, NotFoundError, UnwatchedError
from deployments.service.auth import Caller
from deployments.service.parsing.body import Body
from deployments.service.videos import Created, VideoService
from deployments.telemetry.logs import logger

log = logger(__name__)


_detached: set["asyncio.Task[Any]"] = set()  # keeps background tasks alive: the event loop holds tasks only weakly


@asynccontextmanager
async def create_for_waiting_client(
    service: VideoService, body: Body, *, caller: Caller, idempotency_key: str | None
) -> AsyncGenerator[Created]:
    """Create a video job, and yield it. The caller waits for the job inside the `async with` block.

    With an idempotency key, the job continues whatever happens to the request, since the client's retry will find the job.
    Without a key, the job is cancelled if the block is cancelled or raises. If the block raises and the job cannot be
    cancelled, the error becomes UnwatchedError, which tells the client the video's id.

    The server limits the number of waiting clients (`reserve_stream`). That limit is checked first, so a refused request
    stores no job.
    """
    with service.reserve_stream(caller):
        # Create the job in a task of its own, which finishes even if the client disconnects meanwhile.
        # The job's position in the queue is not looked up, since the client only waits for the result.
        creating = _detach(service.create(body, caller=caller, idempotency_key=idempotency_key, with_position=False))
        del body  # the uploaded files must not stay in memory while the client waits
        if idempotency_key is not None:
            yield await asyncio.shield(creating)
            return

        async def cancel() -> bool:
            """Cancel the job, and return whether that worked. The cancellation goes on even if this request is cancelled."""
            return await asyncio.shield(_detach(_cancel(service, creating, caller)))

        try:
            yield await asyncio.shield(creating)
        except asyncio.CancelledError, GeneratorExit:
            await cancel()
            raise
        except Exception as error:
            was_refused = creating.exception() is not None  # the job was not created, so there is nothing to cancel
            if was_refused or await cancel():
                raise
            video_id = creating.result().video["id"]
            log.exception("waiting for %s failed", video_id)
            raise UnwatchedError(f"video {video_id} was created, but waiting for it failed; poll GET /v1/videos/{video_id}") from error


def _detach[T](work: Coroutine[Any, Any, T]) -> "asyncio.Task[T]":
    """Start a task that runs to its end even if the client's request is cancelled."""
    task = asyncio.create_task(work)
    _detached.add(task)
    task.add_done_callback(_detached.discard)
    # Retrieve the error, so that asyncio logs no warning.
    task.add_done_callback(lambda task: task.cancelled() or task.exception())
    return task


async def _cancel(service: VideoService, creating: "asyncio.Task[Created]", caller: Caller) -> bool:
    """Wait until the video is created, then cancel it. Return False if it could not be cancelled."""
    try:
        created = await creating
        await service.cancel(created.video["id"], caller=caller)
    except NotFoundError:  # deleted meanwhile
        return True
    except AiprodError as error:
        log.info("a video whose client has left was not cancelled: %s", error)  # refused, just ended, or the database cannot be reached
        return False
    return True
