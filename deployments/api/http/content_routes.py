"""Define the HTTP routes that send a job's files, video stream and events.

One more route signs links to them. A signed link carries a token, and works without an API key.
"""

from typing import Annotated, Literal

from fastapi import Header, Path, Query, Request
from fastapi.responses import JSONResponse, RedirectResponse, Response, StreamingResponse

from aiprod_components.errors import ConflictError
from aiprod_components.pipelines.request.field_errors import validated
from deployments.api.http.bodies import read_body
from deployments.api.http.documents import BINARY_SCHEMA, BODY_ERRORS, FILE_CONTENT, JSON, openapi_body, openapi_responses, schema_ref
from deployments.api.http.downloads import cache_headers, file_response
from deployments.api.http.etags import matches_etag
from deployments.api.http.link_urls import TOKEN_PARAMETER
from deployments.api.http.routing import Authorized, Route, VideoId
from deployments.api.http.streams import StreamResponse, event_stream
from deployments.api.http.video_headers import warnings_header
from deployments.api.proxies import base_url
from deployments.service.auth import READ
from deployments.service.file_ranges import VIA_FRONT_KEY
from deployments.service.link_urls import links_object
from deployments.service.links import LinkFields, new_link
from deployments.service.parsing.body import drop_blanks
from deployments.service.videos import VideoService

EVENT_STREAM_TYPE = "text/event-stream"
# The OpenAPI schema of one server-sent event. A LinkedVideo is a Video with fewer fields, for a client with a signed link.
EVENT_SCHEMA = {
    "type": "object",
    "description": (
        "A server-sent event, whose `data` is JSON. In a `video` event, the data is a Video, or a LinkedVideo if the client uses "
        "a signed link. In a `preview` event, the data is an object whose field `image` has the preview as a data URL."
    ),
    "properties": {"event": {"enum": ["video", "preview"]}, "data": {"type": "string", "contentMediaType": "application/json"}},
    "required": ["event", "data"],
}


