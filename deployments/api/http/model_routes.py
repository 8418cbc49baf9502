"""The routes that describe the served models."""

import asyncio
from typing import Annotated

from fastapi import Path
from fastapi.responses import JSONResponse, Response

from deployments.api.http.documents import JSON, answers, ref
from deployments.api.http.routing import Route
from deployments.service import catalogue
from deployments.service.auth import READ
from deployments.service.reading.request_reader import RequestReader

ModelName = Annotated[str, Path(description="Any of the model's names, also one with slashes.")]


class ModelRoutes:
    """One method for each route. Describing a model lists its LoRAs' files, so it takes a thread."""

    def __init__(self, reader: RequestReader) -> None:
        self._reader = reader
        self._describing = asyncio.Lock()  # reads must not fill the threads that all tenants share

    def routes(self) -> list[Route]:
        models = answers({JSON: ref("ModelList")})
        model = answers({JSON: ref("Model")}, 404)
        info = answers({JSON: ref("ModelInfo")})
        return [
            Route("GET", "/v1/models", self.list_models, READ, models),
            Route("GET", "/v1/models/{model:path}", self.get_model, READ, model),
            Route("GET", "/v1/model_info", self.get_model_info, READ, info),
        ]

    async def list_models(self) -> Response:
        """List the served models with their pipelines, fields, defaults and limits."""
        async with self._describing:
            return JSONResponse(await asyncio.to_thread(catalogue.list_models, self._reader))

    async def get_model(self, model: ModelName) -> Response:
        """Get one model, as the list describes it."""
        family = self._reader.find_family(model)
        async with self._describing:
            described = await asyncio.to_thread(catalogue.describe_family, family, self._reader)
        return JSONResponse(described)

    async def get_model_info(self) -> Response:
        """Get the name of the server's only model. SGLang's benchmark asks for it."""
        return JSONResponse(catalogue.name_only_model(self._reader))
