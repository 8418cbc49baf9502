"""Define the request and response bodies of the operator's routes."""

from typing import Annotated, Any, Literal, TypedDict

from pydantic import BaseModel, Field

from deployments.jobs.audit_log import Action, AuditEntry
from deployments.jobs.bulk import JOBS_PER_PAGE
from deployments.jobs.oversight import FailedJobs, TenantJobs
from deployments.jobs.records import Hold, Job
from deployments.scheduling.job_priority import JobClass
from deployments.service.documents.videos import Status, Video, video_object, whole_seconds
from deployments.service.filters import TIME_FORMATS, KeyId, Name
from deployments.service.pages import DEFAULT_PAGE_SIZE, MAX_PAGE_SIZE

Id = Annotated[str, Field(pattern=r"^[A-Za-z0-9_-]{1,80}$")]  # a job's id, or an error code


class Filters(BaseModel, extra="forbid"):
    """Selects the jobs that match all given fields."""

    id: Name | None = Field(
        default=None,
        description="Jobs whose id begins with this; `video_` may be left out.",
    )
    tenant: Name | None = Field(default=None, description="Jobs of this tenant.")
    key: KeyId | None = Field(default=None, description="Jobs of the API key with this id.")
    user: Name | None = Field(default=None, description="Jobs with this `user` in their request.")
    model: Name | None = Field(
        default=None,
        description="Jobs of this model, even if it is not served now. MODEL/PIPELINE selects one of its pipelines.",
    )
    status: Status | None = Field(default=None, description="Jobs with this status.")
    error: Id | None = Field(default=None, description="Jobs that failed with this code.")
    since: Name | None = Field(
        default=None,
        # A job that has ended is selected by its end, and a queued or running job by its creation.
        description=f"Jobs that ended, or live jobs created, from then on: {TIME_FORMATS}.",
    )
    until: Name | None = Field(
        default=None,
        description="Like `since`, but up to this time. A month or a day is included up to its end.",
    )

    def given(self) -> dict[str, Any]:
        """Return the filters that have a value. They include `ids`, which only the subclass `BulkFields` has."""
        return self.model_dump(include={*Filters.model_fields, "ids"}, exclude_none=True)


class ListFields(Filters, extra="ignore"):
    """The query parameters for listing jobs: the filters, and the page."""

    after: Id | None = Field(default=None, description="The previous page's `last_id`.")
    limit: int = Field(default=DEFAULT_PAGE_SIZE, ge=1, le=MAX_PAGE_SIZE, description="Jobs per page.")


class BulkFields(Filters, strict=True):
    """Selects the jobs to cancel or retry: those that match all given fields."""

    ids: Annotated[list[Id], Field(min_length=1, max_length=JOBS_PER_PAGE)] | None = Field(
        default=None,
        description="Jobs with these ids.",
    )
    all: bool = Field(default=False, description="Must be true if no filter is given.")
    dry_run: bool = Field(default=False, description="Find the jobs, and change nothing.")
    confirmed: Annotated[list[Id], Field(min_length=1, max_length=JOBS_PER_PAGE)] | None = Field(
        default=None,
        description="Change only jobs and batches among these `ids` of a dry run, whatever else matches by now.",
    )
    after: Id | None = Field(default=None, description="The previous answer's `next_after`.")


class BulkResult(TypedDict):
    """What a request has changed, or with `dry_run` what all of its pages would change."""

    jobs: int
    batches: int
    ids: Annotated[list[str], Field(description="Of these batches, then of these jobs.")]
    next_after: Annotated[
        str | None,
        Field(description="Unless null, send the request again with this as `after`."),
    ]


class OperatorJob(Video):
    """A job of any tenant."""

    tenant: str
    key: Annotated[str | None, Field(description="The id of the API key that asked for it.")]
    user: Annotated[str | None, Field(description="The request's `user`.")]
    in_batch: bool
    attempts: int
    ended_at: int | None
    retried_at: int | None


class OperatorStatus(TypedDict):
    """Says whether jobs are started, whose jobs are live, and which have failed."""

    paused: bool
    paused_at: int | None
    draining: Annotated[
        bool | None,
        Field(description="Of the cluster that answers; null while its head does not."),
    ]
    held_jobs: Annotated[
        int | None,
        Field(
            description="Jobs that this cluster works on; null until all dispatchers follow `draining`.",
        ),
    ]
    claimed_jobs: Annotated[int, Field(description="Jobs that any cluster works on.")]
    tenants: list[TenantJobs]
    failures: list[FailedJobs]
    held_tenants: Annotated[list[str], Field(description="Tenants whose `max_running` is 0.")]


class OperatorAct(TypedDict):
    """What an operator has done. `tenant` is that of the key, which is null on a server without keys."""

    id: str
    object: Literal["operator.act"]
    created_at: int
    action: Action
    tenant: str
    key: str | None
    key_name: str | None
    selection: Annotated[dict[str, str | list[str]], Field(description="The request's filters.")]
    changed: Annotated[list[str], Field(description="The ids of the changed jobs and batches.")]


def job_object(job: Job, *, queue_position: int | None, hold: Hold | None) -> OperatorJob:
    return {
        **video_object(job, queue_position=queue_position, hold=hold),
        "tenant": job.tenant,
        "key": job.key_id,
        "user": job.end_user,
        "in_batch": job.job_class is JobClass.BATCH,
        "attempts": job.attempt,
        "ended_at": whole_seconds(job.completed_at),
        "retried_at": whole_seconds(job.retried_at),
    }


def act_object(act: AuditEntry) -> OperatorAct:
    return {
        "id": act.id,
        "object": "operator.act",
        "created_at": int(act.created_at),
        "action": act.action,
        "tenant": act.tenant,
        "key": act.key_id,
        "key_name": act.key_name,
        "selection": act.selection,
        "changed": act.changed,
    }
