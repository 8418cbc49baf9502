"""Turn filters into the SQL condition for the jobs that match them."""

from collections.abc import Sequence
from dataclasses import dataclass

from sqlalchemy import JSON, ColumnElement, Text, and_, case, cast, func, not_, select, true, type_coerce

from deployments.jobs.records import CANCELLED, FAILED, LIVE, QUEUED
from deployments.jobs.tables import is_cancelled, is_claimed, is_failed, is_queued, jobs

# The status that clients see: a claimed job counts as queued until a stage has begun.
shown_status = case((and_(is_claimed, not_(jobs.c.begun)), QUEUED), else_=jobs.c.status)  # must agree with `Job.shown_status`

# `error_code` is the SQL expression for the code in a job's JSON error. PostgreSQL refuses to read any field of a JSON text
# that contains \u0000 or a lone surrogate. An error's message may contain either. So each \u is first replaced with a harmless \n.
_error_text = func.replace(cast(jobs.c.error, Text), "\\u", "\\n")
_error = type_coerce(cast(_error_text, Text().with_variant(JSON(), "postgresql")), JSON)
error_code = _error["code"].as_string()

# `is_live` is the condition "queued or running", written so that the database never scans the ended jobs:
# - The ids come from two partial indexes: one of the queued jobs, and one of the claimed (running) jobs.
# - The condition on `created_at` lets a scan in creation order stop at the oldest live job.
# - The "+ 0" keeps the database from searching the index of all jobs for that oldest live job.
_ids_and_times = select(jobs.c.id, jobs.c.created_at).correlate(None)
_live = _ids_and_times.where(is_queued).union_all(_ids_and_times.where(is_claimed)).subquery().c
is_live = and_(
    jobs.c.id.in_(select(_live.id)),
    jobs.c.created_at >= select(func.min(_live.created_at + 0)).scalar_subquery(),
)


def has_status(status: str) -> ColumnElement[bool]:
    """Return the condition for a status that clients see, written so that no index leads through the completed jobs to others."""
    if status in LIVE:
        return and_(is_live, shown_status == status)
    return {FAILED: is_failed, CANCELLED: is_cancelled}.get(status, jobs.c.status == status)


@dataclass(frozen=True)
class Selection:
    """Holds filters for the jobs of all tenants. A filter that is None matches any job."""

    ids: Sequence[str] | None = None
    id: str | None = None  # a prefix of the job's id
    tenant: str | None = None
    key: str | None = None  # the id of an API key
    user: str | None = None
    model: str | None = None
    pipeline: str | None = None
    status: str | None = None  # the status that clients see
    error: str | None = None  # an error code
    # The period from `since` up to but excluding `until`, in Unix time.
    # An ended job matches if it ended in the period, and a live job if it was created in it.
    since: float | None = None
    until: float | None = None
    # If the operator was asked "are you sure?", the ids of the jobs and batches that were confirmed. No others are selected.
    confirmed: Sequence[str] | None = None

    @property
    def filters_only_by_owner(self) -> bool:
        """Whether no filter other than `tenant`, `key` and `confirmed` is set. Only then can whole batches be selected."""
        return self == Selection(tenant=self.tenant, key=self.key, confirmed=self.confirmed)

    def condition(self) -> ColumnElement[bool]:
        exact_filters = (
            (jobs.c.tenant, self.tenant),
            (jobs.c.key_id, self.key),
            (jobs.c.end_user, self.user),
            (jobs.c.family, self.model),
            (jobs.c.pipeline, self.pipeline),
            (error_code, self.error),
        )
        conditions = [column == value for column, value in exact_filters if value is not None]
        conditions += [jobs.c.id.in_(ids) for ids in (self.ids, self.confirmed) if ids is not None]
        if self.id is not None:
            conditions.append(jobs.c.id.startswith(self.id, autoescape=True))
        if self.status is not None:
            conditions.append(has_status(self.status))
        if self.error is not None:
            conditions.append(is_failed)  # for its index
        time = func.coalesce(jobs.c.completed_at, jobs.c.created_at)
        if self.since is not None:
            conditions.append(time >= self.since)
        if self.until is not None:
            conditions.append(time < self.until)
        return and_(true(), *conditions)
