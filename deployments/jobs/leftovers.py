"""Record the locations in the artifact store where a crash could leave orphaned files, so that they can be cleaned up safely.

A location is a key or a key prefix. A file is an orphan if no row of the database refers to it.
A location is noted in the table `leftovers` in two cases:

- A file is about to be written, and its row does not exist yet.
- A row is deleted, and its file still exists or may still be written.

The hourly cleanup deletes orphans only at noted locations. Any other unknown file may be the user's own, or may belong
to a job that is newer than a restored backup of the database.
"""

from collections.abc import Collection

from sqlalchemy import delete, select

from deployments.jobs.db.clock import Clock
from deployments.jobs.db.database import Database, Upsert
from deployments.jobs.tables import leftovers

# Insert a location, or renew its time if it is noted already.
UPSERT_LOCATION = Upsert(leftovers, lambda new: {"noted_at": new.noted_at}, noted_at=Clock())


class Leftovers:
    """Stores the noted locations. Times are by the database's clock."""

    def __init__(self, database: Database) -> None:
        self._database = database

    def note(self, locations: Collection[str]) -> None:
        """Note keys or prefixes, in the caller's transaction if it has one."""
        if locations:
            with self._database.write(durable=False) as connection:  # SQLite commits without waiting for the disk
                # Sorted, so that two transactions lock the rows in the same order and cannot deadlock.
                UPSERT_LOCATION(connection, [{"location": location} for location in sorted(set(locations))])

    def find(self, locations: Collection[str]) -> set[str]:
        """Return those of the locations that are noted."""
        with self._database.read() as connection:
            return set(connection.scalars(select(leftovers.c.location).where(leftovers.c.location.in_(locations))))

    def read_clock(self) -> float:
        with self._database.read() as connection:
            return connection.scalars(select(Clock())).one()

    def read_due(self, until: float, limit: int) -> list[str]:
        """Return up to `limit` locations that were last noted at or before the time `until`, the oldest first."""
        due = select(leftovers.c.location).where(leftovers.c.noted_at <= until).order_by(leftovers.c.noted_at).limit(limit)
        with self._database.read() as connection:
            return list(connection.scalars(due))

    def forget(self, locations: Collection[str], until: float) -> None:
        """Delete the notes of these locations, except those that were renewed after the time `until`."""
        due = select(leftovers.c.location).where(leftovers.c.location.in_(locations), leftovers.c.noted_at <= until)
        in_order = due.order_by(leftovers.c.location).with_for_update()
        with self._database.write(durable=False) as connection:
            connection.execute(delete(leftovers).where(leftovers.c.location.in_(connection.scalars(in_order).all())))
