"""The bodies and answers of the routes of files and batches: OpenAI's objects. Times are in seconds since 1970."""

from typing import Annotated, Any, Literal

from pydantic import AfterValidator, BaseModel, Field, WithJsonSchema

from deployments.jobs import batches, files
from deployments.jobs.batches import EXPIRED, MONTH
from deployments.jobs.records import CANCELLED, COMPLETED, FAILED

MOST_HOURS = 168
LOST = {"code": "batch_failed", "message": "the server has lost the input file; send the lines without a result again"}


class ExpiresAfter(BaseModel, extra="forbid", frozen=True):
    """How long a file is kept."""

    anchor: Literal["created_at"] = "created_at"
    seconds: int = Field(default=MONTH, ge=3600, le=MONTH)


class FileForm(BaseModel, extra="forbid"):
    """A file of requests for a batch, or a medium for requests."""

    file: Annotated[Any, WithJsonSchema({"type": "string", "format": "binary"})] = Field(description="JSON lines, or a medium.")
    purpose: Literal["batch", "vision", "user_data"] = Field(description='Requests name a medium as `{"file_id": ID}`.')
    expires_after: ExpiresAfter = ExpiresAfter()


def _check_window(text: str) -> str:
    if text not in {f"{hours}h" for hours in range(1, MOST_HOURS + 1)}:
        raise ValueError(f'must be "1h" to "{MOST_HOURS}h", such as "24h"')
    return text


Labels = Annotated[dict[Annotated[str, Field(max_length=64)], Annotated[str, Field(max_length=512)]], Field(max_length=16)]


class BatchFields(BaseModel, extra="forbid"):
    """A batch to create."""

    input_file_id: str = Field(description="A file of requests.")
    endpoint: Literal["/v1/videos"]
    completion_window: Annotated[str, AfterValidator(_check_window)] = Field(
        default="24h", description=f"`1h` to `{MOST_HOURS}h`. Lines that are not finished by then expire."
    )
    metadata: Labels | None = Field(default=None, description="Up to 16 texts of your own.")
    output_expires_after: ExpiresAfter = ExpiresAfter()


class File(BaseModel):
    """The requests or the results of a batch, or a medium."""

    id: str
    object: Literal["file"]
    bytes: int
    created_at: int
    expires_at: int
    filename: str
    purpose: Literal["batch", "batch_output", "vision", "user_data"]
    status: Literal["processed"]


class DeletedFile(BaseModel):
    """Confirms that a file was deleted."""

    id: str
    object: Literal["file"]
    deleted: Literal[True]


class RequestCounts(BaseModel):
    """The lines of a batch. Once it has ended, all that have no video count as failed."""

    total: int
    completed: int
    failed: int


class Batch(BaseModel):
    """A batch of videos."""

    id: str
    object: Literal["batch"]
    endpoint: str
    input_file_id: str
    completion_window: str
    status: Literal["in_progress", "finalizing", "completed", "expired", "failed", "cancelling", "cancelled"]
    request_counts: RequestCounts
    output_file_id: str | None = Field(description="At the end: the lines whose videos were made, if any.")
    error_file_id: str | None = Field(description="At the end: all other lines, if any.")
    errors: dict[str, Any] | None = Field(description="Why the batch as a whole has failed.")
    metadata: dict[str, str] | None
    created_at: int
    in_progress_at: int
    expires_at: int = Field(description="The end of the completion window.")
    finalizing_at: int | None
    cancelling_at: int | None
    completed_at: int | None
    expired_at: int | None
    failed_at: int | None
    cancelled_at: int | None


class _Page(BaseModel):
    object: Literal["list"]
    first_id: str | None
    last_id: str | None
    has_more: bool


class FilePage(_Page):
    """A page of files. Pass `last_id` as `after` to get the next."""

    data: list[File]


class BatchPage(_Page):
    """A page of batches, the newest first. Pass `last_id` as `after` to get the next."""

    data: list[Batch]


class BatchResults(BaseModel):
    """Results of a batch that runs."""

    object: Literal["list"]
    data: list[dict[str, Any]] = Field(description="Lines as its output and error files will have them, in the order of their ends.")


BATCH_DOCUMENTS: tuple[type[BaseModel], ...] = (FileForm, FilePage, DeletedFile, BatchFields, BatchPage, BatchResults)


def file_object(file: files.File) -> dict[str, Any]:
    times = {"created_at": int(file.created_at), "expires_at": int(file.expires_at)}
    own = {name: getattr(file, name) for name in ("id", "bytes", "filename", "purpose")}
    return {**own, "object": "file", **times, "status": "processed"}


def batch_object(batch: batches.Batch) -> dict[str, Any]:
    times = {
        **dict.fromkeys(("created_at", "in_progress_at"), batch.created_at),
        "expires_at": batch.deadline,
        "finalizing_at": None if batch.outcome == CANCELLED else batch.stopped_at or batch.ended_at,
        "cancelling_at": batch.stopped_at if batch.outcome == CANCELLED else None,
        **{f"{end}_at": batch.ended_at if batch.status == end else None for end in (COMPLETED, EXPIRED, FAILED, CANCELLED)},
    }
    return {
        "id": batch.id,
        "object": "batch",
        "endpoint": "/v1/videos",
        "input_file_id": batch.input_file,
        "completion_window": f"{batch.hours}h",
        "status": batch.status,
        "request_counts": {"total": batch.total, "completed": batch.completed, "failed": batch.failed},
        "output_file_id": batch.output_file,
        "error_file_id": batch.error_file,
        "errors": {"object": "list", "data": [LOST]} if batch.outcome == FAILED else None,
        "metadata": batch.labels,
        **{name: None if moment is None else int(moment) for name, moment in times.items()},
    }
