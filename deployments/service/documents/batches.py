"""Define the request and response bodies for files and batches, as in OpenAI's API. Timestamps are in Unix seconds."""

from collections.abc import Mapping, Sequence
from typing import Annotated, Any, Literal, TypedDict, cast

from pydantic import AfterValidator, BaseModel, Field, WithJsonSchema

from deployments.jobs import batches, files
from deployments.jobs.batches import EXPIRED
from deployments.jobs.files import MONTH
from deployments.jobs.records import CANCELLED, COMPLETED, FAILED, IN_PROGRESS, Holds
from deployments.service.documents.videos import whole_seconds
from deployments.service.parsing.job_options import Labels

MAX_HOURS = 168  # the longest completion window of a batch: a week
NO_HOLDS = Holds()  # a hold is an operator's pause of the queue or of a tenant; this value means that nothing is paused
# The error of a failed batch. Each of the batch's lines without a result gets this error too.
INPUT_LOST_ERROR = {"code": "batch_failed", "message": "the server has lost the input file; send the lines without a result again"}

Purpose = Literal["batch", "batch_output", "vision", "user_data"]
BatchStatus = Literal["in_progress", "finalizing", "completed", "expired", "failed", "cancelling", "cancelled"]


class ExpiresAfter(BaseModel, extra="forbid", frozen=True):
    """How long a file is kept."""

    anchor: Literal["created_at"] = "created_at"
    seconds: int = Field(default=MONTH, ge=3600, le=MONTH)  # from an hour to 30 days


Lifetime = Annotated[
    ExpiresAfter | None,
    Field(description="When the file expires. By default it is kept until deleted, or for 30 days on a server with `retention_hours`."),
]


class FileForm(BaseModel, extra="forbid"):
    """A file of requests for a batch, or a media file for requests."""

    file: Annotated[Any, WithJsonSchema({"type": "string", "format": "binary"})] = Field(
        description="A batch's requests as JSON lines, or an image, video or audio file."
    )
    purpose: Literal["batch", "vision", "user_data"] = Field(
        description='`batch` for requests; the other values are for a media file, which a request can then use as `{"file_id": ID}`.'
    )
    expires_after: Lifetime = None


def _check_window(text: str) -> str:
    if text not in {f"{hours}h" for hours in range(1, MAX_HOURS + 1)}:
        raise ValueError(f'must be "1h" to "{MAX_HOURS}h", such as "24h"')
    return text


class BatchFields(BaseModel, extra="forbid"):
    """A batch to create."""

    input_file_id: str = Field(description="A file of requests.")
    endpoint: Literal["/v1/videos", "/v1/images/generations"]
    completion_window: Annotated[str, AfterValidator(_check_window)] = Field(
        default="24h", description=f"`1h` to `{MAX_HOURS}h`. Lines that are not finished by then expire."
    )
    metadata: Labels | None = Field(default=None, description="Up to 16 texts of your own.")
    output_expires_after: Lifetime = None


class File(TypedDict):
    """The requests or the results of a batch, or a media file."""

    id: str
    object: Literal["file"]
    bytes: int
    created_at: int
    expires_at: int | None
    filename: str
    purpose: Purpose
    status: Literal["processed"]


class DeletedFile(TypedDict):
    """Confirms that a file was deleted."""

    id: str
    object: Literal["file"]
    deleted: Literal[True]


class RequestCounts(TypedDict):
    """The lines of a batch. Once it has ended, all that have no video count as failed."""

    total: int
    completed: int
    failed: int


class Obstacle(TypedDict):
    """A transient error that lines of a batch wait out."""

    code: str
    message: str
    param: str | None
    line: Annotated[int | None, Field(description="The number of the line that has met it.")]


class Batch(TypedDict):
    """A batch of videos or images."""

    id: str
    object: Literal["batch"]
    endpoint: str
    input_file_id: str
    completion_window: str
    status: BatchStatus
    request_counts: RequestCounts
    output_file_id: Annotated[str | None, Field(description="At the end: the lines whose videos were made, if any.")]
    error_file_id: Annotated[str | None, Field(description="At the end: all other lines, if any.")]
    errors: Annotated[dict[str, Any] | None, Field(description="Why the batch as a whole has failed.")]
    obstacle: Annotated[Obstacle | None, Field(description="Why lines of the batch wait, or were waiting when it expired.")]
    metadata: dict[str, str] | None
    created_at: int
    in_progress_at: int
    expires_at: Annotated[int, Field(description="The end of the completion window.")]
    finalizing_at: int | None
    cancelling_at: int | None
    completed_at: int | None
    expired_at: int | None
    failed_at: int | None
    cancelled_at: int | None


class BatchResults(TypedDict):
    """Results of a batch that runs."""

    object: Literal["list"]
    data: Annotated[
        Sequence[Mapping[str, Any]], Field(description="Lines as its output and error files will have them, in the order of their ends.")
    ]


def file_object(file: files.File) -> File:
    return {
        "id": file.id,
        "object": "file",
        "bytes": file.bytes,
        "created_at": int(file.created_at),
        "expires_at": int(file.expires_at) if file.expires else None,
        "filename": file.filename,
        "purpose": cast(Purpose, file.purpose),
        "status": "processed",
    }


def batch_object(batch: batches.Batch, holds: Holds = NO_HOLDS) -> Batch:
    is_cancelled = batch.outcome == CANCELLED
    stopped_at = whole_seconds(batch.stopped_at)
    ended_at = whole_seconds(batch.ended_at)
    return {
        "id": batch.id,
        "object": "batch",
        "endpoint": batch.endpoint,
        "input_file_id": batch.input_file,
        "completion_window": f"{batch.hours}h",
        "status": cast(BatchStatus, batch.status),
        "request_counts": {"total": batch.total, "completed": batch.completed, "failed": batch.failed},
        "output_file_id": batch.output_file,
        "error_file_id": batch.error_file,
        "errors": {"object": "list", "data": [INPUT_LOST_ERROR]} if batch.outcome == FAILED else None,
        "obstacle": _obstacle_of(batch, holds),
        "metadata": batch.labels,
        "created_at": int(batch.created_at),
        "in_progress_at": int(batch.created_at),
        "expires_at": int(batch.deadline),
        "finalizing_at": None if is_cancelled else stopped_at or ended_at,
        "cancelling_at": stopped_at if is_cancelled else None,
        "completed_at": ended_at if batch.status == COMPLETED else None,
        "expired_at": ended_at if batch.status == EXPIRED else None,
        "failed_at": ended_at if batch.status == FAILED else None,
        "cancelled_at": ended_at if batch.status == CANCELLED else None,
    }


def _obstacle_of(batch: batches.Batch, holds: Holds) -> Obstacle | None:
    """Return why a batch waits: for an operator, or else for what its lines have met."""
    if batch.status != IN_PROGRESS:
        return batch.obstacle
    if holds.is_paused:
        code = "paused"
        message = "the server is paused, until an operator resumes it"
    elif batch.tenant in holds.tenants:
        code = "tenant_held"
        message = "your tenant is held, until an operator lets it run jobs"
    else:
        return batch.obstacle
    return Obstacle(code=code, message=message, param=None, line=None)
