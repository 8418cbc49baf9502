"""Make sure that the artifact store and the job database belong together.

A server with the wrong store could delete files of another database. So each database has a random id, called its
identity here. The id is recorded twice: in a row of the database, and in the store's marker file, `aiprod-database`.

Either record may be missing, for example after an upgrade or an incomplete copy. Then the pair is accepted if the store
has one of the newest files that the database lists.
"""

import secrets
from contextlib import suppress

from sqlalchemy import or_, select

from aiprod_components.errors import ConfigError, MissingArtifactError, StorageFullError, StoreRefusedError, StoreUnavailableError
from deployments.jobs.db.clock import Clock
from deployments.jobs.db.database import Database, Upsert
from deployments.jobs.records import COMPLETED
from deployments.jobs.tables import database_identity, files, jobs
from deployments.storage.artifacts import MARKER, ArtifactStore, batch_file_key, file_key

PROBED_FILES = 10  # how many of the newest videos, and of the newest uploads, are looked for in the store
STORE_ERRORS = (StorageFullError, StoreRefusedError, StoreUnavailableError)

# Inserts an identity (the column `name`), and returns the identity that the database has afterwards. If the database
# already has one, the update sets the column to its current value, so nothing changes.
ADD_IDENTITY = Upsert(database_identity, lambda new: {"name": database_identity.c.name}, returning=(database_identity.c.name,))
_is_unexpired = or_(jobs.c.expires_at.is_(None), jobs.c.expires_at > Clock())
# Selects the output records of the newest completed videos that have not expired.
NEWEST_VIDEOS = (
    select(jobs.c.output).where(jobs.c.status == COMPLETED, _is_unexpired).order_by(jobs.c.created_at.desc()).limit(PROBED_FILES)
)
# Selects the ids of the newest batch files and uploads that have not expired.
NEWEST_FILES = select(files.c.id).where(files.c.expires_at > Clock()).order_by(files.c.created_at.desc()).limit(PROBED_FILES)


class Pairing:
    """Compares and sets the identities of a database and a store."""

    def __init__(self, database: Database, artifacts: ArtifactStore) -> None:
        self._database = database
        self._artifacts = artifacts

    def start(self, *, adopt_command: str) -> None:
        """Give the database and the store the same identity, when a server starts.

        The identity is also set in `Database.identity`, so that the server notices if its database is replaced later.

        Raises ConfigError if the two do not belong together. The message suggests `adopt_command`, which pairs them anyway.
        If the store cannot be read and the database has no identity yet, the store's error is raised.
        """
        try:
            # Another process may be starting too, and it writes the database first and the marker last. Reading in the
            # opposite order ensures that we never see its marker without its database row.
            store_identity = self._read_marker()
        except STORE_ERRORS:
            self._database.identity = self._database.read_identity()
            if self._database.identity is None:
                raise
            return  # jobs can be listed and queued without the store
        database_id = self._database.read_identity()
        if error := self._find_error(database_id, store_identity):
            raise ConfigError(
                f"{error}; restore the one that is missing, or correct `database` and `artifacts`: each database needs a folder or "
                f"prefix of its own. To go on with these two, which deletes no file, run with the server's --config: {adopt_command}",
                field="artifacts",
            )
        with suppress(*STORE_ERRORS):  # a server must start even on a full disk; the next start writes what is missing
            self._database.identity = database_id or self._add_identity(store_identity)
            if store_identity is None:
                self._artifacts.put(MARKER, self._database.identity.encode())

    def check(self) -> None:
        """Raise ConfigError unless both have the same identity. Writes nothing."""
        store_identity = self._read_marker()
        own = self._database.read_identity()
        error = self._find_error(own, store_identity)
        if error is None and store_identity is None and own is not None:
            error = f"the artifact store {self._artifacts.url} is not the one that the server has started with"
        if error is not None:
            raise ConfigError(f"{error}; name the server's config with --config", field="config")

    def adopt(self) -> None:
        """Pair the store with this database, even if the store belonged to another one."""
        self._artifacts.put(MARKER, self._add_identity(None).encode())

    def _find_error(self, own: str | None, store_identity: str | None) -> str | None:
        store = f"the artifact store {self._artifacts.url}"
        if store_identity is None:
            expected = self._read_newest_keys()
            is_lacking = bool(expected) and not any(map(self._artifacts.stat, expected))
            return f"{store} has none of the database's files, such as {expected[0]}" if is_lacking else None
        # A backup from before the first start with identities has none.
        if store_identity == own or (own is None and any(map(self._artifacts.stat, self._read_newest_keys()))):
            return None
        return f"{store} belongs to another job database than {self._database.name}"

    def _read_marker(self) -> str | None:
        try:
            return self._artifacts.get(MARKER).decode(errors="replace").strip() or None
        except MissingArtifactError:
            return None

    def _read_newest_keys(self) -> list[str]:
        with self._database.read() as connection:
            videos = [file_key(output["prefix"], "video") for output in connection.scalars(NEWEST_VIDEOS) if "prefix" in (output or {})]
            return [*videos, *map(batch_file_key, connection.scalars(NEWEST_FILES))]

    def _add_identity(self, name: str | None) -> str:
        """Give the database this identity or a new one, unless it has one. Return the one that it has then."""

        def add() -> str:
            with self._database.write() as connection:
                return ADD_IDENTITY(connection, {"id": 1, "name": name or secrets.token_hex(16)}).scalar_one()

        return self._database.run_deletion(add)
