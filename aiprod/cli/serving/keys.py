"""Implement `aiprod keys`, `tenants` and `webhooks`, which manage API keys, tenants' limits and undelivered webhooks.

These commands need no running server and no key. They open the job database directly, at the address in the Serve config.
"""

import sys
from collections.abc import Sequence
from dataclasses import asdict, replace
from enum import StrEnum
from pathlib import Path
from typing import TYPE_CHECKING, Annotated, Any

import typer

from aiprod.cli.durations import read_expires_in
from aiprod.cli.exits import FAILED, AsJson, err, print_json, print_result, warn
from aiprod.cli.groups import group
from aiprod.cli.terminal import format_time, print_rows
from aiprod.cli.videos.ids import ID_HELP, expand_id
from aiprod.default_config import DEFAULT_CONFIG
from aiprod_components.errors import AiprodError, InvalidRequestError, shown
from aiprod_components.names import find_flaw, find_look_alikes, show_name, suggest_name
from deployments.fast_imports import without_gc

if TYPE_CHECKING:  # Ray and SQLAlchemy take seconds to import
    from deployments.jobs.keys import KeyRecord
    from deployments.jobs.outbox import Delivery
    from deployments.storage.stores import Storage


class Scope(StrEnum):
    """What a key allows."""

    READ = "read"
    WRITE = "write"
    METRICS = "metrics"
    ADMIN = "admin"
    OPERATOR = "operator"


keys = group("keys", help="API keys and webhook secrets.")
tenants = group("tenants", help="Scheduling weights and limits of tenants.")
webhooks = group("webhooks", help="Webhooks that could not be delivered.")

TENANT_LIST_HINT = "`aiprod tenants list` shows their names"  # the hint in errors about a tenant's name

Config = Annotated[Path, typer.Option(help="The serve config of the server.")]
TenantName = Annotated[str, typer.Argument(metavar="TENANT", help="The tenant, who owns videos and keys.", show_default=False)]


@keys.command("create")
def create_key(
    tenant: TenantName,
    name: Annotated[str, typer.Option(help="A note on what the key is for.")] = "",
    scope: Annotated[list[Scope] | None, typer.Option(help="What the key allows. Can be repeated. [default: read and write]")] = None,
    expires_in: Annotated[
        str | None, typer.Option(metavar="TIME", help="When the key expires, such as 90d or 12h. [default: never]")
    ] = None,
    returning: Annotated[
        bool, typer.Option("--returning", help="Reuse an erased tenant's name. Use this only if the same customer has returned.")
    ] = False,
    config: Config = DEFAULT_CONFIG,
    as_json: AsJson = False,
) -> None:
    """Create an API key. It is printed once and not stored."""
    seconds = None if expires_in is None else read_expires_in(expires_in)
    storage = open_storage(config)
    notice = _admit_tenant(storage, tenant, is_returning=returning)  # a notice for the user, or None
    scopes = [one.value for one in scope or (Scope.READ, Scope.WRITE)]
    secret, record = storage.keys.create(tenant, name, scopes, seconds)
    if notice is not None:
        warn(notice)
    if as_json:
        print_json({"key": secret, **_key_as_json(record)})
        return
    err.say(f"{record.id} of {show_name(record.tenant)}; save the key now, it is not shown again")
    typer.echo(secret)


@keys.command("list")
def list_keys(
    tenant: Annotated[str | None, typer.Argument(metavar="[TENANT]", help="Only this tenant's keys.", show_default=False)] = None,
    config: Config = DEFAULT_CONFIG,
    as_json: AsJson = False,
) -> None:
    """List API keys, without their secrets."""
    storage = find_storage(config)
    if tenant is not None:
        require_tenant(storage, tenant)
    found = [] if storage is None else [_key_as_json(record) for record in storage.keys.list(tenant)]
    _print(found, as_json=as_json, missing="never", nothing="no keys", optional_columns=("created_at", "scopes", "name", "expires_at"))


