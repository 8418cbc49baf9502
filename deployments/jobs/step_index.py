"""The index of the step cache: where the result of each finished step is, and when it was last used.

A row is written after its file and deleted before it. So a step that is found here has its file, unless it is being deleted right now.
"""

from collections.abc import Collection, Mapping
from dataclasses import dataclass
from typing import Any

from sqlalchemy import and_, bindparam, delete, func, select, update

from deployments.jobs.clock import Clock
from deployments.jobs.database import Database, Upsert
from deployments.jobs.tables import kept_steps

STEPS = "steps/"  # steps below this prefix are deleted when they are unused; others with their video
HIGHEST = "\U0010ffff"
RECORD = Upsert(kept_steps, lambda new: {name: new[name] for name in ("location", "bytes", "meta", "used_at")}, used_at=Clock())
_in_scope = kept_steps.c.scope == bindparam("of_scope")
_asked = and_(_in_scope, kept_steps.c.identity.in_(bindparam("identities", expanding=True)))
FIND = select(kept_steps.c.identity, kept_steps.c.location, kept_steps.c.bytes, kept_steps.c.meta).where(_asked)
_free = select(kept_steps.c.identity).where(_asked).with_for_update(skip_locked=True)  # whoever has locked a row uses it too
USE = update(kept_steps).where(_in_scope, kept_steps.c.identity.in_(_free.correlate(None))).values(used_at=Clock())


@dataclass(frozen=True)
class Kept:
    """The location of a step's result."""

    location: str
    bytes: int
    meta: dict[str, Any]


@dataclass(frozen=True)
class Unneeded:
    """A step that can be removed, by its key."""

    scope: str
    identity: str
    location: str
    bytes: int


class KeptSteps:
    """Finished steps by identity, within a scope: a tenant, or all of them for shared prompts."""

    def __init__(self, database: Database) -> None:
        self._database = database

    def record(self, scope: str, identity: str, location: str, bytes: int, meta: dict[str, Any]) -> None:
        self.record_all({(scope, identity): Kept(location, bytes, meta)})

    def record_all(self, steps: Mapping[tuple[str, str], Kept]) -> None:
        """Add steps by scope and identity, whose files are in the store. Each replaces an earlier result of the same step."""
        # In one order, so that two jobs with the same steps do not wait for each other's rows.
        if rows := [{"scope": scope, "identity": identity, **vars(steps[scope, identity])} for scope, identity in sorted(steps)]:
            with self._database.write(lasts=False) as connection:
                RECORD(connection, rows)

    def find(self, scope: str, identities: Collection[str]) -> dict[str, Kept]:
        """Return the steps that are cached, and mark them as used."""
        if not identities:
            return {}
        with self._database.write(lasts=False) as connection:
            rows = connection.execute(FIND, {"of_scope": scope, "identities": list(identities)})
            if found := {row.identity: Kept(row.location, row.bytes, row.meta) for row in rows}:
                connection.execute(USE, {"of_scope": scope, "identities": list(found)})
        return found

    def forget(self, scope: str, identities: Collection[str]) -> int:
        """Delete steps, and return how many there were."""
        gone = delete(kept_steps).where(kept_steps.c.scope == scope, kept_steps.c.identity.in_(identities))
        with self._database.write() as connection:
            return connection.execute(gone).rowcount

    def forget_location(self, prefix: str) -> int:
        """Delete all steps whose files are below a prefix, and return how many there were."""
        with self._database.write() as connection:
            return connection.execute(delete(kept_steps).where(_below(prefix))).rowcount

    def unnamed(self, locations: Collection[str]) -> set[str]:
        """Return the locations to which no step belongs."""
        if not locations:
            return set()
        named = select(kept_steps.c.location).where(kept_steps.c.location.in_(locations))
        with self._database.read() as connection:
            return set(locations) - set(connection.execute(named).scalars())

    def least_used(self, beyond_bytes: int, limit: int, idle_seconds: float) -> list[Unneeded]:
        """Return steps to delete until the cache takes at most `beyond_bytes`: the longest unused first, at most `limit`.

        Steps that were used within the last `idle_seconds` stay.
        """
        total = select(func.coalesce(func.sum(kept_steps.c.bytes), 0)).where(_below(STEPS))
        columns = (kept_steps.c.scope, kept_steps.c.identity, kept_steps.c.location, kept_steps.c.bytes)
        idle = select(*columns).where(_below(STEPS), kept_steps.c.used_at <= Clock() - idle_seconds)
        oldest = idle.order_by(kept_steps.c.used_at, kept_steps.c.identity).limit(limit)
        with self._database.read() as connection:
            excess = int(connection.execute(total).scalar_one()) - beyond_bytes
            steps = [Unneeded(*row) for row in connection.execute(oldest)] if excess > 0 else []
        needed: list[Unneeded] = []
        for step in steps:
            if excess <= 0:
                break
            needed.append(step)
            excess -= step.bytes
        return needed


def _below(prefix: str) -> Any:
    return and_(kept_steps.c.location >= prefix, kept_steps.c.location < prefix + HIGHEST)