class ContentRoutes:
    """Handles the routes for a job's content, one method each."""

    def __init__(self, service: VideoService) -> None:
        self._service = service

    def routes(self) -> list[Route]:
        # The variables here describe the routes in the OpenAPI document. The numbers are the statuses of possible errors.
        file_responses = openapi_responses(FILE_CONTENT, 404, 409, 416)
        content = {
            **file_responses,
            206: {**file_responses[200], "description": "The requested range."},
            302: {"description": "Redirect to the file in the artifact bucket."},
            304: {"description": "Not modified: the client's copy (`if-none-match`) is current."},
        }
        event_responses = openapi_responses({EVENT_STREAM_TYPE: EVENT_SCHEMA}, 404)
        token_parameter = {"parameters": [TOKEN_PARAMETER]}
        link_responses = openapi_responses({JSON: schema_ref("VideoLinks")}, *BODY_ERRORS, 404)
        link_body = openapi_body("LinkFields", required=False)
        upload_responses = openapi_responses({"application/octet-stream": BINARY_SCHEMA}, 404, 409)
        # READ is the scope that an API key needs. After it come the route's responses, and its parameters or body.
        return [
            Route("GET", "/v1/videos/{video_id}/content", self.download_video, READ, content, token_parameter),
            Route("GET", "/v1/videos/{video_id}/stream", self.stream_video, READ, file_responses, token_parameter),
            Route("GET", "/v1/videos/{video_id}/events", self.watch_video, READ, event_responses, token_parameter),
            Route("GET", "/v1/videos/{video_id}/uploads/{name}", self.download_upload, READ, upload_responses),
            Route("POST", "/v1/videos/{video_id}/links", self.create_links, READ, link_responses, link_body),
        ]

    async def create_links(self, request: Request, caller: Authorized, video_id: VideoId) -> Response:
        """Sign links that open a video's files, stream and events without an API key.

        The video need not be finished. A link ends when it expires, when the video is deleted,
        or when the key that made it is revoked or expires.
        """
        body = drop_blanks(await read_body(request, may_be_empty=True))
        options = validated(LinkFields, {**body.fields, **body.files})
        await self._service.check_owner(video_id, caller=caller)
        link = new_link(video_id, options.expires_in, caller=caller)
        return JSONResponse(links_object(base_url(request), self._service.links, link, caller=caller))

    async def download_video(
        self,
        request: Request,
        caller: Authorized,
        video_id: VideoId,
        variant: Annotated[
            Literal["video", "thumbnail", "spritesheet", "last_frame", "preview"], Query(description="Which file to return.")
        ] = "video",
        wanted: Annotated[str | None, Header(alias="range", description="A single byte range: `bytes=FIRST-LAST`.")] = None,
        if_range: Annotated[
            str | None, Header(description="Apply `range` only if the ETag still matches; else return the whole file.")
        ] = None,
        if_none_match: Annotated[str | None, Header(description="ETags of your copies, or `*`: answers 304 if one is current.")] = None,
    ) -> Response:
        """Download the finished video, its thumbnail, spritesheet or last frame (a PNG), or the latest preview.

        A finished video's `warnings` are a JSON list in the header `x-aiprod-warnings`, except for a signed link.
        With a bucket, the redirect has this header, and so has the response to `HEAD`.
        """
        content = await self._service.content(video_id, caller=caller, variant=variant)
        tag = f'"{content.etag}"'
        if matches_etag(tag, if_none_match=if_none_match):
            return Response(status_code=304, headers=cache_headers(tag))
        if request.method == "HEAD":  # answered here for a bucket's files too, whose links are signed for GET
            return file_response(content, None, tag=tag, is_head=True)
        if content.link:
            return RedirectResponse(content.link, 302, warnings_header(content.warnings))
        return file_response(content, wanted if if_range in (None, tag) else None, tag=tag)

    async def download_upload(
        self,
        request: Request,
        caller: Authorized,
        video_id: VideoId,
        name: Annotated[str, Path(description="One of the `files` of the video's request.")],
    ) -> Response:
        """Download a file that came with a video's request. No signed link opens it."""
        content = await self._service.upload(video_id, name, caller=caller)
        return file_response(content, None, tag=f'"{content.etag}"', is_head=request.method == "HEAD")

    async def stream_video(
        self,
        request: Request,
        caller: Authorized,
        video_id: VideoId,
        offset: Annotated[int, Query(ge=0, description="The first byte to send. At the stream's end the answer is empty.")] = 0,
        length: Annotated[int | None, Query(ge=1, description="Bytes to send at most.")] = None,
    ) -> Response:
        """Play a video while it is made: a fragmented mp4, from its first finished chunk on. The response begins with
        the first byte.

        For a video without `stream`, or with only one chunk, this is the finished file. If the job fails, the
        connection is broken off. The same happens if the video's beginning had to be made anew (`stream_broken`).
        Asking again then answers 409.
        """
        length = 1 if request.method == "HEAD" else length
        pieces = self._service.stream(video_id, caller=caller, offset=offset, length=length, as_file_ranges=VIA_FRONT_KEY in request.scope)
        try:
            return StreamResponse(await anext(pieces), pieces)
        except ConflictError as error:
            if caller.link is None:
                raise
            # The reason may quote the request.
            message = f"video {video_id} has no stream to play; its owner can see why"
            raise ConflictError(message, field=error.field) from error

    async def watch_video(
        self,
        request: Request,
        caller: Authorized,
        video_id: VideoId,
        previews: Annotated[bool, Query(description="Send previews too. They are made only for videos whose client asks for them.")] = True,
    ) -> Response:
        """Stream a video job's status and previews as server-sent events until it ends."""
        events = self._service.watch(video_id, caller=caller, previews=previews)
        first = await anext(events)  # an unknown video is a 404, not a stream
        if request.method == "HEAD":
            await events.aclose()
        is_linked = caller.link is not None
        stream = () if request.method == "HEAD" else event_stream(first, events, is_linked=is_linked)
        return StreamingResponse(stream, media_type=EVENT_STREAM_TYPE, headers={"cache-control": "no-store", "x-accel-buffering": "no"})
