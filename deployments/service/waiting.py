"""Create a video and wait for it in one call; cancel it if the client leaves early."""

import asyncio
from collections.abc import AsyncGenerator
from contextlib import asynccontextmanager

from aiprod_components.errors import AiprodError, NotFoundError, UnwatchedError
from deployments.service.auth import Caller
from deployments.service.reading.body import Body
from deployments.service.videos import Created, VideoService
from deployments.telemetry.logs import logger

log = logger(__name__)

_cancelling: set["asyncio.Task[bool]"] = set()  # the event loop holds tasks only weakly


@asynccontextmanager
async def created_for_waiting(
    service: VideoService, body: Body, *, caller: Caller, idempotency_key: str | None
) -> AsyncGenerator[Created, None]:
    """Create a video for a client that waits inside this context. Leaving it by cancellation or an error cancels the video.

    A client retries after an error, which must not make a second video. So nothing is stored before there is a place to wait, and a later
    error cancels the video, or is raised as UnwatchedError where cancelling fails. With an idempotency key the video goes on, since the
    retry finds it.
    """
    with service.reserve_stream(caller):
        creating = asyncio.ensure_future(service.create(body, caller=caller, idempotency_key=idempotency_key, with_place=False))
        try:
            # Shielded: a client that disconnects now must not leave a video behind whose id nobody has.
            yield await asyncio.shield(creating)
        except (asyncio.CancelledError, GeneratorExit):
            await _cancel_shielded(service, creating, caller)
            raise
        except Exception as error:
            refused = creating.exception() is not None
            if refused or idempotency_key is not None or await _cancel_shielded(service, creating, caller):
                raise
            video_id = creating.result().video["id"]
            log.exception("waiting for %s failed", video_id)
            raise UnwatchedError(f"video {video_id} was created, but waiting for it failed; poll GET /v1/videos/{video_id}") from error


async def _cancel_shielded(service: VideoService, creating: "asyncio.Future[Created]", caller: Caller) -> bool:
    """Cancel the video in a task of its own, since the caller may be cancelled at any moment. False: the video goes on."""
    cancelling = asyncio.ensure_future(_cancel(service, creating, caller))
    _cancelling.add(cancelling)
    cancelling.add_done_callback(_cancelling.discard)
    return await asyncio.shield(cancelling)


async def _cancel(service: VideoService, creating: "asyncio.Future[Created]", caller: Caller) -> bool:
    try:
        created = await creating
        if not created.replayed:  # else the client that created it may wait for it
            await service.cancel(created.video["id"], caller=caller)
    except NotFoundError:  # deleted meanwhile
        return True
    except AiprodError as error:
        log.info("a video whose client has left was not cancelled: %s", error)  # refused, just ended, or the database cannot be reached
        return False
    return True
