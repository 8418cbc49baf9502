"""Implement `aiprod operator`, which manages the jobs of all tenants through the API of a running server."""

import sys
import time
from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass
from datetime import UTC, datetime
from functools import partial
from typing import Annotated, Any

import typer

from aiprod.cli.exits import FAILED, AsJson, Refusals, ServerUrl, err, json_result, print_json
from aiprod.cli.groups import group
from aiprod.cli.serving import filters
from aiprod.cli.serving.drain import POLL_SECONDS
from aiprod.cli.terminal import format_time, job_fields, print_fields, print_rows
from aiprod.cli.videos.ids import ID_HELP, expand_act_id, expand_job_id
from aiprod_client import Client, JobFilter, Retries
from aiprod_client.operator_api import Record
from aiprod_client.responses import video_of
from aiprod_client.video import COMPLETED, FINAL
from aiprod_components.errors import ConflictError
from aiprod_components.names import show_name

operator = group("operator", help="See, cancel and retry all tenants' jobs, and pause the server.")

Ids = Annotated[
    list[str] | None,
    typer.Argument(metavar="[ID]...", help=f"Only these jobs: the id of each, {ID_HELP}.", show_default=False),
]
# --all confirms that a command is meant for every job.
All = Annotated[bool, typer.Option("--all", help="Needed if no ID and no filter is given.")]
DryRun = Annotated[bool, typer.Option("--dry-run", help="Count the jobs, and change nothing.")]
Yes = Annotated[bool, typer.Option("--yes", "-y", help="Do not ask in a terminal.")]
# --limit and --after page through a table of jobs or of audit log entries. Each line of the table has an id.
Limit = Annotated[int, typer.Option(min=1, max=100, help="How many lines.")]
After = Annotated[str | None, typer.Option(metavar="ID", help="Begin after this line.")]


@dataclass(frozen=True)
class BulkAction:
    """Describes a bulk action on jobs: cancel or retry."""

    send: Callable[..., Record]  # the client's method that performs the action
    verb: str  # its past participle for messages, such as "cancelled"
    find_obstacle: Callable[[Record], str | None]  # returns why the action cannot apply to a job, or None if it can


@operator.command("status")
def show_status(server: ServerUrl = None, as_json: AsJson = False) -> None:
    """Show whether jobs are started, whose jobs wait, and why jobs have failed."""
    with _client(server) as client:
        status = client.operator_status()
    if as_json:
        print_json(status)
        return
    typer.echo(_describe_state(status))
    # Print one table for the tenants and one for the failures. Skip an empty table.
    for rows in filter(None, (status["tenants"], status["failures"])):
        typer.echo()
        column_names = list(rows[0])
        cells = [[_cell(name, value) for name, value in row.items()] for row in rows]
        print_rows(column_names, cells)


@operator.command("jobs")
def list_jobs(
    tenant: filters.Tenant = None,
    key: filters.Key = None,
    user: filters.User = None,
    model: filters.Model = None,
    status: filters.Status = None,
    error: filters.Error = None,
    since: filters.Since = None,
    until: filters.Until = None,
    limit: Limit = 20,
    after: After = None,
    server: ServerUrl = None,
    as_json: AsJson = False,
) -> None:
    """List the jobs of all tenants, the newest first. The time is that of a job's end, or of a live job's creation."""
    with _client(server) as client:
        where = client.resolve_names(JobFilter(tenant, key, user, model, status, error, since, until))
        page = client.list_jobs(where, limit=limit, after=after and expand_job_id(client, after, where))
    _print_page(page, _job_line, optional_columns=("user", "time", "model"), as_json=as_json)


@operator.command()
def show(
    video: Annotated[str, typer.Argument(metavar="ID", help=f"The job's id, {ID_HELP}.", show_default=False)],
    server: ServerUrl = None,
    as_json: AsJson = False,
) -> None:
    """Show a job of any tenant."""
    with _client(server) as client:
        job = client.retrieve_job(expand_job_id(client, video))
    if as_json:
        print_json(job)
        return
    facts = job_fields(video_of(job))
    facts += [(name, _cell(name, job[name])) for name in ("tenant", "key", "user", "attempts") if job[name]]
    facts += [(name, format_time(job[name])) for name in ("ended_at", "retried_at") if job[name]]
    print_fields(facts)


