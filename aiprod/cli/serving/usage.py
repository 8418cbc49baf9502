"""Implement `aiprod usage`, which reports the usage of tenants, keys and end users in a period."""

import csv
import io
import sys
from typing import Annotated

import typer

from aiprod.cli.exits import AsJson, ServerUrl, err, print_json, warn
from aiprod.cli.serving import filters
from aiprod.cli.terminal import one_line, print_rows
from aiprod_client import Client, JobFilter, Retries
from aiprod_components.errors import InvalidRequestError
from aiprod_components.names import show_name

NO_USAGE_MESSAGE = "no such job has ended in this period"

GroupBy = Annotated[
    list[str] | None,
    typer.Option(help="Group the usage by one or more of tenant,key,user,model,day,metadata.KEY. [default: tenant,key,user]"),
]


def usage(
    since: filters.Since = None,
    until: filters.Until = None,
    group_by: GroupBy = None,
    tenant: filters.Tenant = None,
    key: filters.Key = None,
    user: filters.User = None,
    model: filters.Model = None,
    server: ServerUrl = None,
    as_csv: Annotated[bool, typer.Option("--csv", help="Print CSV.")] = False,
    as_json: AsJson = False,
) -> None:
    """Report the usage of a period, by default the last 30 days.

    An API key with the scope admin or operator sees all tenants. Any other key sees only its own tenant.
    """
    if as_csv and as_json:
        raise InvalidRequestError("--csv excludes --json; leave one out", field="csv")
    with Client(server, retries=Retries(most=1)) as client:
        job_filter = client.resolve_names(JobFilter(tenant, key, user, model, since=since, until=until))
        if as_csv:
            text = client.usage_csv(job_filter, group_by=group_by or ())
            typer.echo(_for_a_terminal(text) if sys.stdout.isatty() else text.encode(), nl=False)
            if len(text.splitlines()) == 1:  # only the header line
                err.say(NO_USAGE_MESSAGE)
            # The CSV has no place for the report's warnings, so a second request fetches them as JSON.
            for warning in client.usage(job_filter, group_by=("model",))["warnings"]:
                warn(warning)
            return
        report = client.usage(job_filter, group_by=group_by or ())
    if as_json:
        print_json(report)
    elif report["data"]:
        rows = [[_cell(name, row[name]) for name in report["columns"]] for row in report["data"]]
        print_rows(report["columns"], rows, optional_columns=("replica_seconds", "cancelled"))
    else:
        err.say(NO_USAGE_MESSAGE)
    for warning in report["warnings"]:
        warn(warning)


def _for_a_terminal(text: str) -> str:
    """Return CSV with each row on one line."""
    rows = csv.reader(io.StringIO(text, newline=""))
    written = io.StringIO()
    csv.writer(written, lineterminator="\n").writerows(map(one_line, row) for row in rows)
    return written.getvalue()


def _cell(column: str, value: object) -> str:
    if column in ("tenant", "user") and value:
        return show_name(str(value))
    if isinstance(value, float):
        return f"{value:.2f}"
    return "-" if value in (None, "") else str(value)
