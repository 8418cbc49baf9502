"""Look up the tenants, keys, end users, models and error codes that the database has any record of.

Callers use this to tell a misspelt name from a real one, for example before they erase a tenant.
"""

from typing import Literal

from sqlalchemy import Column, ColumnElement, select, true

from deployments.jobs.db.database import Database
from deployments.jobs.tables import api_keys, ended_jobs, jobs, tenants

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
    """Searches the records of one tenant, or of all tenants if `tenant` is None.

    A search can be slow, because it may scan all usage records.
    """

    def __init__(self, database: Database, tenant: str | None = None) -> None:
        self._database = database
        self._tenant = tenant

    def has(self, kind: Kind, name: str) -> bool:
        queries = (select(column).where(column == name, self._is_own(column)) for column in COLUMNS[kind])
        with self._database.read() as connection:
            return any(connection.scalar(query.limit(1)) is not None for query in queries)

    def read(self, kind: Kind) -> set[str]:
        """Return all names of one kind, such as the names of all tenants."""
        queries = (select(column).where(column.is_not(None), self._is_own(column)) for column in COLUMNS[kind])
        with self._database.read() as connection:
            return {name for query in queries for name in connection.scalars(query.distinct())}

    def _is_own(self, column: Column[str]) -> ColumnElement[bool]:
        """Return the SQL condition that limits the column's table to the tenant's rows, if a tenant was given."""
        return true() if self._tenant is None else column.table.c.tenant == self._tenant
