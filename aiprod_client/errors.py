"""Define the client's errors. All derive from AiprodClientError."""

from aiprod_client.video import CANCELLED, FAILED, JobError, VideoJob

# The 4xx statuses that do not mean bad input. They concern authentication, timing, a conflict or a limit, not the request's fields.
_NOT_BAD_INPUT_STATUSES = {401, 403, 408, 409, 429}
# Error codes that mean bad input, whatever the status.
_BAD_INPUT_CODES = {"invalid_request", "invalid_media", "model_not_found", "not_finite", "out_of_memory", "moderation_blocked"}


class AiprodClientError(Exception):
    """The server refused a request, or gave no valid response.

    Attributes:
      message: What is wrong, in the server's words.
      code: A stable name of the error, such as `invalid_request`.
      param: The name of the request's invalid field, if the error concerns one field.
      status: The HTTP status, None if there was no response.
      request_id: The request's id in the server's log.
      retry_after: The seconds that the server has asked to wait before a retry, or None.
      subcode: A more specific name than `code`. Only a few errors have one.
      hint: The suggested fix, which is also the end of `message`. It is set only together with a `subcode`.
    """

    def __init__(
        self,
        message: str,
        *,
        code: str,
        param: str | None = None,
        status: int | None = None,
        request_id: str | None = None,
        retry_after: float | None = None,
        subcode: str | None = None,
        hint: str | None = None,
    ) -> None:
        super().__init__(message)
        self.message = message
        self.code = code
        self.param = param
        self.status = status
        self.request_id = request_id
        self.retry_after = retry_after
        self.subcode = subcode
        self.hint = hint

    @property
    def is_bad_input(self) -> bool:
        """Whether the request itself is wrong, so that repeating it cannot help."""
        refused = self.status is not None and 400 <= self.status < 499 and self.status not in _NOT_BAD_INPUT_STATUSES
        return refused or self.code in _BAD_INPUT_CODES


class NoAnswerError(AiprodClientError):
    """The server could not be reached, or did not answer in time."""


class _JobError(AiprodClientError):
    """An error of a job; `job` is its final state."""

    def __init__(self, message: str, *, code: str, job: VideoJob) -> None:
        super().__init__(message, code=code)
        self.job = job


class VideoFailedError(_JobError):
    """The job failed; `code` and `message` say why."""


class VideoCancelledError(_JobError):
    """The job was cancelled."""


class VideoTimeoutError(AiprodClientError):
    """The job did not end within `timeout`. After `wait` it goes on; `generate` cancels it."""


class WebhookVerificationError(AiprodClientError):
    """A webhook is not signed with the secret, or too old. Do not act on it."""


def error_of_job(job: VideoJob) -> VideoFailedError | VideoCancelledError | None:
    """Return the error of a job that failed or was cancelled, else None."""
    if job.status == FAILED:
        error = job.error or JobError("unknown", f"{job.id} failed, and the server does not say why")
        return VideoFailedError(error.message, code=error.code, job=job)
    return VideoCancelledError(f"{job.id} was cancelled", code="cancelled", job=job) if job.status == CANCELLED else None
