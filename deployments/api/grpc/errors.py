"""a problem -> gRPC's status, and the problem document as its details"""

import json
from dataclasses import replace

from grpc import StatusCode

from aiprod_components.errors import VideoFailedError
from deployments.api.failed_requests import report_error
from deployments.api.proto.aiprod.v1.video_pb2 import Refusal
from deployments.service.problems import Problem

MOST_DETAILS = 4096  # characters; Serve cuts longer details, which would not be JSON any more
LONGEST_NAME = 80  # of a field, and of a request's id

STATUS_CODES = {
    400: StatusCode.INVALID_ARGUMENT,
    401: StatusCode.UNAUTHENTICATED,
    403: StatusCode.PERMISSION_DENIED,
    404: StatusCode.NOT_FOUND,
    409: StatusCode.FAILED_PRECONDITION,
    416: StatusCode.OUT_OF_RANGE,
    422: StatusCode.FAILED_PRECONDITION,
    429: StatusCode.RESOURCE_EXHAUSTED,
    499: StatusCode.CANCELLED,
    500: StatusCode.INTERNAL,
    503: StatusCode.UNAVAILABLE,
    507: StatusCode.RESOURCE_EXHAUSTED,
}


def status_code_of(problem: Problem) -> StatusCode:
    if problem.code == VideoFailedError.code:
        return StatusCode.ABORTED
    return STATUS_CODES[problem.status]


def details_of(problem: Problem, *, request_id: str | None) -> str:
    """Return the problem document with HTTP's headers in it, in ASCII, shortened until it fits."""
    headers = {
        "request_id": _shorten(request_id),
        "retry_after": problem.retry_after,
        "should_retry": problem.should_retry,
    }
    given = {name: value for name, value in headers.items() if value is not None}
    text = json.dumps({**problem.document(), **given})
    if len(text) + 2 * text.count("%") <= MOST_DETAILS:  # a % takes three characters on the wire
        return text
    half = problem.message[: len(problem.message) // 2]
    shorter = replace(problem, message=f"{half}…", param=_shorten(problem.param))
    return details_of(shorter, request_id=request_id)


def refusal_of(error: Exception) -> Refusal:
    """Describe the error of one request of CreateVideos."""
    problem = report_error(error, request="CreateVideos")
    return Refusal(
        status=problem.status,
        code=problem.code,
        message=problem.message[:MOST_DETAILS],
        param=_shorten(problem.param),
        retry_after=problem.retry_after,
    )


def _shorten(name: str | None) -> str | None:
    return name and name[:LONGEST_NAME]
