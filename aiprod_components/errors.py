"""Define all of AIPROD's exceptions, as one tree below `AiprodError`.

Each message names the invalid value and how to fix it. `deployments.service.problems` maps the errors to HTTP and gRPC
status codes.
"""

from collections.abc import Iterator
from contextlib import contextmanager
from enum import StrEnum
from pathlib import Path
from typing import Self, TypedDict, Unpack


def shown(value: object) -> str:
    """Format a client's value so that an error message can show it: quoted, and cut to 80 characters."""
    text = repr(value)
    return text if len(text) <= 80 else text[:77] + "..."


def with_hint(problem: str, hint: str | None) -> str:
    """Join a problem and its fix into one message."""
    return problem if hint is None else f"{problem}; {hint}"


class Subcode(StrEnum):
    """Identifies an error for which the command line or the playground gives its own advice."""

    BATCH_NOT_FOUND = "batch_not_found"
    FIELD_MISSING = "field_missing"
    FIELD_UNKNOWN = "field_unknown"
    FILTER_MISSING = "filter_missing"
    KEY_MISSING = "key_missing"
    PARTIAL_RESULT = "partial_result"
    VIDEO_NOT_FOUND = "video_not_found"


class _Parts(TypedDict, total=False):
    """The keyword arguments of `AiprodError`, for subclasses that pass them on."""

    field: str | None
    hint: str | None
    subcode: Subcode | None


class AiprodError(Exception):
    """The root of all errors. To get a part of the message, read one of these attributes instead of parsing the text.

    Attributes:
      code: A name for programs, which never changes.
      message: What users see: the problem, then the hint.
      problem: What is wrong. Without a `hint`, it may end with the fix.
      predicate: The problem without the field's name: "is empty" for `about("image", "is empty")`. For an error that
        was not made by `about`, it is the whole problem.
      hint: How to fix it.
      field: The field of the request that is invalid, if any.
      subcode: Which of the errors with this code it is, where a client needs to know.
    """

    code = "internal"

    def __init__(self, message: str, *, field: str | None = None, hint: str | None = None, subcode: Subcode | None = None) -> None:
        self.message = with_hint(message, hint)
        super().__init__(self.message)
        self.problem = message
        self.predicate = message
        self.hint = hint
        self.field = field
        self.subcode = subcode

    @classmethod
    def about(cls, field: str, predicate: str, *, hint: str | None = None, separator: str = " ") -> Self:
        """Make an error whose subject is its field, as in `about("image", "is empty")`."""
        error = cls(f"{field}{separator}{predicate}", field=field, hint=hint)
        error.predicate = predicate
        return error

    def move_into(self, place: str) -> None:
        """Make this the error of a larger request, whose part at `place` it is about."""
        self.field = f"{place}.{self.field}" if self.field else place
        self.problem = self.predicate = f"{place}: {self.problem}"
        self.message = with_hint(self.problem, self.hint)
        self.args = (self.message,)


class InvalidRequestError(AiprodError):
    """The request is invalid; the message says what would be valid."""

    code = "invalid_request"


class InvalidMediaError(InvalidRequestError):
    """An uploaded file is damaged, of another type than it claims, or exceeds the limits."""

    code = "invalid_media"


class InputFailedError(InvalidRequestError):
    """A video that the job has waited for has failed, or was cancelled or deleted."""

    code = "input_failed"


class UndecodableError(InvalidMediaError):
    """A decoder has failed on a file. The sandbox blames the file only if the decoder reads an intact one."""


class DecoderError(AiprodError):
    """Our own code, or a library, has failed while it read a file. That says nothing about the file."""


class UnknownModelError(InvalidRequestError):
    """No family or pipeline of this name is served."""

    code = "model_not_found"


class CheckpointError(AiprodError):
    """Weights are missing, cut off or of another model; the message names the file."""

    code = "checkpoint_invalid"


class HubAwayError(CheckpointError):
    """The Hugging Face Hub cannot be reached, or is busy. A server that starts waits for it."""


class FileChangingError(CheckpointError):
    """A file of weights is still being copied, or has changed while it was read. A server that starts waits for it."""


