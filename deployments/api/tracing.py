"""Record a tracing span for the API requests that start or change a job, such as creating or cancelling a video.

The span joins the client's trace if the request names one. Otherwise the span starts a new trace.
"""

from typing import Any

from starlette.datastructures import Headers
from starlette.types import ASGIApp, Message, Receive, Scope, Send

from deployments.api.proxies import path_without_prefix
from deployments.telemetry.span_names import HTTP_METHOD, HTTP_ROUTE, HTTP_STATUS
from deployments.telemetry.traces import request_span

TRACEPARENT = "traceparent"  # the W3C header that names the client's trace
# HTTP requests are traced if they POST to a path under TRACED_PATHS, except for WAIT_PATH.
# Other requests are mostly polls, which clients repeat while a video is made. Their spans would only add noise.
TRACED_METHOD = "POST"
TRACED_PATHS = ("/v1/videos", "/v1/images")
WAIT_PATH = "/v1/videos/wait"
# The gRPC calls that are traced.
TRACED_RPCS = ("CreateVideo", "RemixVideo", "FinishVideo", "EditVideo", "ExtendVideo", "GenerateVideo", "GenerateImages", "CancelVideo")


def _is_traced(scope: Scope) -> bool:
    if scope["type"] != "http" or scope["method"] != TRACED_METHOD:
        return False
    path = path_without_prefix(scope)
    return path.startswith(TRACED_PATHS) and path != WAIT_PATH


class TracedRequests:
    """Opens a span for each traced HTTP request (ASGI middleware)."""

    def __init__(self, app: ASGIApp) -> None:
        self._app = app

    async def __call__(self, scope: Scope, receive: Receive, send: Send) -> None:
        if not _is_traced(scope):
            await self._app(scope, receive, send)
            return
        attributes: dict[str, Any] = {HTTP_METHOD: TRACED_METHOD}
        traceparent = Headers(scope=scope).get(TRACEPARENT)
        # The span is named after the HTTP method at first. The route is added below, once it is known.
        with request_span(traceparent, TRACED_METHOD, attributes) as request:

            async def watch(message: Message) -> None:
                """Send a message of the response, and record the response's status in the span."""
                if message["type"] == "http.response.start":
                    status = message["status"]
                    request.attributes[HTTP_STATUS] = status
                    request.error = str(status) if status >= 500 else None
                await send(message)

            try:
                await self._app(scope, receive, watch)
            except Exception as error:
                request.error = type(error).__name__
                raise
            finally:
                # The router has set the route by now.
                if route := getattr(scope.get("route"), "path", None):
                    request.name = f"{TRACED_METHOD} {route}"
                    request.attributes[HTTP_ROUTE] = route