@operator.command()
def cancel(
    ids: Ids = None,
    tenant: filters.Tenant = None,
    key: filters.Key = None,
    user: filters.User = None,
    model: filters.Model = None,
    status: filters.Status = None,
    since: filters.Since = None,
    until: filters.Until = None,
    every: All = False,
    dry_run: DryRun = False,
    yes: Yes = False,
    server: ServerUrl = None,
    as_json: AsJson = False,
) -> None:
    """Cancel live jobs. With no other filter than --tenant or --key, their batches end too."""
    where = JobFilter(tenant, key, user, model, status, None, since, until)
    with _client(server) as client:
        change = BulkAction(partial(client.cancel_jobs, all=every), "cancelled", _why_not_cancelled)
        _run(client, change, where, ids, dry_run=dry_run, yes=yes, as_json=as_json)


@operator.command()
def retry(
    ids: Ids = None,
    tenant: filters.Tenant = None,
    key: filters.Key = None,
    user: filters.User = None,
    model: filters.Model = None,
    status: filters.Status = None,
    error: filters.Error = None,
    since: filters.Since = None,
    until: filters.Until = None,
    every: All = False,
    dry_run: DryRun = False,
    yes: Yes = False,
    server: ServerUrl = None,
    as_json: AsJson = False,
) -> None:
    """Return failed jobs to the queue, under their own ids. Jobs of batches are left out.

    Cancelled and refused jobs need their ids, --status cancelled or --error moderation_blocked.
    """
    where = JobFilter(tenant, key, user, model, status, error, since, until)
    with _client(server) as client:
        change = BulkAction(partial(client.retry_jobs, all=every), "retried", _why_not_retried)
        _run(client, change, where, ids, dry_run=dry_run, yes=yes, as_json=as_json)


@operator.command()
def pause(
    wait: Annotated[bool, typer.Option("--wait", help="Return when no job runs.")] = False,
    server: ServerUrl = None,
    as_json: AsJson = False,
) -> None:
    """Start no more jobs, also after a restart. Running ones finish, and new ones wait."""
    with _client(server) as client, json_result(as_json) as status:
        status.update(client.set_paused(True))
        typer.echo(_describe_state(status))
        if wait:
            status.update(_wait_until_idle(client))
            typer.echo("no job runs")


@operator.command()
def resume(server: ServerUrl = None, as_json: AsJson = False) -> None:
    """End a pause."""
    with _client(server) as client, json_result(as_json) as status:
        status.update(client.set_paused(False))
        typer.echo(_describe_state(status))


@operator.command("log")
def show_log(
    action: Annotated[str | None, typer.Option(help="Only such acts, as cancel or retry.")] = None,
    limit: Limit = 20,
    after: After = None,
    server: ServerUrl = None,
    as_json: AsJson = False,
) -> None:
    """List what operators have done, and with which key. --json has the ids of the changed jobs."""
    with _client(server) as client:
        page = client.operator_log(action=action, limit=limit, after=after and expand_act_id(client, after))
    _print_page(page, _act_line, optional_columns=("key_name",), as_json=as_json)


def _client(server: str | None) -> Client:
    return Client(server, retries=Retries(most=1))


def _wait_until_idle(client: Client) -> dict[str, Any]:
    while True:
        time.sleep(POLL_SECONDS)  # first: a claim may have been under way
        status = client.operator_status()
        if not status["paused"]:
            raise ConflictError("the queue was resumed; `aiprod operator log` says by whom")
        if not status["claimed_jobs"]:
            return status


def _run(
    client: Client,
    change: BulkAction,
    where: JobFilter,
    typed_ids: Sequence[str] | None,
    *,
    dry_run: bool,
    yes: bool,
    as_json: bool,
) -> None:
    """Cancel or retry jobs, and fail if one that was named by its id is not changed."""
    where = client.resolve_names(where)
    refusals = Refusals()
    if typed_ids:
        result = _change_named(client, change, where, typed_ids, refusals, dry_run=dry_run)
    else:
        must_ask = not (dry_run or yes) and sys.stdin.isatty()
        result = change.send(where, dry_run=dry_run, confirmed=_confirm(change, where) if must_ask else None)
    if as_json:
        print_json(result)
    else:
        typer.echo(f"{_count(result)} {'would be ' if dry_run else ''}{change.verb}")
    refusals.exit_if_any()