@keys.command("revoke")
def revoke_key(
    key: Annotated[str, typer.Argument(metavar="ID", help=f"The key's id, {ID_HELP}.", show_default=False)],
    config: Config = DEFAULT_CONFIG,
    as_json: AsJson = False,
) -> None:
    """Revoke an API key."""
    storage = open_storage(config)
    ids = [record.id for record in reversed(storage.keys.list())]
    key = expand_id(key, ids, kind="key")
    was_valid = storage.keys.revoke(key)
    if key in ids:
        try:
            _record_revocations(storage, [key])
        except AiprodError:  # a leaked key must end even without the store, which a container's command does not know
            err.say("a running server records this in its artifact store within seconds; until then, restoring a backup would undo it")
    if not was_valid:
        error = f"{key} is revoked already" if key in ids else f"there is no key {shown(key)}"
        raise InvalidRequestError(f"{error}; `aiprod keys list` shows the keys", field="key")
    print_result(f"{key} is revoked", {"id": key, "revoked": True}, as_json=as_json)
    err.say(f"its jobs and batches go on; this ends them: aiprod operator cancel --key {key}")


@keys.command("clear")
def clear_keys(
    yes: Annotated[bool, typer.Option("--yes", "-y", help="Do not ask. Needed in a script.")] = False,
    config: Config = DEFAULT_CONFIG,
    as_json: AsJson = False,
) -> None:
    """Delete all API keys, so that the server can start without authentication."""
    if not (yes or sys.stdin.isatty()):
        raise InvalidRequestError("this ends the keys and links of all tenants, and cannot be undone; add --yes", field="yes")
    if not (yes or typer.confirm("Delete the API keys of all tenants? This cannot be undone.", err=True)):
        raise typer.Exit(FAILED)
    storage = find_storage(config)
    if storage is not None and storage.keys.has_any():  # first: no server can record a key once its row is gone
        _record_revocations(storage, [record.id for record in storage.keys.list()])
    count = 0 if storage is None else storage.keys.clear()
    print_result(f"keys deleted: {count}", {"deleted": count}, as_json=as_json)
    err.say("a running server still asks for keys; restart it without --keys and `keys: true`")


@keys.command("webhook-secret")
def webhook_secret(tenant: TenantName, config: Config = DEFAULT_CONFIG, as_json: AsJson = False) -> None:
    """Print the secret that a tenant's webhooks are signed with."""
    storage = open_storage(config)
    require_tenant(storage, tenant)
    secret = storage.webhook_secret(tenant)
    print_result(secret, {"tenant": tenant, "secret": secret}, as_json=as_json)


@tenants.command("set")
def set_tenant(
    tenant: TenantName,
    weight: Annotated[float | None, typer.Option(help="Share of the machines while other tenants wait too. [default: 1]")] = None,
    max_queued: Annotated[int | None, typer.Option(help="How many videos may wait at once.")] = None,
    max_running: Annotated[int | None, typer.Option(help="How many videos may be made at once.")] = None,
    max_cost_per_day: Annotated[float | None, typer.Option(help="What a day's videos may cost, in the units of `aiprod plan`.")] = None,
    reset: Annotated[bool, typer.Option("--reset", help="Set all other values back to the config's.")] = False,
    config: Config = DEFAULT_CONFIG,
    as_json: AsJson = False,
) -> None:
    """Set a tenant's weight and limits. Options that are left out keep their values."""
    storage = open_storage(config)
    from deployments.jobs.tenants import Tenant

    options = {"weight": weight, "max_queued": max_queued, "max_running": max_running, "max_cost_per_day": max_cost_per_day}
    given = {name: value for name, value in options.items() if value is not None}
    if not given:  # it would create a tenant, and set nothing
        require_tenant(storage, tenant)
    notice = _admit_tenant(storage, tenant)
    listed = {one.tenant: one for one in storage.tenants.list()}
    known = Tenant(tenant) if reset else listed.get(tenant, Tenant(tenant))
    changed = replace(known, **given)
    storage.tenants.put(changed)
    if as_json:
        print_json(asdict(changed))
    if notice is not None:
        warn(f"warning: {notice}")


@tenants.command("list")
def list_tenants(config: Config = DEFAULT_CONFIG, as_json: AsJson = False) -> None:
    """List the tenants that have settings, videos or keys."""
    storage = find_storage(config)
    found = [] if storage is None else [asdict(tenant) for tenant in storage.tenants.list()]
    _print(found, as_json=as_json, missing="default", nothing="no tenants")


@webhooks.command("list")
def list_webhooks(
    limit: Annotated[int, typer.Option(min=1, max=10_000, help="How many events.")] = 100,
    config: Config = DEFAULT_CONFIG,
    as_json: AsJson = False,
) -> None:
    """List events that could not be delivered, newest first, with the last error. They are kept for a week."""
    storage = find_storage(config)
    found = [] if storage is None else [_event_facts(delivery) for delivery in storage.outbox.given_up(limit)]
    optional_columns = ("traceparent", "created_at", "tries", "type", "tenant", "id")
    _print(
        found,
        as_json=as_json,
        missing="unknown",
        nothing="none: every webhook was delivered, or is still tried",
        optional_columns=optional_columns,
    )


