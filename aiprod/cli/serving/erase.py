"""Implement `aiprod tenants erase`, which deletes all stored data of a tenant, or of some of its end users."""

import sys
from typing import TYPE_CHECKING, Annotated

import typer

from aiprod.cli.exits import FAILED, AsJson, err, print_json, warn
from aiprod.cli.serving.keys import Config, TenantName, open_storage, require_tenant, tenants
from aiprod.cli.terminal import print_fields
from aiprod.default_config import DEFAULT_CONFIG
from aiprod_components.errors import InvalidRequestError
from aiprod_components.names import show_name

if TYPE_CHECKING:  # SQLAlchemy takes seconds to import
    from deployments.erasure import FoundData
    from deployments.storage.stores import Storage

Users = Annotated[
    list[str] | None,
    typer.Option("--user", help="Erase only this end user, and keep the tenant. Can be repeated."),
]


@tenants.command()
def erase(
    tenant: TenantName,
    users: Users = None,
    dry_run: Annotated[bool, typer.Option("--dry-run", help="Count, and change nothing.")] = False,
    yes: Annotated[bool, typer.Option("--yes", "-y", help="Do not ask. Needed in a script.")] = False,
    rewrite: Annotated[bool, typer.Option(help="Rewrite SQLite's file, so that no text stays in it. Writers wait meanwhile.")] = True,
    config: Config = DEFAULT_CONFIG,
    as_json: AsJson = False,
) -> None:
    """Erase a tenant or an end user: jobs and what was made from them, files, batches and webhooks.

    Usage records stay, without the end users' names. A tenant's keys and limits are deleted.
    """
    if not (dry_run or yes or sys.stdin.isatty()):
        raise InvalidRequestError("an erasure cannot be undone; add --yes, or --dry-run to count first", field="yes")
    storage = open_storage(config)
    require_tenant(storage, tenant)
    from deployments.erasure import Erasure

    erasure = Erasure(storage, tenant, users or ())
    found = erasure.survey()  # finds what would be erased, and changes nothing
    key_count = None if users else len(storage.keys.list(tenant))  # API keys are erased only with the whole tenant
    counts = _count(found, keys=key_count)
    if as_json:
        print_json(counts)
    else:
        print_fields((name, str(count)) for name, count in counts.items())
    for user in erasure.find_similar_users():
        warn(f"warning: the end user {show_name(user)} stays; if that is the same person, add it as another --user")
    for file in found.shared_files:
        warn(f"warning: {file} stays, since other requests use it too; its tenant can delete it")
    for backup in storage.database.backups.find() if storage.database.backups else ():
        err.say(f"an erasure also deletes {backup}, the database's copy from before its migration")
    target = f"tenant {show_name(tenant)}"
    target = f"end user {', '.join(map(show_name, users))} of {target}" if users else f"all of {target}"
    if dry_run:
        err.say(f"this would erase {target}")
        return
    if not (yes or typer.confirm(f"Erase {target}? This cannot be undone.", err=True)):
        raise typer.Exit(FAILED)
    erasure.erase(found)
    _clear_database_files(storage, rewrite=rewrite)
    err.say(f"erased {target}")
    if users:  # a search for such files would list the whole store
        err.say("if the database was ever restored from a backup, also run `aiprod storage prune`, for the files that are newer")
    else:
        _report_unknown(storage)


def _count(found: "FoundData", *, keys: int | None) -> dict[str, int]:
    """Count what is erased. Only a whole tenant has `keys`."""
    if keys is None:
        own = {"derived_jobs": found.derived, "batch_lines": found.lines.count()}
    else:
        own = {"batches": len(found.batches), "keys": keys}
    return {"jobs": len(found.jobs), **own, "files": len(found.files), "webhooks": found.webhooks}


def _report_unknown(storage: "Storage") -> None:
    """Name the files that no erasure can find, since the database does not know whose they are."""
    from deployments.results.unknown_files import find_unknown

    unknown = find_unknown(storage)
    if unknown.videos or unknown.files or unknown.results:
        counts = f"{len(unknown.videos)} videos, {len(unknown.files)} files and {len(unknown.results)} results"
        warn(f"warning: the store has {counts} whose owners the database does not know; `aiprod storage prune` deletes them")


def _clear_database_files(storage: "Storage", *, rewrite: bool) -> None:
    if storage.database.space is None:
        warn("PostgreSQL keeps deleted rows in its files until VACUUM FULL, and in its WAL until that is recycled")
    elif rewrite:
        storage.database.space.rewrite()
    else:
        warn(f"SQLite's files may keep copies of the erased texts; in a quiet hour, run: {storage.database.space.rewrite_command}")
