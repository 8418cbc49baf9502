"""Implement `aiprod storage`, which repairs and cleans up the artifact store.

The job database and its artifact store are paired: each records the other, and the server refuses to start with a mismatched pair.

- `adopt` makes a new pair, for example of an existing store and a new database after the old database was lost.
- `prune` deletes files that the database does not know.
- `expire` deletes old videos.
"""

import sys
from typing import Annotated

import typer

from aiprod.cli.exits import FAILED, AsJson, err, print_json, print_result
from aiprod.cli.groups import group
from aiprod.cli.serving.keys import Config, find_storage, open_storage
from aiprod.cli.terminal import print_fields
from aiprod.default_config import DEFAULT_CONFIG
from aiprod_components.errors import InvalidRequestError

storage = group("storage", help="Free space in the artifact store, or repair it after the store or the database was lost or restored.")


@storage.command()
def adopt(config: Config = DEFAULT_CONFIG, as_json: AsJson = False) -> None:
    """Let the server start on a database and an artifact store that do not belong together.

    No file is deleted. Afterwards, a server that uses the store's former database cannot start with this store,
    and a running one deletes nothing from it. So never run this for a copy of a database on the original's store.
    """
    opened = open_storage(config)
    opened.pairing.adopt()
    url = opened.artifacts.url
    database = opened.database.name
    print_result(f"the artifact store {url} now belongs to {database}", {"artifacts": url, "database": database}, as_json=as_json)


@storage.command()
def prune(
    dry_run: Annotated[bool, typer.Option("--dry-run", help="Count, and change nothing.")] = False,
    yes: Annotated[bool, typer.Option("--yes", "-y", help="Do not ask. Needed in a script.")] = False,
    config: Config = DEFAULT_CONFIG,
    as_json: AsJson = False,
) -> None:
    """Delete the stored videos, files and results that the database does not know.

    Such files remain when a database was lost, or was restored from an older backup. Only files that AIPROD has named are deleted.
    """
    if not (dry_run or yes or sys.stdin.isatty()):
        raise InvalidRequestError("a deletion cannot be undone; add --yes, or --dry-run to count first", field="yes")
    from deployments.results.unknown_files import delete_unknown, find_unknown

    opened = open_storage(config)
    if opened.database.read_identity() is None:
        error = f"no server has started with the job database {opened.database.name}, so it knows no file"
        raise InvalidRequestError(f"{error}; run this with the server's --config and AIPROD_DATA", field="config")
    opened.pairing.check()
    found = find_unknown(opened)
    counts = {"videos": len(found.videos), "files": len(found.files), "results": len(found.results)}
    if as_json:
        print_json({**counts, "video_ids": sorted(found.videos)})
    else:
        print_fields((name, str(count)) for name, count in counts.items())
    if dry_run or not any(counts.values()):
        return
    if not (yes or typer.confirm(f"Delete these from {opened.artifacts.url}? This cannot be undone.", err=True)):
        raise typer.Exit(FAILED)
    delete_unknown(opened, found)
    err.say("deleted")


@storage.command()
def expire(
    days: Annotated[int, typer.Option(min=0, max=36_500, help="Keep the jobs of so many days.", show_default=False)],
    dry_run: Annotated[bool, typer.Option("--dry-run", help="Count, and change nothing.")] = False,
    yes: Annotated[bool, typer.Option("--yes", "-y", help="Do not ask. Needed in a script.")] = False,
    config: Config = DEFAULT_CONFIG,
    as_json: AsJson = False,
) -> None:
    """Let the old jobs of all tenants expire now, with their videos. The server then deletes them.

    It takes drafts and failed jobs too. Days count from a job's end, and in a batch from the end of its window.
    """
    if not (dry_run or yes or sys.stdin.isatty()):
        raise InvalidRequestError("a deletion cannot be undone; add --yes, or --dry-run to count first", field="yes")
    from deployments.results.erasure import ROWS_AT_ONCE

    opened = find_storage(config)
    if opened is None:
        raise InvalidRequestError("there is no job database; run this with the server's --config and AIPROD_DATA", field="config")
    ids = opened.jobs.older_than(days * 86_400)
    print_result(f"jobs older than {days} days: {len(ids)}", {"jobs": len(ids)}, as_json=as_json)
    if dry_run or not ids:
        return
    if not (yes or typer.confirm(f"Delete these of {opened.database.name}, with their videos? This cannot be undone.", err=True)):
        raise typer.Exit(FAILED)
    for start in range(0, len(ids), ROWS_AT_ONCE):
        opened.database.run_deletion(opened.jobs.expire, ids[start : start + ROWS_AT_ONCE])
    err.say("they have expired; a running server begins to delete them within a minute")
