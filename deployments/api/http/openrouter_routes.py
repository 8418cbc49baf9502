"""Define the HTTP routes for OpenRouter's clients: the same jobs as under /v1/videos, in OpenRouter's response format.

These routes are separate because OpenRouter's clients expect other responses than OpenAI's clients do. Creating a job
must return status 202, and a job's `error` must be a string or absent.
"""

from typing import Annotated

from fastapi import Query, Request
from fastapi.responses import JSONResponse, RedirectResponse, Response

from deployments.api.http.bodies import receive_body
from deployments.api.http.documents import CREATE_ERRORS, JSON, openapi_body, openapi_responses, schema_ref
from deployments.api.http.routing import Authorized, IdempotencyKey, Route, VideoId
from deployments.api.proxies import base_url
from deployments.service.auth import READ, WRITE, Caller
from deployments.service.documents.videos import OpenRouterVideo, Video
from deployments.service.link_urls import file_url
from deployments.service.parsing.other_clients import translate_references
from deployments.service.videos import VideoService

VIDEOS = "/v1/openrouter/videos"


class OpenRouterRoutes:
    """Handles the routes for OpenRouter's clients, one method each."""

    def __init__(self, service: VideoService) -> None:
        self._service = service

    def routes(self) -> list[Route]:
        # `openapi_responses` documents success as status 200. But creating responds with 202, and downloading with 307.
        video = {JSON: schema_ref("OpenRouterVideo")}
        accepted = openapi_responses(video, *CREATE_ERRORS)
        accepted = {202: accepted.pop(200), **accepted}
        redirect = openapi_responses({}, 404)
        del redirect[200]
        redirect = {307: {"description": "Redirect to `/v1/videos/{video_id}/content`."}, **redirect}
        video_path = f"{VIDEOS}/{{video_id}}"
        return [
            Route("POST", VIDEOS, self.create_openrouter_video, WRITE, accepted, openapi_body("VideoRequest")),
            Route("GET", video_path, self.get_openrouter_video, READ, openapi_responses(video, 404)),
            Route("GET", f"{video_path}/content", self.download_openrouter_video, READ, redirect),
        ]

    async def create_openrouter_video(self, request: Request, caller: Authorized, idempotency_key: IdempotencyKey = None) -> Response:
        """Create a video job for a client of OpenRouter, whose base URL is `/v1/openrouter`."""
        body = translate_references(await receive_body(request, self._service.upload_budget, caller))
        created = await self._service.create(body, caller=caller, idempotency_key=idempotency_key)
        return JSONResponse(self._describe(created.video, request, caller), 202)

    async def get_openrouter_video(self, request: Request, caller: Authorized, video_id: VideoId) -> Response:
        """Get a video job's status, and the URL of its file once it is completed."""
        video = await self._service.get(video_id, caller=caller)
        return JSONResponse(self._describe(video, request, caller))

    async def download_openrouter_video(
        self,
        caller: Authorized,
        video_id: VideoId,
        index: Annotated[int, Query(ge=0, le=0, description="Always 0, since a job has only one video.")] = 0,
    ) -> Response:
        """Download the finished video."""
        await self._service.check_owner(video_id, caller=caller)
        return RedirectResponse(f"../../../videos/{video_id}/content")

    def _describe(self, video: Video, request: Request, caller: Caller) -> OpenRouterVideo:
        status = video["status"]
        answer = OpenRouterVideo(
            id=video["id"],
            status="pending" if status == "queued" else status,
            polling_url=f"{base_url(request)}{VIDEOS}/{video['id']}",
            warnings=video["warnings"],
        )
        if status == "completed":
            # Signed despite the field's name: Vercel's AI SDK downloads without a key.
            answer["unsigned_urls"] = [file_url(base_url(request), self._service.links, video["id"], caller=caller)]
        if video["error"] is not None:
            answer["error"] = video["error"]["message"]
        return answer
