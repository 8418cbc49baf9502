"""Assemble the HTTP application from its routers and pages."""

from contextlib import suppress
from functools import cache
from typing import Any

from fastapi import FastAPI
from ray.exceptions import TaskCancelledError
from starlette.requests import ClientDisconnect
from starlette.types import ASGIApp, Message, Receive, Scope, Send

from deployments.api import explorer, playground
from deployments.api.http import errors
from deployments.api.http.access import Access
from deployments.api.http.batch_routes import BatchRoutes
from deployments.api.http.content_routes import ContentRoutes
from deployments.api.http.documents import describe_api
from deployments.api.http.image_routes import ImageRoutes
from deployments.api.http.model_routes import ModelRoutes
from deployments.api.http.openrouter_routes import OpenRouterRoutes
from deployments.api.http.operator_routes import OperatorRoutes
from deployments.api.http.other_sites import CrossOriginAccess
from deployments.api.http.routing import add_route
from deployments.api.http.server_routes import ClusterStatus, ServerRoutes
from deployments.api.http.usage_routes import UsageRoutes
from deployments.api.http.video_routes import VideoRoutes
from deployments.api.leaving import CloseWhenEnding, is_in_pod
from deployments.api.proxies import PathPrefix, SlashRedirects
from deployments.api.request_metrics import CountedRequests
from deployments.api.tracing import TracedRequests
from deployments.service.parsing.request_reader import RequestReader
from deployments.service.videos import VideoService
from deployments.version import RELEASE


class QuietDisconnects:
    """An ASGI middleware that keeps a client's disconnect from being logged and traced as an error."""

    def __init__(self, app: ASGIApp) -> None:
        self._app = app

    async def __call__(self, scope: Scope, receive: Receive, send: Send) -> None:
        async def receive_until_gone() -> Message:
            try:
                return await receive()
            # `receive` reads from Serve's proxy. When Serve cancels a request, that read is cancelled too.
            except TaskCancelledError:
                return {"type": "http.disconnect"}

        with suppress(ClientDisconnect):
            await self._app(scope, receive_until_gone, send)


def make_app(service: VideoService, reader: RequestReader, cluster: ClusterStatus) -> FastAPI:
    """Make the FastAPI application that exposes `service` over HTTP."""
    # Turn off FastAPI's documentation pages. They load scripts from another site, and those scripts could read the API
    # key that the playground stores in the browser. Our module `explorer` serves /docs instead.
    no_docs_pages: dict[str, Any] = {"docs_url": None, "redoc_url": None}
    # Turn off FastAPI's tracing: its root spans would split the trace that begins at Serve's proxy.
    app = FastAPI(title="AIPROD", version=RELEASE, description="Video generation.", telemetry={"tracing": False}, **no_docs_pages)
    app.add_middleware(QuietDisconnects)
    app.add_middleware(TracedRequests)
    errors.install(app)
    app.add_middleware(CountedRequests)
    access = Access(service, cluster.allowed_origins)  # authorizes each request
    server = ServerRoutes(service, cluster)
    routers = (
        VideoRoutes(service, cancelled_as=cluster.cancelled_as),  # `cancelled_as` is the status shown for a cancelled job
        ContentRoutes(service),
        OpenRouterRoutes(service),
        ImageRoutes(service),
        BatchRoutes(service.batches),
        ModelRoutes(service, reader),
        UsageRoutes(service.usage, service.names),
        OperatorRoutes(service.operator),
        server,
    )
    for router in routers:
        for route in router.routes():
            add_route(app, route, access)
    app.add_api_route("/health", server.get_health, methods=["GET", "HEAD"], include_in_schema=False)
    app.openapi = cache(lambda: describe_api(app, reader))
    for page in (playground, explorer):
        page.mount(app, video_origins=service.content_origins)
    app.router.redirect_slashes = False
    # Each middleware wraps those added before it. So CrossOriginAccess adds its CORS headers to errors and redirects too.
    app.add_middleware(SlashRedirects)
    app.add_middleware(CrossOriginAccess, origins=cluster.allowed_origins)
    app.add_middleware(PathPrefix, public_url=cluster.public_url)
    if is_in_pod():
        app.add_middleware(CloseWhenEnding)
    return app