def _confirm(change: BulkAction, where: JobFilter) -> list[str]:
    """Ask a person at a terminal about the jobs and batches that match now, and return their ids."""
    counted = change.send(where, dry_run=True)
    if counted["jobs"] + counted["batches"] != len(counted["ids"]):
        raise ConflictError("this server is too old to change only the jobs that you confirm; upgrade it, or add --yes")
    question = f"{_count(counted)} will be {change.verb}. Go on?"
    if counted["ids"] and not typer.confirm(question, err=True):
        raise typer.Exit(FAILED)
    return counted["ids"]


def _change_named(
    client: Client,
    change: BulkAction,
    where: JobFilter,
    typed_ids: Sequence[str],
    refusals: Refusals,
    *,
    dry_run: bool,
) -> Record:
    """Change the jobs with these ids, and give the reason for each that stays as it is."""
    ids: list[str] = []
    for typed in typed_ids:
        with refusals.noting():
            ids.append(expand_job_id(client, typed, where))
    if not ids:  # without ids, a request would select by the filters alone
        return {"jobs": 0, "batches": 0, "ids": []}
    ids = list(dict.fromkeys(ids))
    result = change.send(where, ids=ids, dry_run=dry_run)
    if result["jobs"] == len(ids):
        return result
    for job_id in ids:
        # A dry run only counts, so each id needs one of its own.
        is_changed = change.send(where, ids=[job_id], dry_run=True)["jobs"] if dry_run else job_id in result["ids"]
        if not is_changed:
            with refusals.noting():
                reason = change.find_obstacle(client.retrieve_job(job_id)) or "it does not match the filters"
                refusals.add(f"{job_id} cannot be {change.verb}: {reason}")
    return result


def _why_not_cancelled(job: Record) -> str | None:
    return f"it has ended as {job['status']}" if job["status"] in FINAL else None


def _why_not_retried(job: Record) -> str | None:
    if job["status"] == COMPLETED or job["status"] not in FINAL:
        return f"it is {job['status']}, and only failed or cancelled jobs can be"
    if job["in_batch"]:
        return "it belongs to a batch, whose tenant must send its line again"
    has_expired = job["expires_at"] is not None and job["expires_at"] <= time.time()
    return "it has expired" if has_expired else None


def _count(result: Record) -> str:
    jobs = "1 job" if result["jobs"] == 1 else f"{result['jobs']} jobs"
    batches = "1 batch" if result["batches"] == 1 else f"{result['batches']} batches"
    return f"{jobs} and {batches}" if result["batches"] else jobs


def _describe_state(status: Record) -> str:
    lines: list[str] = []
    if status["paused"]:
        lines.append(f"paused since {format_time(status['paused_at'])}, until `aiprod operator resume`")
    if status["draining"]:
        lines.append("this cluster is drained, until `aiprod drain --undo`")
    held = ", ".join(map(show_name, status["held_tenants"]))
    if not lines:
        lines.append("the server starts jobs" + (", except those of held tenants" if held else ""))
    if held:
        lines.append(f"held, until `aiprod tenants set TENANT --max-running N`: {held}")
    return "\n".join([*lines, f"jobs being worked on: {status['claimed_jobs']}"])


def _print_page(
    page: Record,
    line_of: Callable[[Record], Mapping[str, str]],
    *,
    optional_columns: Sequence[str],
    as_json: bool,
) -> None:
    if as_json:
        print_json(page)
    elif lines := [line_of(record) for record in page["data"]]:
        print_rows(list(lines[0]), [list(line.values()) for line in lines], optional_columns=optional_columns)
        if page["has_more"]:
            err.say(f"there are more: --after {page['last_id']}")
    else:
        err.say("there are none")


def _cell(name: str, value: object) -> str:
    return show_name(str(value)) if name in ("tenant", "user") else str(value)


def _job_line(job: Record) -> dict[str, str]:
    return {
        "id": job["id"],
        "tenant": show_name(job["tenant"]),
        "user": show_name(job["user"] or "-"),
        "status": f"failed: {job['error']['code']}" if job["error"] else job["status"],
        # The time that --since and --until compare, in their zone.
        "time": datetime.fromtimestamp(job["ended_at"] or job["created_at"], UTC).isoformat(sep=" "),
        "model": job["model"],
        "prompt": job["prompt"],
    }


def _act_line(act: Record) -> dict[str, str]:
    return {
        "time": format_time(act["created_at"]),
        "key": act["key"] or "-",
        "key_name": act["key_name"] or "-",
        "action": act["action"],
        "changed": str(len(act["changed"])),
        "selection": " ".join(f"{name}={_cell(name, value)}" for name, value in act["selection"].items()),
    }
