"""Define the HTTP routes that generate images, compatible with OpenAI's images API."""

from functools import partial
from typing import Annotated

from fastapi import Path, Request
from fastapi.responses import JSONResponse, Response

from deployments.api.http import errors
from deployments.api.http.bodies import read_body
from deployments.api.http.documents import CREATE_ERRORS, FILE_CONTENT, JSON, openapi_body, openapi_responses, schema_ref
from deployments.api.http.downloads import file_response
from deployments.api.http.routing import Authorized, IdempotencyKey, Route
from deployments.api.proxies import base_url
from deployments.jobs.records import COMPLETED
from deployments.service.auth import READ, WRITE
from deployments.service.images import images_object, make_images
from deployments.service.link_urls import file_url
from deployments.service.parsing.image_requests import read_images
from deployments.service.videos import VideoService

ImageId = Annotated[str, Path(description="The image's id.")]


class ImageRoutes:
    """Handles the routes for images, one method each."""

    def __init__(self, service: VideoService) -> None:
        self._service = service

    def routes(self) -> list[Route]:
        """Return the routes, each with the scope (READ or WRITE) that an API key needs, and its OpenAPI description."""
        # Each route's responses: the content on success, followed by the HTTP statuses of the route's errors.
        generate_responses = openapi_responses({JSON: schema_ref("Images")}, *CREATE_ERRORS)
        download_responses = openapi_responses(FILE_CONTENT, 404, 409)
        return [
            Route("POST", "/v1/images/generations", self.generate_images, WRITE, generate_responses, openapi_body("ImageFields")),
            Route("GET", "/v1/images/{image_id}/content", self.download_image, READ, download_responses),
        ]

    async def generate_images(self, request: Request, caller: Authorized, idempotency_key: IdempotencyKey = None) -> Response:
        """Make images and wait for them, as OpenAI's images API does. Each image is a job of one frame.

        Disconnecting cancels the jobs. With an idempotency key, the jobs continue instead, and a retry gets their images.
        """
        options, bodies = read_images(await read_body(request))  # `bodies` has one job request for each image
        jobs = await make_images(self._service, bodies, caller=caller, idempotency_key=idempotency_key)
        failed = next((job for job in jobs if job.status != COMPLETED), None)
        if failed:
            return errors.respond_to_job(failed)
        url_of = partial(file_url, base_url(request), self._service.links, caller=caller)
        return JSONResponse(await images_object(self._service, jobs, options, url_of=url_of))

    async def download_image(self, request: Request, caller: Authorized, image_id: ImageId) -> Response:
        """Download an image, at the path that SGLang's clients use. `GET /v1/videos/{video_id}/content` returns the same file."""
        content = await self._service.content(image_id, caller=caller)
        # None stands for no Range header: an image is always sent whole.
        return file_response(content, None, tag=f'"{content.etag}"', is_head=request.method == "HEAD")
