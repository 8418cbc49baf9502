"""Convert an API error to a gRPC error.

A `Problem` is the error as the HTTP API sends it: a JSON "problem document" (RFC 9457). Over gRPC, the client gets a
status code, that JSON as the status message, and structured google.rpc details.
"""

import json
from dataclasses import replace

from google.protobuf.duration_pb2 import Duration
from google.protobuf.message import Message
from google.rpc.error_details_pb2 import BadRequest, ErrorInfo, RequestInfo, RetryInfo
from google.rpc.status_pb2 import Status
from grpc import StatusCode

from aiprod_client.video_pb2 import Refusal
from aiprod_components.errors import VideoFailedError
from deployments.service.problems import Problem

# In characters. Clients accept 8 KiB of trailers (the metadata at the end of a response).
# The trailers contain the message twice: as text, and in Base64 inside STATUS_TRAILER.
MAX_STATUS_MESSAGE_LENGTH = 2700
STATUS_TRAILER = "grpc-status-details-bin"  # the trailer that carries the google.rpc details
ERROR_DOMAIN = "aiprod"  # names this service in google.rpc.ErrorInfo
MAX_NAME_LENGTH = 80  # in an error, a field's name and a request's id are cut to this many characters

# The gRPC status code for each HTTP status.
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


class EndedJobError(Exception):
    """Reports that an RPC has waited for a job which then failed or was cancelled. The client gets `problem`.

    `status` is the status that the HTTP API gives for the same outcome. Metrics and traces record `status`, so that a job
    whose prompt was refused does not count as a server error.
    """

    def __init__(self, problem: Problem, *, status: int) -> None:
        super().__init__(problem.message)
        self.problem = problem
        self.status = status


def status_code_of(problem: Problem) -> StatusCode:
    if problem.code == VideoFailedError.code:
        return StatusCode.ABORTED
    return STATUS_CODES[problem.status]


def details_of(problem: Problem, *, request_id: str | None) -> str:
    """Return the gRPC status message: the problem document as ASCII JSON, shortened to MAX_STATUS_MESSAGE_LENGTH.

    The values that HTTP sends as headers, such as the request id, are added as fields.
    """
    headers = {
        "request_id": _shorten(request_id),
        "retry_after": problem.retry_after,
        "should_retry": problem.should_retry,
    }
    given = {name: value for name, value in headers.items() if value is not None}
    text = json.dumps({**problem.document(), **given})
    if len(text) + 2 * text.count("%") <= MAX_STATUS_MESSAGE_LENGTH:  # a % takes three characters on the wire
        return text
    half = problem.message[: len(problem.message) // 2]
    shorter = replace(problem, message=f"{half}…", param=_shorten(problem.param), hint=None, suggestion=None)
    return details_of(shorter, request_id=request_id)


def status_of(problem: Problem, *, request_id: str | None) -> Status:
    """Return a problem in gRPC's standard error model."""
    reason = problem.code.upper()
    hints = {"should_retry": json.dumps(problem.should_retry)}
    details: list[Message] = [ErrorInfo(reason=reason, domain=ERROR_DOMAIN, metadata=hints)]
    if request_id is not None:
        details.append(RequestInfo(request_id=_shorten(request_id)))
    if problem.retry_after is not None:
        details.append(RetryInfo(retry_delay=Duration(seconds=problem.retry_after)))
    if problem.param is not None:
        violation = BadRequest.FieldViolation(field=_shorten(problem.param), reason=reason)
        details.append(BadRequest(field_violations=[violation]))
    number, _ = status_code_of(problem).value
    status = Status(code=number, message=details_of(problem, request_id=request_id))
    for detail in details:
        status.details.add().Pack(detail)
    return status


def refusal_of(problem: Problem) -> Refusal:
    """Describe the problem of one request of CreateVideos."""
    return Refusal(
        status=problem.status,
        code=problem.code,
        message=problem.message[:MAX_STATUS_MESSAGE_LENGTH],
        param=_shorten(problem.param),
        retry_after=problem.retry_after,
    )


def _shorten(name: str | None) -> str | None:
    return name and name[:MAX_NAME_LENGTH]