class LoraChangingError(InvalidRequestError):
    """The file of a request's LoRA is still being copied. Jobs and batches wait for it."""

    code = "lora_changing"


class EncodingError(InvalidRequestError):
    """A file of prompts or captions is neither in UTF-8 nor in the encoding that the user has named."""


class MissingColumnError(InvalidRequestError):
    """No line of a table names the column that it needs."""


class NumericalError(InvalidRequestError):
    """The result holds infinite numbers: the request's settings are too strong in combination."""

    code = "not_finite"


class DamagedCacheError(AiprodError):
    """An entry of a training run's cache is damaged or gone. The run's next start makes it again."""


class EngineError(InvalidRequestError):
    """The server that makes a model's videos has refused a request, or failed on it; the message quotes it."""

    code = "engine_failed"


class PluginError(InvalidRequestError):
    """A plugin's code has raised an error, or returned something else than it declares. The message names the plugin."""

    code = "plugin_failed"


class PluginMissingError(InvalidRequestError):
    """A stored request needs a plugin that its model is not served with now. Jobs and batches wait for it."""

    code = "plugin_missing"


class DeviceMemoryError(InvalidRequestError):
    """A stage has run out of its device's memory; the message says what would need less."""

    code = "out_of_memory"


class ModerationError(InvalidRequestError):
    """The moderator has refused the prompt, an upload or a frame."""

    code = "moderation_blocked"


class HostUnavailableError(InvalidRequestError):
    """The `host` of a client's URL is away or busy, and may answer after `retry_after` seconds. Clients see its parent's code.

    `is_rate_limit`: the pause is meant for all of its URLs.
    """

    def __init__(
        self, message: str, *, host: str = "", retry_after: float = 0, is_rate_limit: bool = False, **parts: Unpack[_Parts]
    ) -> None:
        super().__init__(message, **parts)
        self.host = host
        self.retry_after = retry_after
        self.is_rate_limit = is_rate_limit


class CancelledError(AiprodError):
    """The work was cancelled between two steps."""

    code = "cancelled"


class UnavailableError(AiprodError):
    """A stage cannot answer now; a later attempt may succeed."""

    code = "unavailable"


class DecoderKilledError(UnavailableError):
    """Something has killed the process that read a file, as the kernel does when RAM is short."""


class NotReadyError(UnavailableError):
    """A stage is not deployed, has no replica, or its queue is full. No job is at fault."""


class ReplicaLostError(UnavailableError):
    """A replica's process has ended with this call in it, perhaps because of another call. `steps` are all of its plan that were lost."""

    steps: tuple[str, ...] = ()


class DatabaseUnavailableError(UnavailableError):
    """The job database cannot be used now. No job is at fault, and none loses an attempt. Clients see its parent's code."""


class DatabaseReplacedError(DatabaseUnavailableError):
    """The job database is not the one that the server has started with: it was removed or replaced."""


class StoreUnavailableError(UnavailableError):
    """The artifact store cannot be reached now. The job is not at fault and keeps its attempt."""

    code = "store_unavailable"


class StoreRefusedError(StoreUnavailableError):
    """The artifact store refuses access, and will do so until an operator corrects its settings."""

    code = "store_refused"


class StorageFullError(UnavailableError):
    """The disk of the database or of the artifact store is full, or nearly so. Deleting frees space."""

    code = "storage_full"


class ModeratorError(UnavailableError):
    """The moderator has given no verdict: it is away, too slow, or its answer cannot be used."""

    code = "moderation_unavailable"


class ModeratorBusyError(ModeratorError):
    """The moderator's server limits the rate of checks, and has asked to wait `retry_after` seconds."""

    def __init__(self, message: str, *, retry_after: float = 5, **parts: Unpack[_Parts]) -> None:
        super().__init__(message, **parts)
        self.retry_after = retry_after


class RankRefusalError(UnavailableError):
    """Another rank has refused a call. All ranks have left it, so they take the next."""


class HalfRefusalError(RankRefusalError):
    """A rank has refused the call, and only its half of the ranks knows it yet."""


