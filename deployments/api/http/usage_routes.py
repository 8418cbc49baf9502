"""Define the HTTP routes for usage reports.

`/v1/usage` adds up the jobs of a period. `/v1/names` checks that a tenant, key, user, model or error code exists,
before a client filters by it.
"""

import asyncio
import json
from typing import Annotated

from fastapi import Query
from fastapi.responses import JSONResponse, Response

from deployments.api.http.documents import JSON, openapi_responses, schema_ref
from deployments.api.http.routing import Authorized, Route
from deployments.service.auth import READ
from deployments.service.names import NameFields, NameService
from deployments.service.reports.usage import UsageFields, UsageService, to_csv

CSV = "text/csv"


class UsageRoutes:
    """Handles the routes for usage, one method each."""

    def __init__(self, service: UsageService, names: NameService) -> None:
        self._service = service
        self._names = names

    def routes(self) -> list[Route]:
        report = openapi_responses({JSON: schema_ref("UsageReport"), CSV: {"type": "string"}})
        return [
            Route("GET", "/v1/usage", self.get_usage, READ, report),
            Route("GET", "/v1/names", self.resolve_names, READ, openapi_responses({JSON: schema_ref("Names")}, 404)),
        ]

    async def resolve_names(
        self,
        caller: Authorized,
        query: Annotated[NameFields, Query()],
    ) -> Response:
        """Check that names exist before you filter by them. A filter with an unknown name would just select nothing.

        Responds with 404 if a name does not occur in your own records. With scope `admin`, all tenants' records are searched.
        """
        return JSONResponse(await self._names.resolve(query, caller=caller))

    async def get_usage(
        self,
        caller: Authorized,
        query: Annotated[UsageFields, Query()],
    ) -> Response:
        """Add up the jobs that ended in a period: your own, or with scope `admin` all tenants'.

        With CSV, any `warnings` are a JSON list in the header `x-aiprod-warnings`.
        """
        report = await self._service.report(query, caller=caller)
        if query.format == "json":
            return JSONResponse(report)
        headers = {"content-disposition": 'attachment; filename="usage.csv"'}
        if report["warnings"]:
            headers["x-aiprod-warnings"] = json.dumps(report["warnings"])
        return Response(await asyncio.to_thread(to_csv, report), media_type=CSV, headers=headers)
