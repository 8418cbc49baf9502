"""Define the options of a job, and which of them a derived job (a remix, edit or extension) inherits from its source."""

from collections.abc import Callable, Mapping
from functools import partial
from typing import Annotated, Any

from pydantic import BaseModel, BeforeValidator, ConfigDict, Field, StringConstraints

from deployments.jobs.records import Job
from deployments.service.parsing.body import parse_text

MAX_USER_LENGTH = 256  # max characters of an end user's name
# A client's `metadata`: up to 16 pairs of strings, with OpenAI's limits on their lengths.
Labels = Annotated[dict[Annotated[str, Field(max_length=64)], Annotated[str, Field(max_length=512)]], Field(max_length=16)]


class JobFields(BaseModel):
    """The fields of a request body that say how the job is run and reported, and not what it generates."""

    model_config = ConfigDict(extra="forbid", frozen=True, hide_input_in_errors=True)

    priority: int = Field(default=0, ge=-100, le=100, description="Higher runs earlier, among your own waiting videos.")
    deadline_seconds: float | None = Field(
        default=None,
        gt=0,
        allow_inf_nan=False,
        description="How soon you need the video. If several videos share the GPUs of a replica, a video with a deadline gets GPUs "
        "before your other videos. A late video still completes.",
    )
    webhook_url: Annotated[str, StringConstraints(strip_whitespace=True)] = Field(
        default="", max_length=2000, description="URL to notify when the video is completed, failed or cancelled."
    )
    stream: bool = Field(default=False, description="Let a long video be played while it is made, at GET /v1/videos/{id}/stream.")
    user: str = Field(default="", max_length=MAX_USER_LENGTH, description="Your end user, for usage reports.")
    metadata: Annotated[Labels, BeforeValidator(partial(parse_text, field="metadata"))] = Field(
        default_factory=dict[str, str],
        description="Up to 16 key-value pairs of your own, such as an order id. They are returned with the video and in its webhook.",
    )


# For each field of JobFields: how to read it from the source job, or None if derived jobs do not inherit it.
FROM_SOURCE: Mapping[str, Callable[[Job], Any] | None] = {
    "priority": None,  # urgency belongs to one request
    "deadline_seconds": None,
    "webhook_url": None,  # the receiver expects one event, for the source job, and none for derived jobs
    "stream": lambda job: job.is_streamed,
    "user": lambda job: job.end_user,
    "metadata": lambda job: job.metadata,
}


def inherited_options(source: Job) -> dict[str, Any]:
    """Return the options that a derived job inherits from `source`. The derived job's request may override them."""
    # A field of JobFields that FROM_SOURCE lacks raises KeyError here, so that no new option is forgotten.
    readers = {name: FROM_SOURCE[name] for name in JobFields.model_fields}
    values = {name: read(source) for name, read in readers.items() if read}
    return {name: value for name, value in values.items() if value}
