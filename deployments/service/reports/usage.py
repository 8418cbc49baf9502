"""Answer a request for usage (job counts, cost and GPU time) as JSON or CSV, limited to what the caller may see."""

import csv
import io
import time
from typing import Annotated, Literal, TypedDict

from pydantic import BaseModel, Field

from aiprod_components.errors import InvalidRequestError, shown
from deployments.config.settings import AnalyticsArgs
from deployments.jobs.analytics import DAY
from deployments.jobs.db.database import Database
from deployments.jobs.usage import GROUPS, METADATA_GROUP, UsageQuery, UsageRow, read_usage, report_columns
from deployments.service.auth import Caller
from deployments.service.filters import TIME_FORMATS, KeyId, Name, read_period, stored_name, visible_tenant
from deployments.service.parsing.model_names import ModelNames
from deployments.service.reports.query_queue import ReportQueue

DEFAULT_PERIOD_DAYS = 30  # the default length of a report's period
GROUP_NAMES = f"{', '.join(GROUPS)}, {METADATA_GROUP}KEY"
MAX_METADATA_GROUPS = 4  # each is a join
FORMULA_STARTS = ("=", "+", "-", "@")  # spreadsheets run a CSV cell that starts with one of these as a formula


class UsageFields(BaseModel):
    """The query of a request for usage."""

    since: Name | None = Field(
        default=None,
        description=f"The start: {TIME_FORMATS}. Default: {DEFAULT_PERIOD_DAYS} days before the end.",
    )
    until: Name | None = Field(
        default=None,
        description="The end of the period. A month or a day is included in full: 2026-11 covers all of November. Default: today.",
    )
    group_by: list[str] = Field(
        default=["tenant", "key", "user"],
        description=f"Some of {GROUP_NAMES}; repeated, or with commas.",
    )
    tenant: Name | None = Field(default=None, description="Count only this tenant's jobs.")
    key: KeyId | None = Field(default=None, description="Count only the jobs of this key id.")
    user: Name | None = Field(default=None, description="Count only this end user's jobs.")
    model: Name | None = Field(default=None, description="Count only this model's jobs.")
    format: Literal["json", "csv"] = Field(default="json", description="The form of the answer.")


class UsageReport(TypedDict):
    """The usage of the jobs that ended from `since` up to `until` (excluded). Both are in seconds since 1970."""

    object: Literal["usage"]
    since: float
    until: float
    columns: Annotated[list[str], Field(description="The fields of each row, in order.")]
    gpu_hour_price: float | None
    warnings: list[str]
    data: list[UsageRow]


class UsageService:
    """Makes reports of usage. Raises AiprodErrors only."""

    def __init__(self, args: AnalyticsArgs, database: Database, names: ModelNames) -> None:
        self._names = names
        self._args = args
        self._database = database
        self._queue = ReportQueue()

    async def report(self, options: UsageFields, *, caller: Caller) -> UsageReport:
        """Return the usage of the caller's tenant, or for an admin that of all tenants."""
        tomorrow = (time.time() // DAY + 1) * DAY
        since, until = read_period(options.since, options.until)
        if until is None:
            until = max(tomorrow, since or 0.0)
        if since is None:
            since = until - DEFAULT_PERIOD_DAYS * DAY
        filters = _read_filters(options, caller)
        if model := stored_name(options.model, self._names):
            filters["model"] = model
        query = UsageQuery(since, until, _read_groups(options.group_by), filters)
        price = self._args.gpu_hour_price
        rows = await self._queue.run(read_usage, self._database, query, price, tenant=caller.tenant)
        days = self._args.kept_days
        warning = f"only the last {days} days are kept (analytics.kept_days); earlier jobs are missing"
        return {
            "object": "usage",
            "since": since,
            "until": until,
            "columns": report_columns(query.group_by),
            "gpu_hour_price": price,
            "warnings": [warning] if since < tomorrow - days * DAY else [],
            "data": rows,
        }


def to_csv(report: UsageReport) -> str:
    """Write a report's rows below a header, as RFC 4180 has it."""
    text = io.StringIO()
    csv.writer(text).writerow(report["columns"])
    rows = (map(_guard_cell, row.values()) for row in report["data"])
    csv.writer(text, quoting=csv.QUOTE_NONNUMERIC).writerows(rows)
    return text.getvalue()


def _guard_cell(value: object) -> object:
    """Put an apostrophe before a text that a spreadsheet would run as a formula."""
    is_formula = isinstance(value, str) and value.lstrip().startswith(FORMULA_STARTS)
    return f"'{value}" if is_formula else value


def _read_groups(texts: list[str]) -> list[str]:
    names = [name.strip() for text in texts for name in text.split(",")]
    for name in names:
        if name not in GROUPS and not name.startswith(METADATA_GROUP):
            raise InvalidRequestError(f"group_by must be some of {GROUP_NAMES}, got {shown(name)}", field="group_by")
    if (count := len(set(names) - GROUPS.keys())) > MAX_METADATA_GROUPS:
        raise InvalidRequestError(f"group_by takes at most {MAX_METADATA_GROUPS} keys of metadata, got {count}", field="group_by")
    return list(dict.fromkeys(names))


def _read_filters(query: UsageFields, caller: Caller) -> dict[str, str]:
    filters = query.model_dump(include=set(GROUPS), exclude_none=True)
    tenant = visible_tenant(query.tenant, caller)
    return filters if tenant is None else {**filters, "tenant": tenant}