def open_storage(config: Path) -> "Storage":
    with without_gc():
        from deployments.storage.admin import open_admin_storage

    return open_admin_storage(config)


def find_storage(config: Path) -> "Storage | None":
    with without_gc():
        from deployments.storage.admin import find_admin_storage

    return find_admin_storage(config)


def _record_revocations(storage: "Storage", ids: Sequence[str]) -> None:
    """Keep keys revoked after a restore. Raises ConfigError if the config names another store than the server's, and the store's errors."""
    storage.pairing.check()
    storage.revocations.record(ids)


def _tenant_names(storage: "Storage | None") -> set[str]:
    """Return the tenants' names, with those of erased ones that still have usage records."""
    from deployments.jobs.known_names import KnownNames
    from deployments.service.auth import LOCAL_TENANT

    return {LOCAL_TENANT, *(() if storage is None else KnownNames(storage.database).read("tenant"))}


def require_tenant(storage: "Storage | None", tenant: str) -> None:
    """Raise InvalidRequestError unless there is such a tenant."""
    if tenant not in (known := _tenant_names(storage)):
        _refuse_blank(tenant)
        way_out = suggest_name(tenant, known) or TENANT_LIST_HINT
        raise InvalidRequestError(f"there is no tenant {shown(tenant)}; {way_out}", field="tenant")


def _admit_tenant(storage: "Storage", tenant: str, *, is_returning: bool = False) -> str | None:
    """Check the name of a tenant that may be new, and return what to say if it is. Raises InvalidRequestError.

    A stored tenant passes with any name: an earlier release may have created it.
    """
    from deployments.service.auth import LOCAL_TENANT

    if tenant == LOCAL_TENANT or any(one.tenant == tenant for one in storage.tenants.list()):
        return None
    known = _tenant_names(storage)
    if tenant in known:
        if is_returning:
            return None
        error = f"TENANT {show_name(tenant)} was erased, and a new one would get its usage records and its webhook secret"
        way_out = "choose another name, or for the same customer run `aiprod keys create` with --returning"
        raise InvalidRequestError(f"{error}; {way_out}", field="tenant")
    _refuse_blank(tenant)
    if alike := find_look_alikes(tenant, known):
        error = f"TENANT {show_name(tenant)} looks like the tenant {show_name(alike[0])}"
        raise InvalidRequestError(f"{error}; name that one exactly, or choose another name", field="tenant")
    if flaw := find_flaw(tenant):
        way_out = "use letters of one alphabet, digits, ASCII punctuation and single spaces"
        raise InvalidRequestError(f"TENANT {show_name(tenant)} {flaw}; {way_out}", field="tenant")
    return f"{tenant} is a new tenant; if you meant another one, {TENANT_LIST_HINT}"


def _refuse_blank(tenant: str) -> None:
    if not tenant.strip():  # such as an unset variable of the shell
        raise InvalidRequestError(f"TENANT must be a name, such as acme, got {tenant!r}", field="tenant")


def _key_as_json(record: "KeyRecord") -> dict[str, Any]:
    return {**asdict(record), "scopes": sorted(record.scopes)}


def _event_facts(delivery: "Delivery") -> dict[str, Any]:
    facts = asdict(delivery) | {"type": delivery.payload["type"], "video": delivery.payload["data"]["id"]}
    return {name: facts[name] for name in (*(name for name in facts if name not in ("payload", "error")), "error")}


def _print(records: Sequence[dict[str, Any]], *, as_json: bool, missing: str, nothing: str, optional_columns: Sequence[str] = ()) -> None:
    """Print a line for each record, with `missing` where it has no value; or `nothing` if there is none."""
    if as_json:
        print_json({"data": records})
    elif not records:
        err.say(nothing)
    else:
        rows = [[_cell(name, value, missing=missing) for name, value in record.items()] for record in records]
        print_rows(
            [name.removesuffix("_at") for name in records[0]],
            rows,
            optional_columns=[name.removesuffix("_at") for name in optional_columns],
        )


def _cell(name: str, value: Any, *, missing: str) -> str:
    if value is None:
        return missing
    if name == "tenant":
        return show_name(value)
    if isinstance(value, list):
        return ", ".join(value)
    return format_time(value) if name.endswith("_at") else str(value)
