"""Turn errors into HTTP answers. The tables here are the only place that maps the error tree to HTTP.

The body is an RFC 9457 document with OpenAI's error object under `error`. Serve's proxy adds `x-request-id` to every answer.
"""

from collections.abc import Callable, Mapping
from http import HTTPStatus
from typing import Any, TypeVar

from fastapi import FastAPI, Request
from fastapi.exceptions import RequestValidationError
from fastapi.responses import JSONResponse
from ray.serve.exceptions import BackPressureError
from starlette.exceptions import HTTPException
from starlette.middleware.errors import ServerErrorMiddleware
from starlette.routing import Match

from aiprod_components import errors
from deployments.telemetry.logs import logger

log = logger(__name__)

RETRY_AFTER_SECONDS = 5
UNEXPECTED = "the server failed on this request; its log has the details under this request's id"

T = TypeVar("T")

# Rows of this table and of HEADERS are found by `nearest`.
STATUS: dict[type[errors.AiprodError], int] = {
    errors.AiprodError: 500,
    errors.InvalidRequestError: 400,
    errors.UnknownModelError: 404,
    errors.NotFoundError: 404,
    errors.ConflictError: 409,
    errors.IdempotencyError: 422,
    errors.UnauthenticatedError: 401,
    errors.ForbiddenError: 403,
    errors.BusyError: 429,
    errors.UnsatisfiableRangeError: 416,
    errors.CancelledError: 499,
    errors.UnavailableError: 503,
}
CODES = {404: "not_found", 405: "method_not_allowed", 413: "body_too_large", 415: "unsupported_media_type"}
TYPES = {401: "authentication_error", 403: "permission_error", 404: "not_found_error", 429: "rate_limit_error"}

# OpenAI's client retries 408, 409, 429 and 5xx by itself. A 409 would only repeat.
NO_RETRY = {"x-should-retry": "false"}
STATUS_HEADERS = {
    401: {"www-authenticate": "Bearer"},
    409: NO_RETRY,
    429: {"retry-after": str(RETRY_AFTER_SECONDS)},
    503: {"retry-after": str(RETRY_AFTER_SECONDS)},
}
# Headers with values of the error itself.
HEADERS: dict[type[errors.AiprodError], Callable[[Any], dict[str, str]]] = {
    errors.AiprodError: lambda error: {},
    errors.BusyError: lambda error: {"retry-after": str(error.retry_after)},
    errors.QuotaError: lambda error: {"retry-after": str(error.retry_after), **NO_RETRY},  # for hours
    errors.UnsatisfiableRangeError: lambda error: {"content-range": f"bytes */{error.size}"},
}


def problem(status: int, message: str, *, code: str, param: str | None = None, headers: dict[str, str] | None = None) -> JSONResponse:
    """Make an error answer."""
    kind = TYPES.get(status, "invalid_request_error" if status < 500 else "server_error")
    body = {
        "type": f"urn:aiprod:error:{code}",
        "title": _title(status),
        "status": status,
        "detail": message,
        "error": {"message": message, "type": kind, "param": param, "code": code},
    }
    usual = {} if headers and NO_RETRY.items() <= headers.items() else STATUS_HEADERS.get(status, {})
    return JSONResponse(body, status, headers={**usual, **(headers or {})}, media_type="application/problem+json")


def status_of(error: errors.AiprodError) -> int:
    return nearest(STATUS, error)


def nearest(table: Mapping[type[errors.AiprodError], T], error: errors.AiprodError) -> T:
    """Return the row of an error's class, or of its nearest ancestor that has one."""
    return next(table[kind] for kind in type(error).__mro__ if kind in table)


def install(api: FastAPI) -> None:
    """Answer every error of a route with a problem document."""
    api.add_exception_handler(errors.AiprodError, _aiprod_error)
    api.add_exception_handler(BackPressureError, _full)
    api.add_exception_handler(HTTPException, _http_error)
    api.add_exception_handler(RequestValidationError, _invalid_parameter)
    # As middleware, not as a handler: those run outside all middleware, and a page of another site could not read their answer.
    api.add_middleware(ServerErrorMiddleware, handler=_unexpected)


def _aiprod_error(request: Request, error: Exception) -> JSONResponse:
    assert isinstance(error, errors.AiprodError)
    status = status_of(error)
    if status == 500:
        return _unexpected(request, error)
    return problem(status, error.message, code=error.code, param=error.field, headers=nearest(HEADERS, error)(error))


def _invalid_parameter(request: Request, error: Exception) -> JSONResponse:
    """An invalid path, query or header parameter: bodies are read by `request_reader`."""
    assert isinstance(error, RequestValidationError)
    first = error.errors()[0]
    name = str(first["loc"][-1])
    return problem(400, f"{name}: {first['msg']}, got {str(first.get('input'))[:60]!r}", code="invalid_request", param=name)


def _full(request: Request, error: Exception) -> JSONResponse:
    return problem(429, f"the server has too many requests; try again in {RETRY_AFTER_SECONDS} s", code="queue_full")


def _http_error(request: Request, error: Exception) -> JSONResponse:
    assert isinstance(error, HTTPException)
    status, path = error.status_code, request.url.path
    headers = {name.lower(): value for name, value in (error.headers or {}).items()}
    if status == 405:
        headers["allow"] = ", ".join(sorted(_methods_of(request)))  # the framework names those of the first route at this path only
    messages = {
        404: f"there is no {path}; GET /openapi.json lists the routes",
        405: f"{path} does not take {request.method}; GET /openapi.json lists the routes",
    }
    own = error.detail != _title(status)  # the framework's own errors have only the status phrase
    message = error.detail if own else messages.get(status, error.detail)
    return problem(status, str(message), code=CODES.get(status, "http_error"), headers=headers)


def _methods_of(request: Request) -> set[str]:
    matching = (route for route in request.app.routes if route.matches(request.scope)[0] is not Match.NONE)
    return {method for route in matching for method in getattr(route, "methods", None) or ()}


def _unexpected(request: Request, error: Exception) -> JSONResponse:
    """An unexpected error: the log gets the details, the client does not."""
    log.error("%s %s failed", request.method, request.url.path, exc_info=error)
    return problem(500, UNEXPECTED, code="internal")


def _title(status: int) -> str:
    return HTTPStatus(status).phrase if status in HTTPStatus._value2member_map_ else "Client Closed Request"
