"""The routes that describe the served models."""

from fastapi.responses import JSONResponse, Response

from deployments.api.http.documents import JSON, answers
from deployments.api.http.routing import Route
from deployments.service.auth import READ
from deployments.service.videos import VideoService


class ModelRoutes:
    """One method for each route."""

    def __init__(self, service: VideoService) -> None:
        self._service = service

    def routes(self) -> list[Route]:
        return [Route("GET", "/v1/models", self.list_models, READ, answers({JSON: {"type": "object"}}))]

    async def list_models(self) -> Response:
        """List the served models with their pipelines, fields, defaults and limits."""
        return JSONResponse(await self._service.models())
