"""Look up the tenants, keys, end users, models and error codes that the database has any record of.

Callers use this to tell a misspelt name from a real one, for example before they erase a tenant.
"""

from typing import Literal

from sqlalchemy import Column, ColumnElement, Select, select, true

from deployments.jobs.db.database import Database
from deployments.jobs.tables import api_keys, ended_jobs, is_named, jobs, tenants

Kind = Literal["tenant", "key", "user", "model", "error"]

# The columns in which each kind of name may occur. Small tables come first, so that a search ends early.
# `ended_jobs` has the usage records, which remain after their jobs are deleted and after their tenant is erased.
COLUMNS: dict[Kind, tuple[Column[str], ...]] = {
    "tenant": (tenants.c.tenant, api_keys.c.tenant, jobs.c.tenant, ended_jobs.c.tenant),
    "key": (api_keys.c.id, jobs.c.key_id, ended_jobs.c.key_id),
    "user": (jobs.c.end_user, ended_jobs.c.end_user),
    "model": (jobs.c.family, ended_jobs.c.family),
    "error": (ended_jobs.c.error,),
}


class KnownNames:
    """Searches the records of one tenant, or of all tenants if `tenant` is None."""

    def __init__(self, database: Database, tenant: str | None = None) -> None:
        self._database = database
        self._tenant = tenant

    def has(self, kind: Kind, name: str) -> bool:
        queries = (select(column).where(column == name, is_named(column), self._is_own(column)) for column in COLUMNS[kind])
        with self._database.read() as connection:
            return any(connection.scalar(query.limit(1)) is not None for query in queries)

    def read(self, kind: Literal["tenant", "user", "model"]) -> set[str]:
        """Return all names of one kind, such as the names of all tenants."""
        with self._database.read() as connection:
            return {name for column in COLUMNS[kind] for name in connection.scalars(self._select_distinct(column))}

    def _select_distinct(self, column: Column[str]) -> Select[str]:
        """Select each name with one index lookup. DISTINCT would read all rows that have it."""
        first = select(column).where(is_named(column), self._is_own(column)).order_by(column).limit(1)
        found = select(first.scalar_subquery().label("name")).cte("found", recursive=True)
        following = first.where(column > found.c.name).correlate(found).scalar_subquery()
        found = found.union_all(select(following).where(found.c.name.is_not(None)))
        return select(found.c.name).where(found.c.name.is_not(None))

    def _is_own(self, column: Column[str]) -> ColumnElement[bool]:
        """Return the SQL condition that limits the column's table to the tenant's rows, if a tenant was given."""
        return true() if self._tenant is None else column.table.c.tenant == self._tenant
