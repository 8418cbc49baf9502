"""Let pages of other sites call the API from a browser, where the operator allows them (CORS)."""

from collections.abc import Sequence

from fastapi import FastAPI
from starlette.datastructures import Headers
from starlette.middleware.cors import CORSMiddleware
from starlette.responses import Response

from deployments.api.http import errors
from deployments.service.problems import Problem

PREFLIGHT_SECONDS = 600  # for which a browser may remember what it was answered


def allow_origins(app: FastAPI, origins: Sequence[str]) -> None:
    """Add the answers to a browser's questions. Add it last, so that errors have these headers too.

    Pages send an API key in `authorization`, so cookies are never needed. Browsers let any page read all headers by `*`, and send any that
    was asked for: clients such as OpenAI's have many of their own.
    """
    app.add_middleware(
        _AllowedOrigins,
        allow_origins=tuple(origins),
        allow_methods=("GET", "HEAD", "POST", "DELETE"),
        allow_headers=("*",),
        expose_headers=("*",),
        allow_private_network=True,  # for pages of the internet that call a server in the browser's own network
        max_age=PREFLIGHT_SECONDS,
    )


def refuse_origin(origin: str) -> str:
    """Return the message for a page that is not allowed."""
    return (
        f"this server does not answer pages of {origin[:100]!r}; its operator can allow them, by aiprod serve --allow-origin or "
        "allowed_origins in the api's args (serve_config.yaml)"
    )


class _AllowedOrigins(CORSMiddleware):
    def preflight_response(self, request_headers: Headers) -> Response:
        if not self.is_allowed_origin(request_headers["origin"]):
            return errors.respond(Problem(403, refuse_origin(request_headers["origin"]), code="forbidden"))
        return super().preflight_response(request_headers)
