"""Turn an operator's filters into the SQL condition for the jobs that match them."""

from collections.abc import Sequence
from dataclasses import dataclass

from sqlalchemy import JSON, ColumnElement, Text, and_, cast, func, select, true, type_coerce

from deployments.jobs.records import FAILED, LIVE
from deployments.jobs.store import shown_status
from deployments.jobs.tables import is_claimed, is_failed, is_queued, jobs

# PostgreSQL cannot read any field of a JSON text that contains \u0000 or a lone surrogate, as an error message may.
_error_text = func.replace(cast(jobs.c.error, Text), "\\u", "\\n")
_error = type_coerce(cast(_error_text, Text().with_variant(JSON(), "postgresql")), JSON)
error_code = _error["code"].as_string()
# Live jobs come from their two partial indexes. A page in the order of creation ends at the oldest
# of them, or it would read all ended jobs. "+ 0" keeps that minimum from reading them instead.
_ages = select(jobs.c.id, jobs.c.created_at).correlate(None)
_live = _ages.where(is_queued).union_all(_ages.where(is_claimed)).subquery().c
is_live = and_(
    jobs.c.id.in_(select(_live.id)),
    jobs.c.created_at >= select(func.min(_live.created_at + 0)).scalar_subquery(),
)


@dataclass(frozen=True)
class Selection:
    """Holds filters for the jobs of all tenants. None matches any value.

    `status` is the one that clients see. `since` and `until`, which is excluded, limit the time at
    which a job ended, or at which a live job was created. `id` is the beginning of an id.
    `confirmed` are the jobs and batches that a person has agreed to: no other is selected.
    """

    ids: Sequence[str] | None = None
    id: str | None = None
    tenant: str | None = None
    key: str | None = None
    user: str | None = None
    model: str | None = None
    pipeline: str | None = None
    status: str | None = None
    error: str | None = None
    since: float | None = None
    until: float | None = None
    confirmed: Sequence[str] | None = None

    @property
    def names_only_owners(self) -> bool:
        """Return whether this is all the work of a tenant, of a key, or of everyone."""
        return self == Selection(tenant=self.tenant, key=self.key, confirmed=self.confirmed)

    def condition(self) -> ColumnElement[bool]:
        equal = (
            (jobs.c.tenant, self.tenant),
            (jobs.c.key_id, self.key),
            (jobs.c.end_user, self.user),
            (jobs.c.family, self.model),
            (jobs.c.pipeline, self.pipeline),
            (error_code, self.error),
        )
        conditions = [column == value for column, value in equal if value is not None]
        conditions += [jobs.c.id.in_(ids) for ids in (self.ids, self.confirmed) if ids is not None]
        if self.id is not None:
            conditions.append(jobs.c.id.startswith(self.id, autoescape=True))
        if self.status in LIVE:
            conditions += [is_live, shown_status == self.status]
        elif self.status is not None:
            conditions.append(jobs.c.status == self.status)
        if self.status == FAILED or self.error is not None:
            conditions.append(is_failed)  # for its index
        time = func.coalesce(jobs.c.completed_at, jobs.c.created_at)
        if self.since is not None:
            conditions.append(time >= self.since)
        if self.until is not None:
            conditions.append(time < self.until)
        return and_(true(), *conditions)
