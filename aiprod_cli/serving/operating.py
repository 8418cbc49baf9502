"""`aiprod operator …`: the jobs of all tenants, through the API of a running server"""

import sys
import time
from collections.abc import Callable, Mapping, Sequence
from functools import partial
from typing import Annotated

import typer

from aiprod_cli.exits import FAILED, AsJson, ServerUrl, err, group, print_json
from aiprod_cli.serving import filters
from aiprod_cli.serving.drain import POLL_SECONDS
from aiprod_cli.terminal import job_facts, moment, print_facts, print_rows
from aiprod_client import Client, JobFilter, Retries
from aiprod_client.operating import Record
from aiprod_client.responses import video_of
from aiprod_components.errors import ConflictError

operator = group("operator", help="See, cancel and retry all tenants' jobs, and pause the server.")

Ids = Annotated[
    list[str] | None,
    typer.Argument(metavar="[ID]...", help="Only these jobs.", show_default=False),
]
All = Annotated[bool, typer.Option("--all", help="Needed if no ID and no filter is given.")]
DryRun = Annotated[bool, typer.Option("--dry-run", help="Count the jobs, and change nothing.")]
Yes = Annotated[bool, typer.Option("--yes", "-y", help="Do not ask in a terminal.")]
Limit = Annotated[int, typer.Option(min=1, max=100, help="How many lines.")]
After = Annotated[str | None, typer.Option(metavar="ID", help="Begin after this line.")]


@operator.command("status")
def show_status(server: ServerUrl = None, as_json: AsJson = False) -> None:
    """Show whether jobs are started, whose jobs wait, and why jobs have failed."""
    with _client(server) as client:
        status = client.operator_status()
    if as_json:
        print_json(status)
        return
    typer.echo(_describe_state(status))
    for rows in filter(None, (status["tenants"], status["failures"])):
        typer.echo()
        print_rows(list(rows[0]), [list(map(str, row.values())) for row in rows])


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
    """List the jobs of all tenants, the newest first."""
    where = JobFilter(tenant, key, user, model, status, error, since, until)
    with _client(server) as client:
        page = client.list_jobs(where, limit=limit, after=after)
    _print_page(page, _job_line, spare=("user", "made", "model"), as_json=as_json)


@operator.command()
def show(
    video: Annotated[str, typer.Argument(metavar="ID", help="The job's id.", show_default=False)],
    server: ServerUrl = None,
    as_json: AsJson = False,
) -> None:
    """Show a job of any tenant."""
    with _client(server) as client:
        job = client.retrieve_job(video)
    if as_json:
        print_json(job)
        return
    facts = job_facts(video_of(job))
    facts += [(name, str(job[name])) for name in ("tenant", "key", "user", "attempts") if job[name]]
    facts += [(name, moment(job[name])) for name in ("ended_at", "retried_at") if job[name]]
    print_facts(facts)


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
        act = partial(client.cancel_jobs, where, ids=ids or None, all=every)
        _change(act, "cancelled", dry_run=dry_run, is_sure=yes or bool(ids), as_json=as_json)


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
        act = partial(client.retry_jobs, where, ids=ids or None, all=every)
        _change(act, "retried", dry_run=dry_run, is_sure=yes or bool(ids), as_json=as_json)


@operator.command()
def pause(
    wait: Annotated[bool, typer.Option("--wait", help="Return when no job runs.")] = False,
    server: ServerUrl = None,
) -> None:
    """Start no more jobs, also after a restart. Running ones finish, and new ones wait."""
    with _client(server) as client:
        typer.echo(_describe_state(client.set_paused(True)))
        if wait:
            _wait_until_idle(client)
            typer.echo("no job runs")


@operator.command()
def resume(server: ServerUrl = None) -> None:
    """End a pause."""
    with _client(server) as client:
        typer.echo(_describe_state(client.set_paused(False)))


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
        page = client.operator_log(action=action, limit=limit, after=after)
    _print_page(page, _act_line, spare=("key_name",), as_json=as_json)


def _client(server: str | None) -> Client:
    return Client(server, retries=Retries(most=1))


def _wait_until_idle(client: Client) -> None:
    while True:
        time.sleep(POLL_SECONDS)  # first: a claim may have been under way
        status = client.operator_status()
        if not status["paused"]:
            raise ConflictError("the queue was resumed; `aiprod operator log` says by whom")
        if not status["claimed_jobs"]:
            return


def _change(
    act: Callable[..., Record],
    verb: str,
    *,
    dry_run: bool,
    is_sure: bool,
    as_json: bool,
) -> None:
    """Cancel or retry jobs. A person at a terminal sees their number first."""
    if not (dry_run or is_sure) and sys.stdin.isatty():
        counted = act(dry_run=True)
        question = f"{_count(counted)} will be {verb}. Go on?"
        if (counted["jobs"] or counted["batches"]) and not typer.confirm(question, err=True):
            raise typer.Exit(FAILED)
    result = act(dry_run=dry_run)
    if as_json:
        print_json(result)
    else:
        typer.echo(f"{_count(result)} would be {verb}" if dry_run else f"{_count(result)} {verb}")


def _count(result: Record) -> str:
    jobs = "1 job" if result["jobs"] == 1 else f"{result['jobs']} jobs"
    batches = "1 batch" if result["batches"] == 1 else f"{result['batches']} batches"
    return f"{jobs} and {batches}" if result["batches"] else jobs


def _describe_state(status: Record) -> str:
    lines: list[str] = []
    if status["paused"]:
        lines.append(f"paused since {moment(status['paused_at'])}, until `aiprod operator resume`")
    if status["draining"]:
        lines.append("this cluster is drained, until `aiprod drain --undo`")
    state = "\n".join(lines) or "the server starts jobs"
    return f"{state}\njobs being worked on: {status['claimed_jobs']}"


def _print_page(
    page: Record,
    line_of: Callable[[Record], Mapping[str, str]],
    *,
    spare: Sequence[str],
    as_json: bool,
) -> None:
    if as_json:
        print_json(page)
    elif lines := [line_of(record) for record in page["data"]]:
        print_rows(list(lines[0]), [list(line.values()) for line in lines], spare=spare)
        if page["has_more"]:
            err.say(f"there are more: --after {page['last_id']}")
    else:
        err.say("there are none")


def _job_line(job: Record) -> dict[str, str]:
    return {
        "id": job["id"],
        "tenant": job["tenant"],
        "user": job["user"] or "-",
        "status": f"failed: {job['error']['code']}" if job["error"] else job["status"],
        "made": moment(job["created_at"]),
        "model": job["model"],
        "prompt": job["prompt"],
    }


def _act_line(act: Record) -> dict[str, str]:
    return {
        "time": moment(act["created_at"]),
        "key": act["key"] or "-",
        "key_name": act["key_name"] or "-",
        "action": act["action"],
        "changed": str(len(act["changed"])),
        "selection": " ".join(f"{name}={value}" for name, value in act["selection"].items()),
    }