class WeightsChangedError(UnavailableError):
    """A stage has other weights or code than the job was planned for. The job must be planned again for `fingerprint`."""

    code = "weights_changed"

    def __init__(self, message: str, *, family: str = "", stage: str = "", fingerprint: str = "", **parts: Unpack[_Parts]) -> None:
        super().__init__(message, **parts)
        self.family = family
        self.stage = stage
        self.fingerprint = fingerprint


class ConfigError(AiprodError):
    """A configuration is invalid; the message names the place and the valid values."""

    code = "config_invalid"


class DatabaseAwayError(ConfigError):
    """The job database cannot be opened, since it does not answer. A server that starts waits for it."""


class UnsupportedOptionError(ConfigError):
    """An option needs a kind of device or a package that this machine does not have."""


class UnsatisfiableRangeError(InvalidRequestError):
    """The requested range of bytes lies outside the file, which has `size` bytes."""

    code = "range_not_satisfiable"

    def __init__(self, message: str, *, size: int = 0, **parts: Unpack[_Parts]) -> None:
        super().__init__(message, **parts)
        self.size = size


class VideoFailedError(AiprodError):
    """The video that a client waited for has failed."""

    code = "video_failed"


class NotFoundError(AiprodError):
    """It does not exist, or belongs to another tenant. `suggestion` is the one known name that looks like the given one."""

    code = "not_found"
    suggestion: str | None = None


class ConflictError(AiprodError):
    """The current state does not allow this; the message names the state."""

    code = "conflict"


class UnwatchedError(ConflictError):
    """The video was created, but waiting for it failed. Sending the request again would create it twice."""

    code = "unwatched"


class IdempotencyError(AiprodError):
    """The idempotency key was used before with another body."""

    code = "idempotency_mismatch"


class UnauthenticatedError(AiprodError):
    """The API key is missing, unknown, expired or revoked."""

    code = "invalid_api_key"


class ForbiddenError(AiprodError):
    """The API key lacks the scope for this."""

    code = "forbidden"


class InvalidLinkError(ForbiddenError):
    """A signed link was altered, or the API key that made it is no longer valid."""

    code = "invalid_link"


class ExpiredLinkError(InvalidLinkError):
    """A signed link has expired."""

    code = "link_expired"


class BusyError(AiprodError):
    """The server is too busy. The same request can be sent again after `retry_after` seconds."""

    code = "busy"

    def __init__(self, message: str, *, retry_after: int = 5, **parts: Unpack[_Parts]) -> None:
        super().__init__(message, **parts)
        self.retry_after = retry_after


class RateLimitedError(BusyError):
    """The client sends requests too fast."""

    code = "rate_limited"


class OverloadedError(BusyError):
    """The tenant sends more requests than the server can answer."""

    code = "overloaded"


class QueueFullError(BusyError):
    """The queue holds as many jobs as are allowed."""

    code = "queue_full"


class QuotaError(BusyError):
    """The tenant has used up its quota."""

    code = "quota_exceeded"


class QuotaTooSmallError(QuotaError):
    """The request alone exceeds the tenant's whole quota, so waiting does not help."""


class MissingArtifactError(AiprodError):
    """A stored file no longer exists, or is damaged. `location` is its key, where that is known."""

    code = "artifact_missing"
    location: str | None = None


def repair_hint(path: Path) -> str:
    """Return advice for damaged weights. Only files in the Hugging Face Hub's cache can be downloaded again."""
    is_from_hub = any(folder.name == "snapshots" and folder.parent.name.startswith("models--") for folder in path.parents)
    return "fetch it again with `hf download --force-download`" if is_from_hub else "replace it with an intact copy"


@contextmanager
def checkpoint_errors(folder: Path) -> Iterator[None]:
    """Turn everything that reading a folder can raise into CheckpointError."""
    try:
        yield
    except OSError as error:
        problem = f"{error.filename or folder} cannot be read ({error.strerror or error})"
        raise CheckpointError(problem, hint="let the server's user read it, or name another folder") from error
    except (ArithmeticError, AttributeError, LookupError, RecursionError, TypeError, ValueError) as error:
        raise CheckpointError(f"{folder} is not as checkpoints are ({type(error).__name__}: {error})", hint=repair_hint(folder)) from error
