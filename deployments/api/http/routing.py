"""Declare HTTP routes, and add them to the FastAPI application.

A route states the scope (the permission) that an API key needs, and the responses and body for the OpenAPI document.
Before a route's handler runs, the caller is authorized and the query string is checked.
"""

from collections.abc import Awaitable, Callable, Collection, Mapping
from dataclasses import dataclass, field
from functools import cache
from typing import Annotated, Any

from fastapi import Depends, FastAPI, Header, Path, Request
from fastapi.openapi.utils import get_openapi
from fastapi.responses import Response

from deployments.api.http.access import Access
from deployments.api.http.documents import tag_of
from deployments.api.http.queries import check_query, collect_field_names
from deployments.service.auth import OPERATOR, READ, Caller
from deployments.service.documents.operator import BulkFields
from deployments.service.idempotency import MAX_IDEMPOTENCY_KEY_LENGTH

# Reads under these paths count as polls. Polls have their own rate limit, the setting `read_rate`.
POLLED_PATHS = ("/v1/videos", "/v1/images", "/v1/batches", "/v1/files", "/v1/openrouter")


@dataclass(frozen=True)
class Route:
    """Declares an HTTP route."""

    method: str
    path: str
    handler: Callable[..., Awaitable[Response]]  # its signature and docstring go into the OpenAPI document
    scope: str | None  # the scope that an API key needs; None opens the route to everyone
    responses: dict[int | str, dict[str, Any]]  # OpenAPI responses by status, from `documents.openapi_responses`
    # More fields of the OpenAPI operation: usually the request body, from `documents.openapi_body`.
    extra: Mapping[str, Any] = field(default_factory=dict[str, Any])

    @property
    def is_poll(self) -> bool:
        """Return whether the route only reads the caller's own jobs or files, and so counts towards `read_rate`."""
        return self.scope == READ and self.path.startswith(POLLED_PATHS)

    @property
    def body_filters(self) -> Collection[str]:
        """Return the names of the body's fields if the route is an operator's action, such as cancelling the jobs that match filters.

        These names are refused in the query string. If they were ignored there, the action would hit more jobs than intended.
        """
        is_operator_action = self.scope == OPERATOR and self.method != "GET"
        return BulkFields.model_fields if is_operator_action else ()


async def _authorized(request: Request) -> Caller:
    return request.state.caller


# Types for the handlers' parameters. `Authorized` is the caller, whom `add_route` authorizes before the handler runs.
Authorized = Annotated[Caller, Depends(_authorized)]
VideoId = Annotated[str, Path(description="The video's id.")]
IdempotencyKey = Annotated[
    str | None,
    Header(
        min_length=1, max_length=MAX_IDEMPOTENCY_KEY_LENGTH, description="Makes a retry safe: the same key and body return the same video."
    ),
]


def add_route(app: FastAPI, route: Route, access: Access) -> None:
    """Add a route to the application, and a HEAD route for each GET. OpenAPI shows the required scope as `x-scope`."""

    @cache
    def query_schemas() -> dict[str, Any]:
        (path,) = get_openapi(title=app.title, version=app.version, routes=[added])["paths"].values()
        parameters = path[route.method.lower()].get("parameters", ())
        return {each["name"]: each["schema"] for each in parameters if each["in"] == "query"}

    @cache
    def field_names() -> frozenset[str]:
        return collect_field_names(app.openapi())

    async def admit(request: Request) -> None:
        if route.scope is None:
            return
        caller = await access.authorize(request, route.scope, is_poll=route.is_poll)
        request.state.caller = caller
        if request.query_params and caller.link is None:  # email services add parameters to signed links, so allow any there
            check_query(request.query_params, known=query_schemas(), body_filters=route.body_filters, api_field_names=field_names)

    extra = dict(route.extra)
    if route.scope is not None:
        extra["x-scope"] = route.scope
        if access.needs_keys:
            extra.setdefault("security", [{"key": []}])
    shared: dict[str, Any] = {"response_class": Response, "dependencies": [Depends(admit)]}
    app.add_api_route(
        route.path,
        route.handler,
        methods=[route.method],
        status_code=next((status for status in (200, 202, 307) if status in route.responses), 404),
        responses=route.responses,
        operation_id=route.handler.__name__,
        tags=[tag_of(route.path)],
        openapi_extra=extra,
        **shared,
    )
    added = app.routes[-1]
    if route.method == "GET":
        # The server sends no body to HEAD, so the two differ only where a body costs something.
        app.add_api_route(route.path, route.handler, methods=["HEAD"], include_in_schema=False, **shared)
