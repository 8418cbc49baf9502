"""Define the HTTP routes that create, show and delete video jobs, compatible with OpenAI's video API."""

import time
from collections.abc import Awaitable, Callable
from functools import partial
from typing import Annotated, Literal

from fastapi import Path, Query, Request
from fastapi.responses import JSONResponse, Response

from deployments.api.http import errors
from deployments.api.http.bodies import read_body, read_ids, receive_body
from deployments.api.http.documents import BODY_ERRORS, CREATE_ERRORS, FILE_CONTENT, JSON, openapi_body, openapi_responses, schema_ref
from deployments.api.http.downloads import ContentResponse
from deployments.api.http.poll_hint import poll_after
from deployments.api.http.routing import Authorized, IdempotencyKey, Route, VideoId
from deployments.api.http.video_headers import FILE_HEADERS, video_headers
from deployments.jobs.records import COMPLETED, FAILED
from deployments.service.auth import READ, WRITE, Caller
from deployments.service.documents.videos import Status, Video, cancelled_as_failed, video_object
from deployments.service.filters import Name
from deployments.service.pages import DEFAULT_PAGE_SIZE, MAX_PAGE_SIZE
from deployments.service.problems import Problem
from deployments.service.sync_requests import create_for_waiting_client
from deployments.service.videos import Created, VideoService
from deployments.storage.file_names import content_disposition

MAX_WAIT_SECONDS = 300.0  # max seconds that a GET may wait for its video
# OpenAI's API can store "characters", subjects that are reused across videos. This server does not, and responds with this error.
NO_CHARACTERS = Problem(404, "characters are not supported; describe them in the prompt, or use a LoRA", code="not_supported")


