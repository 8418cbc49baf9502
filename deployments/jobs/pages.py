"""Read a tenant's jobs, files or batches page by page, in the order of their creation.

A client asks for the next page with a cursor: `after`, the id of the last row that it got. The next page starts at that
row's creation time, but the row may have been deleted since. So a database trigger records the id and creation time of
every deleted row in `deleted_rows`.
"""

from collections.abc import Sequence
from typing import Any

from sqlalchemy import ColumnElement, Connection, Row, Select, Table, delete, select, true, tuple_, union_all

from aiprod_components.errors import NotFoundError, shown
from deployments.jobs.db.clock import Clock
from deployments.jobs.db.database import Database
from deployments.jobs.db.index_hints import Unindexed, starts_with
from deployments.jobs.tables import deleted_rows

CURSOR_DAYS = 7  # how long a deleted row's id still works as a cursor
# What error messages call a row of each table. `operator_acts` is the audit log.
NOUNS = {"jobs": "video", "files": "file", "batches": "batch", "operator_acts": "act"}


def read_page(
    connection: Connection,
    table: Table,
    wanted: Select[*tuple[Any, ...]],
    *,
    tenant: str | None,
    after: str | None,
    limit: int,
    order: str,
    by_ids: bool = False,
) -> tuple[Sequence[Row[*tuple[Any, ...]]], bool]:
    """Return a page of the rows that the query `wanted` selects from `table`, and whether more follow.

    If `tenant` is None, the rows of all tenants are read. Otherwise `wanted` names the tenant too, if its index is the best one.
    `order` is "asc" or "desc". Set `by_ids` if `wanted` finds its rows by their ids. They are then sorted, and not picked out
    of all rows in the order of their creation.
    Raises NotFoundError if the id `after` is unknown, or belongs to another tenant.
    """
    key = (table.c.created_at + 0 if by_ids else table.c.created_at, table.c.id)  # no index has the sum
    is_descending = order == "desc"
    page = wanted.where(_is_of(table, tenant)).limit(limit + 1)  # one extra row shows whether more follow
    page = page.order_by(*(column.desc() if is_descending else column for column in key))
    if after is not None:
        cursor = tuple_(*find_cursor(connection, table, tenant=tenant, id=after))
        page = page.where(tuple_(*key) < cursor if is_descending else tuple_(*key) > cursor)
    rows = connection.execute(page).all()
    return rows[:limit], len(rows) > limit


def has_id_prefix(table: Table, prefix: str, *, tenant: str | None) -> ColumnElement[bool]:
    """Return the condition for a tenant's rows whose ids start with `prefix`. Only the index of ids is searched."""
    found = select(table.c.id).where(starts_with(table.c.id, prefix), _is_of(table, tenant))
    return table.c.id.in_(found.correlate(None))


def purge_cursors(database: Database) -> None:
    """Forget the rows that were deleted more than CURSOR_DAYS ago."""
    # `Clock()` is the database's current time. In a subquery it is computed once, and not per row, so the index can be used.
    oldest = select(Clock() - CURSOR_DAYS * 86_400).scalar_subquery()
    with database.write(durable=False) as connection:
        connection.execute(delete(deleted_rows).where(deleted_rows.c.deleted_at < oldest))


def _is_of(table: Table, tenant: str | None) -> ColumnElement[bool]:
    return true() if tenant is None else Unindexed(table.c.tenant) == tenant


def find_cursor(connection: Connection, table: Table, *, tenant: str | None, id: str) -> Row[float, str]:
    """Return the sort key (creation time, id) of a row, even if the row was deleted. Raises NotFoundError."""

    def find_in(rows: Table) -> Select[float, str]:
        return select(rows.c.created_at, rows.c.id).where(rows.c.id == id, _is_of(rows, tenant))

    deleted = find_in(deleted_rows).where(deleted_rows.c.of_table == table.name)
    cursor = connection.execute(union_all(find_in(table), deleted)).first()
    if cursor is None:
        message = f"there is no {NOUNS[table.name]} {shown(id)} to continue after; start without `after`"
        raise NotFoundError(message, field="after")
    return cursor
