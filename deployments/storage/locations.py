"""Tell where a job database is. A copy has the same rows as its original, so only its location tells the two apart.

A location is a set of signs. Two locations are the same if they share a sign. No sign depends on the URL by which the
database is reached. A copy of a whole disk or PostgreSQL server keeps the signs, as a standby must for a failover.
"""

from pathlib import Path

from sqlalchemy import text

from deployments.jobs.db.database import Database

# The number that `initdb` draws for a server, and that its physical standbys share. Everybody may read it, unless that was revoked.
SERVER = text("SELECT system_identifier FROM pg_control_system()")
MAY_READ_SERVER = text("SELECT has_function_privilege('pg_control_system()', 'EXECUTE')")
HIDDEN_SERVER = "unknown"  # stands for that number where this user may not read it
# Names instead of OIDs: a dump that is restored in its original's place has new OIDs, and is no second database.
NAMES = text(
    "SELECT current_database(), nspname FROM pg_class JOIN pg_namespace ON pg_namespace.oid = relnamespace "
    "WHERE pg_class.oid = 'database_identity'::regclass"
)


def locate_database(database: Database, *, store_folder: Path | None, data_folder: Path) -> frozenset[str]:
    """Return the signs of a database's location. `store_folder` is the artifact store's folder, or None for a bucket."""
    if database.engine.name == "sqlite":
        return _locate_file(Path(str(database.engine.url.database)).resolve(), store_folder, data_folder.resolve())
    with database.read() as connection:
        server = connection.scalar(SERVER) if connection.scalar(MAY_READ_SERVER) else HIDDEN_SERVER
        name, schema = connection.execute(NAMES).one()
    return frozenset({f"postgresql {server} {name!a} {schema!a}"})


def is_same_location(first: frozenset[str], second: frozenset[str]) -> bool:
    """Return whether two locations share a sign. If one of them lacks PostgreSQL's number, the names alone decide."""
    if any(sign.startswith(f"postgresql {HIDDEN_SERVER} ") for sign in first | second):
        first, second = (frozenset(sign.split(" ", 2)[-1] for sign in signs) for signs in (first, second))
    return not first.isdisjoint(second)


def _locate_file(file: Path, store_folder: Path | None, data_folder: Path) -> frozenset[str]:
    # Not the absolute path, which is the same in all containers, nor the device's number, which may change with a reboot.
    signs = {f"inode {file.stat().st_ino}"}
    store = None if store_folder is None else store_folder.resolve()
    if store is None or not (store.is_relative_to(data_folder) and file.is_relative_to(data_folder)):
        return frozenset(signs)
    # A copy of the data folder has a store of its own, unless that is another file system, which the copy may mount too.
    if store.stat().st_dev == file.parent.stat().st_dev:
        signs.add(f"path {str(file.relative_to(store, walk_up=True))!a}")
    return frozenset(signs)