class VideoRoutes:
    """Handles the routes for videos, one method each. `cancelled_as` is the status that responses show for a cancelled job."""

    def __init__(self, service: VideoService, *, cancelled_as: str) -> None:
        self._service = service
        self._cancelled_as = cancelled_as

    def routes(self) -> list[Route]:
        """Return the routes. Order matters: a fixed path such as /v1/videos/sync precedes /v1/videos/{video_id}."""
        # These variables describe the routes for the OpenAPI document. First come the responses.
        video = {JSON: schema_ref("Video")}
        created = openapi_responses(video, *CREATE_ERRORS)
        finished_file = openapi_responses(FILE_CONTENT, *CREATE_ERRORS, headers=FILE_HEADERS)
        page = openapi_responses({JSON: schema_ref("VideoPage")}, 404)
        ended = openapi_responses({JSON: schema_ref("EndedVideos")}, *BODY_ERRORS)
        deleted = openapi_responses({JSON: schema_ref("DeletedVideo")}, 404)
        planned = openapi_responses({JSON: schema_ref("VideoPlan")}, *BODY_ERRORS, 404)
        # The routes for characters never succeed, so their responses leave out the status 200.
        only_404 = {status: answer for status, answer in openapi_responses({}, 404).items() if status != 200}
        # Then come the request bodies. The first schema is for a JSON body, and the second for a multipart form.
        request = openapi_body("VideoRequest", "VideoForm")
        edit = openapi_body("EditRequest", "EditForm")
        extension = openapi_body("ExtensionRequest", "ExtensionRequest")
        remix = openapi_body("RemixFields", "RemixFields")
        finish = openapi_body("FinishFields", required=False)
        video_path = "/v1/videos/{video_id}"
        return [
            Route("POST", "/v1/videos", self.create_video, WRITE, created, request),
            Route("GET", "/v1/videos", self.list_videos, READ, page),
            Route("POST", "/v1/videos/sync", self.generate_video, WRITE, finished_file, request),
            Route("POST", "/v1/videos/edits", self.edit_video, WRITE, created, edit),
            Route("POST", "/v1/videos/extensions", self.extend_video, WRITE, created, extension),
            Route("POST", "/v1/videos/wait", self.wait_for_videos, READ, ended, openapi_body("VideoIds")),
            Route("POST", "/v1/videos/characters", self.create_character, READ, only_404),
            Route("GET", "/v1/videos/characters/{character_id}", self.get_character, READ, only_404),
            Route("GET", video_path, self.get_video, READ, openapi_responses(video, 404)),
            Route("GET", f"{video_path}/request", self.get_request, READ, openapi_responses({JSON: schema_ref("StoredRequest")}, 404)),
            Route("DELETE", video_path, self.delete_video, WRITE, deleted),
            Route("POST", f"{video_path}/cancel", self.cancel_video, WRITE, openapi_responses(video, 404, 409)),
            Route("POST", f"{video_path}/remix", self.remix_video, WRITE, created, remix),
            Route("POST", f"{video_path}/finish", self.finish_video, WRITE, created, finish),
            Route("POST", "/v1/plans", self.plan_video, READ, planned, request),
        ]

    async def create_video(self, request: Request, caller: Authorized, idempotency_key: IdempotencyKey = None) -> Response:
        """Create a video job. Returns at once; poll or stream its status."""
        return await self._create(self._service.create, request, caller, idempotency_key)

    async def remix_video(
        self, request: Request, caller: Authorized, video_id: VideoId, idempotency_key: IdempotencyKey = None
    ) -> Response:
        """Create a video with the seed and settings of another one and a new prompt."""
        return await self._create(partial(self._service.remix, video_id), request, caller, idempotency_key)

    async def finish_video(
        self, request: Request, caller: Authorized, video_id: VideoId, idempotency_key: IdempotencyKey = None
    ) -> Response:
        """Create the full video from a completed draft.

        The job continues where the draft stopped. Its frames equal those of the same request without a draft.
        """
        return await self._create(partial(self._service.finish, video_id), request, caller, idempotency_key, may_be_empty=True)

    async def edit_video(self, request: Request, caller: Authorized, idempotency_key: IdempotencyKey = None) -> Response:
        """Create a video that follows the motion and outlines of a finished or uploaded video."""
        return await self._create(self._service.edit, request, caller, idempotency_key)

    async def extend_video(self, request: Request, caller: Authorized, idempotency_key: IdempotencyKey = None) -> Response:
        """Create a longer video that begins with a finished one and continues it."""
        return await self._create(self._service.extend, request, caller, idempotency_key)

    async def generate_video(self, request: Request, caller: Authorized, idempotency_key: IdempotencyKey = None) -> Response:
        """Create a video, wait for it and return the file.

        Disconnecting cancels the job, unless the request has an idempotency key: then the job goes on, and a retry gets its video.
        Proxies end requests that are silent for long, often after a minute: create longer videos by `POST /v1/videos`.
        """
        started = time.perf_counter()
        body = await receive_body(request, self._service.upload_budget, caller)
        async with create_for_waiting_client(self._service, body, caller=caller, idempotency_key=idempotency_key) as created:
            del body  # its files are stored
            job = await self._service.ended(created.video["id"], caller=caller)
            if job.status != COMPLETED:
                return errors.respond_to_job(job)
            content = await self._service.content_of(job)
        headers = {
            **video_headers(video_object(job, queue_position=None), seconds=time.perf_counter() - started),
            "content-length": str(content.size),
            "content-disposition": content_disposition(content.name),
        }
        return ContentResponse(content, headers, end=content.size)

    async def list_videos(
        self,
        caller: Authorized,
        after: Annotated[str | None, Query(description="Return the videos after this id: the previous page's `last_id`.")] = None,
        limit: Annotated[int, Query(ge=1, le=MAX_PAGE_SIZE, description="Videos per page.")] = DEFAULT_PAGE_SIZE,
        order: Annotated[Literal["asc", "desc"], Query(description="Sort order, by creation time.")] = "desc",
        status: Annotated[Status | None, Query(description="Return only videos with this status.")] = None,
        model: Annotated[Name | None, Query(description="Return only videos of this model.")] = None,
        id: Annotated[Name | None, Query(description="Return only videos whose id begins with this.")] = None,
    ) -> Response:
        """List your videos, one page at a time."""
        page = await self._service.list(caller=caller, after=after, limit=limit, order=order, status=status, model=model, id=id)
        return JSONResponse(page)

    async def get_video(
        self,
        caller: Authorized,
        video_id: VideoId,
        wait: Annotated[
            float, Query(ge=0, le=MAX_WAIT_SECONDS, description="Answer when the job has ended, or after so many seconds.")
        ] = 0,
    ) -> Response:
        """Get a video job's status. Failed jobs answer 200 with `error` set.

        The header `openai-poll-after-ms` says when to ask again: after a tenth of the expected wait, from 0.5 to 30 s.
        """
        video = await self._service.get(video_id, caller=caller, wait=wait)
        if self._cancelled_as == FAILED:
            video = cancelled_as_failed(video)
        return JSONResponse(video, headers=_poll_hint(video))

    async def get_request(self, caller: Authorized, video_id: VideoId) -> Response:
        """Get the request that makes a video again, the steps of its plan, and how far it can be extended."""
        return JSONResponse(await self._service.request_of(video_id, caller=caller))

    async def wait_for_videos(
        self,
        request: Request,
        caller: Authorized,
        wait: Annotated[float, Query(ge=0, le=MAX_WAIT_SECONDS, description="Answer when a job has ended, or after so many seconds.")] = 0,
    ) -> Response:
        """Get those of many video jobs that have ended. Ask again with the other ids, and with new ones."""
        ids = read_ids(await read_body(request))
        with self._service.follow(caller) as followed:
            followed.add(ids)
            return JSONResponse(await followed.wait(wait))

    async def delete_video(self, caller: Authorized, video_id: VideoId) -> Response:
        """Delete a video and its files. A running job is cancelled first."""
        return JSONResponse(await self._service.delete(video_id, caller=caller))

    async def cancel_video(self, caller: Authorized, video_id: VideoId) -> Response:
        """Cancel a video job. Returns once its computation has stopped."""
        return JSONResponse(await self._service.cancel(video_id, caller=caller))

    async def create_character(self) -> Response:
        """Not supported: this server has no characters."""
        return errors.respond(NO_CHARACTERS)

    async def get_character(self, character_id: Annotated[str, Path(description="The character's id.")]) -> Response:
        """Not supported: this server has no characters."""
        return errors.respond(NO_CHARACTERS)

    async def plan_video(self, request: Request, caller: Authorized) -> Response:
        """Plan a request without running it: its steps, their work, the seed, and the size and exact length of the video."""
        body = await receive_body(request, self._service.upload_budget, caller)
        return JSONResponse(await self._service.describe_plan(body, caller=caller))

    async def _create(
        self, operation: Callable[..., Awaitable[Created]], request: Request, caller: Caller, key: str | None, *, may_be_empty: bool = False
    ) -> Response:
        body = await receive_body(request, self._service.upload_budget, caller, may_be_empty=may_be_empty)
        created = await operation(body, caller=caller, idempotency_key=key)
        headers = _poll_hint(created.video) | ({"idempotent-replayed": "true"} if created.replayed else {})
        return JSONResponse(created.video, headers=headers)


def _poll_hint(video: Video) -> dict[str, str]:
    return {"openai-poll-after-ms": str(round(1000 * poll_after(video, now=time.time())))}
