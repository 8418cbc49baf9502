"""Define the HTTP routes that describe the served models."""

from typing import Annotated

from fastapi import Path
from fastapi.responses import JSONResponse, Response

from deployments.api.http.documents import JSON, openapi_responses, schema_ref
from deployments.api.http.routing import Route
from deployments.service import catalogue
from deployments.service.auth import READ
from deployments.service.parsing.request_reader import RequestReader
from deployments.service.videos import VideoService

ModelName = Annotated[str, Path(description="Any of the model's names. The name may contain slashes.")]


class ModelRoutes:
    """Handles the routes for models, one method each."""

    def __init__(self, service: VideoService, reader: RequestReader) -> None:
        self._service = service
        self._reader = reader

    def routes(self) -> list[Route]:
        # Describe each route's responses for the OpenAPI document.
        models = openapi_responses({JSON: schema_ref("ModelList")})
        model = openapi_responses({JSON: schema_ref("Model")}, 404)
        info = openapi_responses({JSON: schema_ref("ModelInfo")})
        # READ is the scope that an API key needs.
        return [
            Route("GET", "/v1/models", self.list_models, READ, models),
            Route("GET", "/v1/models/{model:path}", self.get_model, READ, model),
            Route("GET", "/v1/model_info", self.get_model_info, READ, info),
        ]

    async def list_models(self) -> Response:
        """List the served models with their pipelines, fields, defaults and limits."""
        return JSONResponse(await self._service.models())

    async def get_model(self, model: ModelName) -> Response:
        """Get one model, as the list describes it."""
        return JSONResponse(await self._service.model(model))

    async def get_model_info(self) -> Response:
        """Get the name of the server's only model. SGLang's benchmark asks for it."""
        return JSONResponse(catalogue.describe_sole_model(self._reader))
