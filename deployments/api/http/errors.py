"""Turn errors into HTTP responses.

`service/problems.py` maps each error to a `Problem`, which has the HTTP status. A response's body is an RFC 9457
problem document. For OpenAI's clients, the body also has OpenAI's error object, under the key `error`.
The header `x-request-id` is not set here, because Serve's proxy adds it to every response.
"""

from collections.abc import Mapping
from http import HTTPStatus
from http.client import responses

from fastapi import FastAPI, Request
from fastapi.exceptions import RequestValidationError
from fastapi.responses import JSONResponse
from ray.serve.exceptions import BackPressureError
from starlette.exceptions import HTTPException
from starlette.middleware.errors import ServerErrorMiddleware
from starlette.routing import Match

from aiprod_components import errors
from deployments.api.failed_requests import report_error
from deployments.api.proxies import path_without_prefix
from deployments.jobs.records import Job
from deployments.service.problems import Problem, problem_of_job

# The error code for each status that FastAPI or a route raises as a plain HTTPException.
CODES = {
    404: "not_found",
    405: "method_not_allowed",
    408: "request_timeout",
    413: "body_too_large",
    415: "unsupported_media_type",
}
# Advice that several entries of UNSUPPORTED_ROUTES share.
LORA_ADVICE = "each request names its own LoRAs in `loras`, and GET /v1/models lists them"
IMAGE_EDIT_ADVICE = "no served model changes a given image; POST /v1/images/generations makes new ones"
# Routes of OpenAI, SGLang and vLLM-Omni that this server lacks, each with advice on what to do instead.
UNSUPPORTED_ROUTES = {
    "/v1/images/edits": IMAGE_EDIT_ADVICE,
    "/v1/images/variations": IMAGE_EDIT_ADVICE,
    "/v1/chat/completions": "ask POST /v1/images/generations or POST /v1/videos",
    "/models": "ask GET /v1/models",
    "/model_info": "ask GET /v1/model_info",
    "/server_info": "ask GET /v1/models or GET /v1/graph",
    "/stats": "ask GET /v1/graph",
    "/liveness": "ask GET /healthz",
    "/health_generate": "ask GET /readyz",
    "/v1/set_lora": LORA_ADVICE,
    "/v1/list_loras": LORA_ADVICE,
    "/v1/merge_lora_weights": LORA_ADVICE,
    "/v1/unmerge_lora_weights": LORA_ADVICE,
}


def respond(problem: Problem, *, headers: Mapping[str, str] | None = None) -> JSONResponse:
    """Make an error response, whose headers say whether and when to try again."""
    headers = dict(headers or {})
    if problem.status == HTTPStatus.UNAUTHORIZED:
        headers["www-authenticate"] = "Bearer"
    if problem.retry_after is not None:
        headers["retry-after"] = str(problem.retry_after)
    # Without this header, OpenAI's client retries after the statuses 408, 409, 429 and 5xx.
    if not problem.should_retry:
        headers["x-should-retry"] = "false"
    return JSONResponse(problem.document(), problem.status, headers, media_type="application/problem+json")


def respond_to_job(job: Job) -> JSONResponse:
    """Make the response for a client that has waited for a job which failed or was cancelled."""
    return respond(problem_of_job(job), headers={"x-aiprod-video-id": job.id})


def install(api: FastAPI) -> None:
    """Answer every error of a route with a problem document."""
    api.add_exception_handler(errors.AiprodError, _error)
    api.add_exception_handler(BackPressureError, _error)
    api.add_exception_handler(HTTPException, _http_error)
    api.add_exception_handler(RequestValidationError, _invalid_parameter)
    # As middleware, not as a handler: those run outside all middleware, and a page of another site could not read their response.
    api.add_middleware(ServerErrorMiddleware, handler=_error)


def _error(request: Request, error: Exception) -> JSONResponse:
    answer = respond(report_error(error, request=f"{request.method} {request.url.path}"))
    if isinstance(error, errors.UnsatisfiableRangeError):
        answer.headers["content-range"] = f"bytes */{error.size}"
    return answer


def _invalid_parameter(request: Request, error: Exception) -> JSONResponse:
    """Handle an invalid path, query or header parameter. Bodies are validated by `request_reader`."""
    assert isinstance(error, RequestValidationError)
    first = error.errors()[0]
    name = str(first["loc"][-1])
    return respond(Problem(400, f"{name}: {first['msg']}, got {str(first.get('input'))[:60]!r}", code="invalid_request", param=name))


def _http_error(request: Request, error: Exception) -> JSONResponse:
    assert isinstance(error, HTTPException)
    status = error.status_code
    path = request.url.path
    if status == 404 and (way_out := UNSUPPORTED_ROUTES.get(path_without_prefix(request.scope))):
        message = f"{path} is not supported: {way_out}"
        return respond(Problem(404, message, code="not_supported"))
    headers = {name.lower(): value for name, value in (error.headers or {}).items()}
    if status == 405:
        headers["allow"] = ", ".join(sorted(_methods_of(request)))  # the framework names those of the first route at this path only
    messages = {
        404: f"there is no {path}; GET /openapi.json lists the routes",
        405: f"{path} does not take {request.method}; GET /openapi.json lists the routes",
    }
    own = error.detail != responses.get(status)  # the framework's own errors have only the status phrase
    message = error.detail if own else messages.get(status, error.detail)
    code = CODES.get(status, "http_error")
    problem = Problem(status, str(message), code, should_retry=status == HTTPStatus.REQUEST_TIMEOUT)
    return respond(problem, headers=headers)


def _methods_of(request: Request) -> set[str]:
    matching = (route for route in request.app.routes if route.matches(request.scope)[0] is not Match.NONE)
    return {method for route in matching for method in getattr(route, "methods", None) or ()}
