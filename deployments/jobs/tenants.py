"""Store each tenant's scheduling weight and limits, and provide the lock that serializes what a tenant creates."""

import math
from dataclasses import asdict, dataclass

from sqlalchemy import Connection, select

from aiprod_components.errors import ConfigError
from deployments.jobs.db.clock import Clock, later
from deployments.jobs.db.database import Database, Upsert
from deployments.jobs.tables import api_keys, tenants

LARGEST = 2**31 - 1  # the largest value of an integer column
TICK = 1e-6  # min seconds between two creation times of a tenant, so that no two are equal


@dataclass(frozen=True)
class Tenant:
    """The settings of one tenant; None means the default of `QueueArgs`."""

    tenant: str
    weight: float | None = None
    max_queued: int | None = None
    max_running: int | None = None
    max_cost_per_day: float | None = None


TENANT = [tenants.c[name] for name in Tenant.__dataclass_fields__]
PUT = Upsert(tenants, lambda new: {column.name: new[column.name] for column in TENANT})
NEXT_TIME = {"last_created_at": later(tenants.c.last_created_at + TICK, Clock())}
LOCK = Upsert(tenants, lambda new: NEXT_TIME, returning=(tenants.c.last_created_at,), last_created_at=Clock())
HELD_TENANTS = select(tenants.c.tenant).where(tenants.c.max_running == 0)


def lock_tenant(connection: Connection, tenant: str) -> float:
    """Lock a tenant until the commit, and return a creation time later than all of its others.

    So its limits are exact, and nothing new appears behind a page that it has listed.
    """
    return LOCK(connection, {"tenant": tenant}).scalar_one()


class TenantStore:
    """Settings of tenants. A change applies from the next job on."""

    def __init__(self, database: Database) -> None:
        self._database = database

    def put(self, tenant: Tenant) -> None:
        """Replace all settings of a tenant. Raises ConfigError for an invalid value."""
        if tenant.weight is not None and not 0 < tenant.weight < math.inf:
            raise ConfigError(f"weight must be a positive number, got {tenant.weight:g}", field="weight")
        for name in ("max_queued", "max_running", "max_cost_per_day"):
            maximum = math.inf if name == "max_cost_per_day" else LARGEST
            if (value := getattr(tenant, name)) is not None and not 0 <= value <= maximum:
                raise ConfigError(f"{name} must be 0 to {maximum:g}, got {value:g}", field=name)
        with self._database.write() as connection:
            PUT(connection, asdict(tenant))

    def list(self) -> list[Tenant]:
        """Return all tenants by name, also those without settings that have had a job or a key."""
        with self._database.read() as connection:
            keyed = {name: Tenant(name) for name in connection.scalars(select(api_keys.c.tenant).distinct())}
            known = {row["tenant"]: Tenant(**row) for row in connection.execute(select(*TENANT)).mappings()}
        return [tenant for _, tenant in sorted({**keyed, **known}.items())]
