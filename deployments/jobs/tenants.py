"""Store each tenant's scheduling weight and limits.

This module also has the lock that makes a tenant create its jobs, batches and files one at a time.
"""

import math
from dataclasses import asdict, dataclass

from sqlalchemy import Connection, case, select, update

from aiprod_components.errors import ConfigError
from deployments.jobs.db.clock import MAX_SECONDS_AHEAD, Clock, later_of
from deployments.jobs.db.database import Database, Upsert
from deployments.jobs.tables import api_keys, is_claimed, is_queued, jobs, tenants

MAX_INTEGER = 2**31 - 1  # the largest value of an integer column
MIN_GAP_SECONDS = 1e-6  # min seconds between the creation times of two rows of one tenant, so that no two are equal
STEP_MARGIN_SECONDS = 1.0  # added to a step of the clock, since two readings within one statement may differ


@dataclass(frozen=True)
class Tenant:
    """The settings of one tenant. A setting that is None takes its default from the server's config (`QueueArgs`)."""

    tenant: str
    weight: float | None = None  # its share of the replicas, relative to other tenants
    max_queued: int | None = None
    max_running: int | None = None
    max_cost_per_day: float | None = None


TENANT_COLUMNS = [tenants.c[name] for name in Tenant.__dataclass_fields__]
# Insert a tenant's settings. If the tenant has a row already, the lambda overwrites that row with the `new` values.
PUT = Upsert(tenants, lambda new: {column.name: new[column.name] for column in TENANT_COLUMNS})
# The creation time of the tenant's next job, batch or file: now, but at least MIN_GAP_SECONDS after the previous creation.
# `Clock()` is the database's current time, as an SQL expression.
# So the order survives a step back of the clock. But one wrong reading must not date all later rows.
_last = tenants.c.last_created_at
_is_plausible = _last < Clock() + MAX_SECONDS_AHEAD
NEXT_TIME = {
    "last_created_at": later_of(case((_is_plausible, _last + MIN_GAP_SECONDS)), Clock()),
    "clock_step": case((~_is_plausible, _last - Clock() + STEP_MARGIN_SECONDS)),
}
# Lock the tenant's row in `tenants` by writing NEXT_TIME into it. A missing row is created with the current time.
LOCK = Upsert(tenants, lambda new: NEXT_TIME, returning=(_last, tenants.c.clock_step), last_created_at=Clock())
# Tenants that an operator has stopped from running jobs.
PAUSED_TENANTS = select(tenants.c.tenant).where(tenants.c.max_running == 0)


def lock_tenant(connection: Connection, tenant: str) -> float:
    """Lock a tenant's row until the commit. Return a creation time that is later than any returned for this tenant before.

    With the lock, two concurrent requests cannot both pass a limit that has room for only one. With rising creation
    times, a new row always sorts after the existing rows, so a client that lists them page by page misses none.
    """
    own = LOCK(connection, {"tenant": tenant}).one()
    keep_queue_order(connection, tenant, own.clock_step)
    return own.last_created_at


def keep_queue_order(connection: Connection, tenant: str, clock_step: float | None) -> None:
    """If NEXT_TIME has followed the clock back, move the tenant's live jobs back as far, so that new jobs do not overtake them."""
    if clock_step is not None:
        for is_in_state in (is_queued, is_claimed):  # each has its own index. A claimed job may return to the queue
            connection.execute(update(jobs).where(is_in_state, jobs.c.tenant == tenant).values(rank=jobs.c.rank - clock_step))


class TenantStore:
    """Settings of tenants. A change applies from the next job on."""

    def __init__(self, database: Database) -> None:
        self._database = database

    def put(self, tenant: Tenant) -> None:
        """Replace all settings of a tenant. Raises ConfigError for an invalid value."""
        if tenant.weight is not None and not 0 < tenant.weight < math.inf:
            raise ConfigError(f"weight must be a positive number, got {tenant.weight:g}", field="weight")
        for name in ("max_queued", "max_running", "max_cost_per_day"):
            maximum = math.inf if name == "max_cost_per_day" else MAX_INTEGER
            if (value := getattr(tenant, name)) is not None and not 0 <= value <= maximum:
                raise ConfigError(f"{name} must be 0 to {maximum:g}, got {value:g}", field=name)
        with self._database.write() as connection:
            PUT(connection, asdict(tenant))

    def list(self) -> list[Tenant]:
        """Return all tenants by name, also those without settings that have had a job or a key."""
        with self._database.read() as connection:
            keyed = {name: Tenant(name) for name in connection.scalars(select(api_keys.c.tenant).distinct())}
            known = {row["tenant"]: Tenant(**row) for row in connection.execute(select(*TENANT_COLUMNS)).mappings()}
        return [tenant for _, tenant in sorted({**keyed, **known}.items())]
