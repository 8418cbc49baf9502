"""The routes that make pictures, as OpenAI's images API has them."""

from functools import partial

from fastapi import Request
from fastapi.responses import JSONResponse, Response

from deployments.api.http import errors
from deployments.api.http.bodies import read_body
from deployments.api.http.documents import JSON, REFUSED, answers, ref, takes
from deployments.api.http.images import images_object, make_images
from deployments.api.http.link_urls import file_url
from deployments.api.http.routing import Authorized, IdempotencyKey, Route
from deployments.jobs.records import COMPLETED
from deployments.service.auth import WRITE
from deployments.service.reading.image_requests import read_images
from deployments.service.videos import VideoService


class ImageRoutes:
    """One method for each route."""

    def __init__(self, service: VideoService) -> None:
        self._service = service

    def routes(self) -> list[Route]:
        made = answers({JSON: ref("Images")}, *REFUSED)
        return [
            Route("POST", "/v1/images/generations", self.generate_images, WRITE, made, takes("ImageFields")),
        ]

    async def generate_images(self, request: Request, caller: Authorized, idempotency_key: IdempotencyKey = None) -> Response:
        """Make pictures and wait for them, as OpenAI's images API does. Each is a job of one frame.

        Disconnecting cancels the jobs, unless the request has an idempotency key: then they go on, and a retry gets their pictures.
        """
        asked, bodies = read_images(await read_body(request))
        jobs = await make_images(self._service, bodies, caller=caller, idempotency_key=idempotency_key)
        if failed := next((job for job in jobs if job.status != COMPLETED), None):
            return errors.respond_to_job(failed)
        url_of = partial(file_url, request, self._service.links, caller=caller)
        return JSONResponse(await images_object(self._service, jobs, asked, url_of=url_of))
