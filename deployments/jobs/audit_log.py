"""Keep the audit log: what operators have done, and with which API key.

An entry of this log is also called an "act", as in the API and in the table `operator_acts`.
"""

import secrets
from collections.abc import Sequence
from dataclasses import dataclass, fields
from typing import Literal

from sqlalchemy import delete, insert, select, update

from deployments.jobs.db.clock import Clock
from deployments.jobs.db.database import Database
from deployments.jobs.db.index_hints import Unindexed
from deployments.jobs.pages import has_id_prefix, read_page
from deployments.jobs.tables import api_keys, is_changing_act, operator_acts

Action = Literal["list", "show", "cancel", "retry", "pause", "resume", "drain", "undrain", "erase"]


@dataclass(frozen=True)
class NewAuditEntry:
    """Describes an operator's action that is about to be logged."""

    tenant: str  # the tenant of the operator's API key
    key_id: str | None
    action: Action
    selection: dict[str, str | list[str]]  # the request's filters, which selected the jobs


@dataclass(frozen=True)
class AuditEntry(NewAuditEntry):
    """An entry of the audit log, as it is read back."""

    id: str
    created_at: float
    changed: list[str]  # ids of the jobs and batches that the action has changed
    key_name: str | None


# Select the fields of AuditEntry, in order. The last field, `key_name`, comes from the table of API keys.
_key_name = select(api_keys.c.name).where(api_keys.c.id == operator_acts.c.key_id)
SELECT_ENTRIES = select(
    *(operator_acts.c[field.name] for field in fields(AuditEntry)[:-1]),
    _key_name.scalar_subquery(),
)


class AuditLog:
    """Stores the audit log. Log an action before its change is made, or in the same transaction, so that no change goes unlogged."""

    def __init__(self, database: Database) -> None:
        self._database = database

    def add(self, act: NewAuditEntry) -> str:
        """Log an act, and return its id."""
        act_id = f"act_{secrets.token_hex(16)}"
        added = insert(operator_acts).values(id=act_id, created_at=Clock(), changed=[], **vars(act))
        with self._database.write() as connection:
            connection.execute(added)
        return act_id

    def record_changed_ids(self, act_id: str, ids: Sequence[str]) -> None:
        """Append `ids` to an act's `changed`. Only the request that logged the act calls this, so no lock is needed."""
        this = operator_acts.c.id == act_id
        with self._database.write() as connection:
            before = connection.scalars(select(operator_acts.c.changed).where(this)).one()
            connection.execute(update(operator_acts).where(this).values(changed=[*before, *ids]))

    def page(
        self, after: str | None, limit: int, action: Action | None, reads: bool = True, id_prefix: str | None = None
    ) -> tuple[list[AuditEntry], bool]:
        """Return a page of acts, the newest first, and whether there are more."""
        wanted = SELECT_ENTRIES
        if action is not None:
            wanted = wanted.where((operator_acts.c.action if id_prefix is None else Unindexed(operator_acts.c.action)) == action)
        if not reads:
            wanted = wanted.where(is_changing_act)
        if id_prefix is not None:
            wanted = wanted.where(has_id_prefix(operator_acts, id_prefix, tenant=None))
        with self._database.read() as connection:
            rows, has_more = read_page(
                connection,
                operator_acts,
                wanted,
                tenant=None,
                after=after,
                limit=limit,
                order="desc",
                by_ids=id_prefix is not None,
            )
        return [AuditEntry(*row) for row in rows], has_more

    def purge(self, kept_days: int) -> None:
        """Delete the acts that are older than the given number of days."""
        oldest = select(Clock() - kept_days * 86_400).scalar_subquery()  # once, for the index
        with self._database.write(durable=False) as connection:
            connection.execute(delete(operator_acts).where(operator_acts.c.created_at < oldest))
