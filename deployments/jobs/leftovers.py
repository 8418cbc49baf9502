"""Record the locations in the artifact store where a crash could leave orphaned files, so that they can be cleaned up safely.

A location is noted before a file is written ahead of its row, and when a row is deleted ahead of its file or of a late write.
The hourly cleanup deletes orphans only at noted locations. Any other file may be the user's own, or newer than a restored backup.
"""

from collections.abc import Collection

from sqlalchemy import delete, select

from deployments.jobs.db.clock import Clock
from deployments.jobs.db.database import Database, Upsert
from deployments.jobs.tables import leftovers

NOTE = Upsert(leftovers, lambda new: {"noted_at": new.noted_at}, noted_at=Clock())


class Leftovers:
    """Stores the noted locations. Times are by the database's clock."""

    def __init__(self, database: Database) -> None:
        self._database = database

    def note(self, locations: Collection[str]) -> None:
        """Note keys or prefixes, in the caller's transaction if it has one."""
        if locations:
            with self._database.write(lasts=False) as connection:
                # In one order, so that two transactions do not deadlock.
                NOTE(connection, [{"location": location} for location in sorted(set(locations))])

    def find(self, locations: Collection[str]) -> set[str]:
        """Return those of the locations that are noted."""
        with self._database.read() as connection:
            return set(connection.scalars(select(leftovers.c.location).where(leftovers.c.location.in_(locations))))

    def read_clock(self) -> float:
        with self._database.read() as connection:
            return connection.scalars(select(Clock())).one()

    def read_due(self, until: float, limit: int) -> list[str]:
        """Return the oldest locations that were noted `until` that time."""
        due = select(leftovers.c.location).where(leftovers.c.noted_at <= until).order_by(leftovers.c.noted_at).limit(limit)
        with self._database.read() as connection:
            return list(connection.scalars(due))

    def forget(self, locations: Collection[str], until: float) -> None:
        """Delete notes, unless they were renewed after that time."""
        due = select(leftovers.c.location).where(leftovers.c.location.in_(locations), leftovers.c.noted_at <= until)
        in_order = due.order_by(leftovers.c.location).with_for_update()
        with self._database.write(lasts=False) as connection:
            connection.execute(delete(leftovers).where(leftovers.c.location.in_(connection.scalars(in_order).all())))
