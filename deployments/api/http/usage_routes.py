"""The route that reports usage."""

import asyncio
from typing import Annotated

from fastapi import Query
from fastapi.responses import JSONResponse, Response

from deployments.api.http.documents import JSON, answers, ref
from deployments.api.http.routing import Authorized, Route
from deployments.service.auth import READ
from deployments.service.usage import UsageFields, UsageService, to_csv

CSV = "text/csv"


class UsageRoutes:
    """One method for each route."""

    def __init__(self, service: UsageService) -> None:
        self._service = service

    def routes(self) -> list[Route]:
        report = answers({JSON: ref("UsageReport"), CSV: {"type": "string"}})
        return [Route("GET", "/v1/usage", self.get_usage, READ, report)]

    async def get_usage(
        self,
        caller: Authorized,
        asked: Annotated[UsageFields, Query()],
    ) -> Response:
        """Add up the jobs that ended in a period: your own, or with scope `admin` all tenants'."""
        report = await self._service.report(asked, caller=caller)
        if asked.format == "json":
            return JSONResponse(report)
        headers = {"content-disposition": 'attachment; filename="usage.csv"'}
        return Response(await asyncio.to_thread(to_csv, report), media_type=CSV, headers=headers)
