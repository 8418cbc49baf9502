"""Turn filters into the SQL condition for the jobs that match them."""

from collections.abc import Mapping, Sequence, Set
from dataclasses import dataclass

from sqlalchemy import Column, ColumnElement, Subquery, Table, and_, case, func, not_, select, true

from deployments.jobs.db.index_hints import Unindexed
from deployments.jobs.pages import has_id_prefix
from deployments.jobs.records import CANCELLED, FAILED, LIVE, QUEUED
from deployments.jobs.tables import error_code, is_cancelled, is_claimed, is_failed, is_named, is_queued, jobs

# The status that clients see: a claimed job counts as queued until a stage has begun.
shown_status = case((and_(is_claimed, not_(jobs.c.begun)), QUEUED), else_=jobs.c.status)  # must agree with `Job.shown_status`

_ids_and_times = select(jobs.c.id, jobs.c.created_at).correlate(None)


def _is_among(few: Subquery) -> ColumnElement[bool]:
    """Return the condition that a job is one of a few, which an index has found, so that the database never scans the others."""
    # The condition on `created_at` lets a scan in creation order stop at the oldest of them.
    # The "+ 0" keeps the database from searching the index of all jobs for that oldest one.
    oldest = select(func.min(few.c.created_at + 0)).scalar_subquery()
    return and_(jobs.c.id.in_(select(few.c.id)), jobs.c.created_at >= oldest)


# The condition "queued or running". The ids come from the partial indexes of the queued and of the claimed jobs.
is_live = _is_among(_ids_and_times.where(is_queued).union_all(_ids_and_times.where(is_claimed)).subquery())


def match_names(
    table: Table, *, tenant: str | None = None, key: str | None = None, user: str | None = None, model: str | None = None
) -> ColumnElement[bool]:
    """Return the condition for those rows of `jobs` or `ended_jobs` that have these names, using the index of the rarest kind."""
    names = {table.c.end_user: user, table.c.key_id: key, table.c.family: model}  # the rarest kind first
    rarest = [column for column, name in names.items() if name is not None][:1]
    return and_(_match({table.c.tenant: tenant, **names}, {table.c.tenant, *rarest}), *map(is_named, rarest))


def _match(values: Mapping[Column[str], str | None], indexed: Set[Column[str]] = frozenset()) -> ColumnElement[bool]:
    given = ((column, value) for column, value in values.items() if value is not None)
    return and_(true(), *((column if column in indexed else Unindexed(column)) == value for column, value in given))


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
        conditions = [self._match_names()]
        conditions += [jobs.c.id.in_(ids) for ids in (self.ids, self.confirmed) if ids is not None]
        if self.id is not None:
            conditions.append(has_id_prefix(jobs, self.id, tenant=self.tenant))
        if self.status is not None:
            conditions.append(has_status(self.status))
        if self.error is not None:
            conditions += [is_failed, error_code == self.error]  # the first for its index
        time = func.coalesce(jobs.c.completed_at, jobs.c.created_at)
        if self.since is not None:
            conditions.append(time >= self.since)
        if self.until is not None:
            conditions += [time < self.until, jobs.c.created_at < self.until]  # the second for its index
        return and_(*conditions)

    def split_condition(self) -> list[tuple[ColumnElement[bool], bool]]:
        """Return the condition in parts that each have an index, each with `by_ids` for `read_page`. Newer jobs come first.

        With `since`, the first part has the jobs that were created in the period, and the second those that only ended in it.
        """
        condition = self.condition()
        if self.since is None or self.names_ids or self.user is not None or self.status in LIVE:
            return [(condition, self.names_ids)]
        ended = _ids_and_times.where(jobs.c.completed_at >= self.since, jobs.c.created_at + 0 < self.since)
        if self.until is not None:
            ended = ended.where(jobs.c.completed_at < self.until)
        return [(condition & (jobs.c.created_at >= self.since), False), (condition & _is_among(ended.subquery()), True)]

    @property
    def names_ids(self) -> bool:
        return self.ids is not None or self.id is not None

    def _match_names(self) -> ColumnElement[bool]:
        """Return the condition for the names. It uses their indexes, unless another filter selects fewer jobs."""
        names = {
            jobs.c.tenant: self.tenant,
            jobs.c.key_id: self.key,
            jobs.c.end_user: self.user,
            jobs.c.family: self.model,
            jobs.c.pipeline: self.pipeline,
        }
        if self.names_ids:
            return _match(names)
        is_unsuccessful = self.error is not None or self.status in (FAILED, CANCELLED)
        if self.status in LIVE or (is_unsuccessful and self.user is None):
            return _match(names, {jobs.c.tenant})
        if self.pipeline is not None and self.user is None:
            return and_(_match(names, {jobs.c.family, jobs.c.pipeline}), is_named(jobs.c.pipeline))
        by_index = match_names(jobs, tenant=self.tenant, key=self.key, user=self.user, model=self.model)
        return and_(by_index, _match({jobs.c.pipeline: self.pipeline}))
