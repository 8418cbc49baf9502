"""Make usage reports: add up the cost and GPU time of a period's jobs, by tenant, key, end user, model, day and metadata.

The numbers come from the tables `ended_jobs` and `ended_steps`. `analytics.py` writes their rows when a job ends,
and the rows remain after the job is deleted. A job belongs to the period in which it ended.
"""

from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from datetime import timedelta
from typing import Annotated, Any, NotRequired, TypedDict, cast

from pydantic import Field
from sqlalchemy import ColumnElement, Select, and_, func, select

from aiprod_components.errors import InvalidRequestError
from deployments.jobs.analytics import DAY, EPOCH, HOUR
from deployments.jobs.db.database import Database
from deployments.jobs.records import FINAL
from deployments.jobs.selection import match_names
from deployments.jobs.tables import api_keys, ended_jobs, ended_metadata, ended_steps

MAX_ROWS = 100_000  # the max number of rows in a report, since a whole report is held in memory
# The names that a report can be grouped by, each with its column.
GROUPS = {
    "tenant": ended_jobs.c.tenant,
    "key": ended_jobs.c.key_id,
    "user": ended_jobs.c.end_user,
    "model": ended_jobs.c.family,
    "day": ended_jobs.c.day,
}
METADATA_GROUP = "metadata."  # followed by a key, it names the group of that key's value
AMOUNTS = ("cost", "replica_seconds", "gpu_seconds")  # the fields that are summed
DECIMALS = 6  # amounts are rounded to this many decimals


class UsageRow(TypedDict):
    """Holds what a group of jobs has used.

    `tenant`, `key`, `user`, `model` and `day` are present only if they are in `group_by`. `key_name` comes with `key`.
    A group `metadata.KEY` adds a field of that name, which is null for jobs without the key.
    """

    tenant: NotRequired[str]
    key: NotRequired[Annotated[str | None, Field(description="The id of the API key.")]]
    key_name: NotRequired[str | None]
    user: NotRequired[Annotated[str | None, Field(description="The request's `user`.")]]
    model: NotRequired[str]
    day: NotRequired[Annotated[str, Field(description="Such as 2026-11-30, in UTC.")]]
    completed: int
    failed: int
    cancelled: int
    # The unit of `cost` is 1000 tokens that pass through a network. Tokens of a more expensive network count more.
    cost: Annotated[float, Field(description="Predicted work; of cancelled jobs the part done.")]
    replica_seconds: float
    gpu_seconds: float
    money: Annotated[float | None, Field(description="Null if no GPU price is configured.")]


@dataclass(frozen=True)
class UsageQuery:
    """Asks for the usage from `since` up to `until` (excluded), in Unix seconds.

    `group_by` has keys of GROUPS, or names that begin with METADATA_GROUP. `filters` has arguments of `match_names`.
    """

    since: float
    until: float
    group_by: Sequence[str]
    filters: Mapping[str, str]


def report_columns(group_by: Sequence[str]) -> list[str]:
    """Return the fields of a report's rows, in order."""
    groups = list(group_by)
    if "key" in groups:
        groups.insert(groups.index("key") + 1, "key_name")
    return [*groups, *FINAL, *AMOUNTS, "money"]


def read_usage(
    database: Database,
    query: UsageQuery,
    gpu_hour_price: float | None,
) -> list[UsageRow]:
    """Return a row for each group, sorted. Raises InvalidRequestError if there are too many."""
    with database.read() as connection:
        found = connection.execute(_select_sums(query).limit(MAX_ROWS + 1)).mappings().all()
        key_names = {key.id: key.name for key in connection.execute(select(api_keys.c.id, api_keys.c.name))}
    if len(found) > MAX_ROWS:
        error = f"group_by {','.join(query.group_by)} gives more than {MAX_ROWS} rows"
        way_out = "use fewer groups, a shorter period or a filter"
        raise InvalidRequestError(f"{error}; {way_out}", field="group_by")
    columns = report_columns(query.group_by)

    def describe(sums: Mapping[Any, Any]) -> UsageRow:
        groups = {name: sums[f"group_{index}"] for index, name in enumerate(query.group_by)}
        row = {**sums, **groups, **{name: round(float(sums[name] or 0), DECIMALS) for name in AMOUNTS}}
        if "key" in row:
            row["key_name"] = key_names.get(row["key"])
        if "day" in row:
            row["day"] = (EPOCH + timedelta(days=row["day"])).isoformat()
        if gpu_hour_price is not None:
            row["money"] = round(row["gpu_seconds"] * gpu_hour_price / HOUR, DECIMALS)
        return cast(UsageRow, {name: row.get(name) for name in columns})

    # Sorted here, since the two databases order texts and nulls differently.
    return sorted(
        map(describe, found),
        key=lambda row: [row.get(name) or "" for name in query.group_by],
    )


def _select_sums(query: UsageQuery) -> Select[*tuple[Any, ...]]:
    job = ended_jobs.c
    step = ended_steps.c
    days = (int(query.since // DAY), int(query.until // DAY))  # for the indexes
    once = func.coalesce(step.place, 0) == 0  # the join repeats a job for each of its steps
    joined = ended_jobs.outerjoin(ended_steps, step.job == job.id)
    groups: list[ColumnElement[Any]] = []
    for name in query.group_by:
        if name in GROUPS:
            groups.append(GROUPS[name])
            continue
        values = ended_metadata.alias()
        joined = joined.outerjoin(values, and_(values.c.job == job.id, values.c.key == name.removeprefix(METADATA_GROUP)))
        groups.append(values.c.value)
    return (
        select(
            *(group.label(f"group_{index}") for index, group in enumerate(groups)),  # a client's text is no name for a column
            *(func.count().filter(once, job.status == status).label(status) for status in FINAL),
            func.sum(job.cost).filter(once).label("cost"),
            func.sum(step.run_seconds).label("replica_seconds"),
            func.sum(step.run_seconds * step.gpus).label("gpu_seconds"),
        )
        .select_from(joined)
        .where(job.day.between(*days), job.ended_at >= query.since, job.ended_at < query.until)
        .where(match_names(ended_jobs, **query.filters))
        .group_by(*groups)
    )
