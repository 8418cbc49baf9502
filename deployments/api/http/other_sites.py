"""Let pages of other sites call the API from a browser, where the operator allows them (CORS)."""

from collections.abc import Sequence
from functools import partial

from starlette.datastructures import Headers
from starlette.middleware.cors import CORSMiddleware
from starlette.requests import HTTPConnection
from starlette.responses import Response
from starlette.types import ASGIApp, Receive, Scope, Send

from deployments.api.http import errors
from deployments.api.http.link_urls import read_link
from deployments.service.problems import Problem

PREFLIGHT_SECONDS = 600  # how long a browser may cache the response to a preflight


class CrossOriginAccess:
    """ASGI middleware that lets pages from `origins` call the API.

    Any page may open a signed link, which is a URL with a token that replaces the API key.
    Cookies are not allowed: pages send an API key in `authorization` instead. Pages may send and read any header,
    because clients such as OpenAI's use many custom headers.
    """

    def __init__(self, app: ASGIApp, origins: Sequence[str]) -> None:
        with_cors = partial(
            _AllowedOrigins,
            app,
            allow_headers=("*",),
            expose_headers=("*",),
            allow_private_network=True,  # lets a public page call a server in the browser's private network
            max_age=PREFLIGHT_SECONDS,
        )
        # Two wrappers around `app`: one for ordinary API calls, and one for requests that use a signed link.
        self._calls = with_cors(allow_origins=origins, allow_methods=("GET", "HEAD", "POST", "DELETE"))
        self._links = with_cors(allow_origins=("*",), allow_methods=("GET", "HEAD"))

    async def __call__(self, scope: Scope, receive: Receive, send: Send) -> None:
        has_link = scope["type"] == "http" and read_link(HTTPConnection(scope)) is not None
        middleware = self._links if has_link else self._calls
        await middleware(scope, receive, send)


def origin_refusal_message(origin: str) -> str:
    """Return the message for a page that is not allowed."""
    return (
        f"this server does not answer pages of {origin[:100]!r}; its operator can allow them, by aiprod serve --allow-origin or "
        "allowed_origins in the api's args (serve_config.yaml)"
    )


class _AllowedOrigins(CORSMiddleware):
    def preflight_response(self, request_headers: Headers) -> Response:
        if not self.is_allowed_origin(request_headers["origin"]):
            return errors.respond(Problem(403, origin_refusal_message(request_headers["origin"]), code="forbidden"))
        return super().preflight_response(request_headers)
