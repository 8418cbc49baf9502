"""Convert an error to the problem that its client gets: a status, a code, a message, and whether to retry.

HTTP responses, gRPC's error details and the result lines of batches all carry the same problem.
"""

import math
from collections.abc import Mapping
from dataclasses import dataclass
from http.client import responses
from typing import NotRequired, TypedDict

from aiprod_components import errors
from deployments.failures import Failure, failure_of, requested_pause
from deployments.jobs.records import Job

# The message that a client gets for an unexpected error, in place of the error's own message.
UNEXPECTED = "the server failed on this request; its log has the details under this request's id"

# The HTTP status of each error. An error has the status of its most specific class in this table.
STATUS: Mapping[type[Exception], int] = {
    Exception: 500,
    errors.InvalidRequestError: 400,
    errors.UnauthenticatedError: 401,
    errors.ForbiddenError: 403,
    errors.UnknownModelError: 404,
    errors.NotFoundError: 404,
    errors.ConflictError: 409,
    errors.UnsatisfiableRangeError: 416,
    errors.IdempotencyError: 422,
    errors.BusyError: 429,
    errors.CancelledError: 499,
    errors.LoraChangingError: 503,
    errors.PluginMissingError: 503,
    errors.UnavailableError: 503,
    errors.StorageFullError: 507,
}
# Maps a failed job's error code to the HTTP status for a client that has waited for the job. Other codes give 500.
JOB_STATUS: Mapping[str, int] = {
    errors.InvalidRequestError.code: 400,
    errors.InvalidMediaError.code: 400,
    errors.InputFailedError.code: 400,
    errors.NumericalError.code: 400,
    errors.DeviceMemoryError.code: 400,
    errors.ModerationError.code: 400,
    errors.UnknownModelError.code: 404,
    "worker_lost": 503,  # the process that worked on the job died; this code has no error class
    errors.UnavailableError.code: 503,
    errors.LoraChangingError.code: 503,
    errors.PluginMissingError.code: 503,
    errors.ModeratorError.code: 503,
    errors.StoreUnavailableError.code: 503,
    errors.StoreRefusedError.code: 503,
    errors.WeightsChangedError.code: 503,
    errors.StorageFullError.code: 507,
}
# Seconds that a client should wait before a retry, by the kind of failure, unless the error states its own time.
RETRY_AFTER_SECONDS: Mapping[Failure, int] = {
    Failure.OUTAGE: 5,  # something is down or busy, and recovers by itself
    Failure.LOSS: 5,  # work was lost, as when a replica dies
    Failure.OBSTACLE: 120,  # the cause lasts for hours or until an operator acts, such as a full disk
}
# OpenAI's error `type` for the statuses that have a specific one.
TYPES = {
    401: "authentication_error",
    403: "permission_error",
    404: "not_found_error",
    429: "rate_limit_error",
}


class ErrorPart(TypedDict):
    """The error as OpenAI's clients expect it."""

    message: str
    type: str
    param: str | None
    code: str


class ProblemDocument(TypedDict):
    """An error (RFC 9457).

    A few errors have a `subcode`, for clients that offer their own way out; `hint` is then the way out with which `detail` ends.
    `suggestion` is a known name that looks like an unknown one.
    """

    type: str
    title: str
    status: int
    detail: str
    error: ErrorPart
    subcode: NotRequired[str]
    hint: NotRequired[str]
    suggestion: NotRequired[str]


@dataclass(frozen=True)
class Problem:
    """An error as a client sees it.

    `retry_after` is None where no later try can succeed. `should_retry` says whether a client
    should try again by itself: an obstacle outlasts its tries.
    """

    status: int
    message: str
    code: str
    param: str | None = None
    retry_after: int | None = None
    should_retry: bool = False
    subcode: str | None = None
    hint: str | None = None
    suggestion: str | None = None

    def error_part(self) -> ErrorPart:
        usual = "invalid_request_error" if self.status < 500 else "server_error"
        kind = TYPES.get(self.status, usual)
        return ErrorPart(message=self.message, type=kind, param=self.param, code=self.code)

    def document(self) -> ProblemDocument:
        document = ProblemDocument(
            type=f"urn:aiprod:error:{self.code}",
            title=responses.get(self.status, "Client Closed Request"),
            status=self.status,
            detail=self.message,
            error=self.error_part(),
        )
        if self.subcode is not None:
            document["subcode"] = self.subcode
            if self.hint is not None:
                document["hint"] = self.hint
        if self.suggestion is not None:
            document["suggestion"] = self.suggestion
        return document


def problem_of(error: Exception, *, unexpected: str = UNEXPECTED) -> Problem:
    """Describe an error. If it `is_unexpected`, the client gets only the message `unexpected`."""
    failure = failure_of(error)
    pause = math.ceil(requested_pause(error))
    public = errors.AiprodError(unexpected)
    if isinstance(error, errors.AiprodError) and not is_unexpected(error):
        public = error
    return Problem(
        status=status_of(error),
        message=public.message,
        code=public.code,
        param=public.field,
        retry_after=pause or RETRY_AFTER_SECONDS.get(failure),
        should_retry=failure in (Failure.OUTAGE, Failure.LOSS),
        subcode=public.subcode,
        hint=public.hint,
        suggestion=public.suggestion if isinstance(public, errors.NotFoundError) else None,
    )


def problem_of_job(job: Job) -> Problem:
    """Describe a job that failed or was cancelled. Its dispatcher has done the retrying."""
    if job.error is None:
        return Problem(409, f"video {job.id} was cancelled", errors.CancelledError.code)
    code = job.error["code"]
    return Problem(JOB_STATUS.get(code, 500), job.error["message"], code)


def is_unexpected(error: Exception) -> bool:
    """Return whether an error is a bug of the server, whose details belong in the log alone."""
    return status_of(error) == 500 and not isinstance(error, errors.VideoFailedError)


def status_of(error: Exception) -> int:
    return next(STATUS[kind] for kind in type(error).__mro__ if kind in STATUS)
