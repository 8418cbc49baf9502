"""Make sure that the artifact store and the job database belong together.

A server with the wrong store could delete files of another database. So each database has a random id, called its
identity here. The id is recorded twice: in a row of the database, and in the store's marker file, `aiprod-database`.

Either record may be missing, for example after an upgrade or an incomplete copy. Then the pair is accepted if the store
has one of the newest files that the database lists.

A copy of the database has the same identity. So the marker's further lines record the database's location (`locations.py`).
"""

import secrets
from contextlib import suppress
from dataclasses import dataclass
from pathlib import Path

from sqlalchemy import or_, select

from aiprod_components.errors import ConfigError, MissingArtifactError, StorageFullError, StoreRefusedError, StoreUnavailableError
from deployments.jobs.db.clock import Clock
from deployments.jobs.db.database import Database, Upsert
from deployments.jobs.records import COMPLETED
from deployments.jobs.tables import database_identity, files, jobs
from deployments.storage.artifacts import DATABASE_MARKER_KEY, ArtifactStore, batch_file_key, file_key
from deployments.storage.locations import is_same_location, locate_database
from deployments.storage.store_errors import refusal_error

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


@dataclass(frozen=True)
class Marker:
    """Names the database that a store belongs to. An empty `location` fits every location."""

    identity: str
    location: frozenset[str]

    def encode(self) -> bytes:
        return "\n".join([self.identity, *sorted(self.location)]).encode()


class Pairing:
    """Compares and sets the identities of a database and a store."""

    def __init__(self, database: Database, artifacts: ArtifactStore, *, data_folder: Path) -> None:
        self._database = database
        self._artifacts = artifacts
        self._data_folder = data_folder
        self._accepted: Marker | None = None  # the last marker that was found to name this database

    def start(self, *, adopt_command: str) -> bool:
        """Give the database and the store the same identity, when a server starts. Return False if the store cannot be read.

        The identity is also set in `Database.identity`, so that the server notices if its database is replaced later.
        From now on the store calls `check_owner` before it deletes.

        Raises ConfigError if the two do not belong together. The message suggests `adopt_command`, which pairs them anyway.
        If the store cannot be read and the database has no identity yet, the store's error is raised.
        """
        self._artifacts.check_owner = self.check_owner
        try:
            # Another process may be starting too, and it writes the database first and the marker last. Reading in the
            # opposite order ensures that we never see its marker without its database row.
            marker = self._read_marker()
        except STORE_ERRORS:
            self._database.identity = self._database.read_identity()
            if self._database.identity is None:
                raise
            return False  # jobs can be listed and queued without the store
        database_id = self._database.read_identity()
        if error := self._find_error(database_id, marker):
            raise ConfigError(
                f"{error}; restore the one that is missing, or correct `database` and `artifacts`: each database needs a folder or "
                f"prefix of its own. To go on with these two, which deletes no file, run with the server's --config: {adopt_command}",
                field="artifacts",
            )
        if marker is not None and self._is_elsewhere(marker):
            raise ConfigError(
                f"{self._describe_copy()}, and would delete that one's videos; set `artifacts` to a copy of the store. After that, or "
                f"if this database replaces the original for good, as in a restore, run with the server's --config: {adopt_command}",
                field="artifacts",
            )
        with suppress(*STORE_ERRORS):  # a server must start even on a full disk; the next start writes what is missing
            self._database.identity = database_id or self._add_identity(None if marker is None else marker.identity)
            self._accepted = Marker(self._database.identity, self._locate())
            if marker != self._accepted:
                self._artifacts.put(DATABASE_MARKER_KEY, self._accepted.encode())
        return True

    def check(self) -> None:
        """Raise ConfigError unless both have the same identity, and the database is no copy. Writes nothing."""
        marker = self._read_marker()
        own = self._database.read_identity()
        error = self._find_error(own, marker)
        if error is None and marker is not None and self._is_elsewhere(marker):
            error = self._describe_copy()
        if error is None and marker is None and own is not None:
            error = f"the artifact store {self._artifacts.url} is not the one that the server has started with"
        if error is not None:
            raise ConfigError(f"{error}; name the server's config with --config", field="config")

    def check_owner(self) -> None:
        """Raise StoreRefusedError if the store belongs to another database than the running server's.

        Another one may have adopted the store since the start, or the store may have been away then.
        """
        marker = self._read_marker()
        if marker is None or marker == self._accepted:
            return
        if marker.identity != self._database.identity or self._is_elsewhere(marker):
            reason = f"it belongs to another job database than {self._database.name}; restart this server to see the ways out"
            raise refusal_error("changes", ConfigError(reason))
        self._accepted = marker

    def adopt(self) -> None:
        """Pair the store with this database, even if the store belonged to another one."""
        identity = self._database.read_identity() or self._add_identity(None)
        self._artifacts.put(DATABASE_MARKER_KEY, Marker(identity, self._locate()).encode())

    def _locate(self) -> frozenset[str]:
        return locate_database(self._database, store_folder=self._artifacts.folder, data_folder=self._data_folder)

    def _is_elsewhere(self, marker: Marker) -> bool:
        return bool(marker.location) and not is_same_location(marker.location, self._locate())

    def _describe_copy(self) -> str:
        return f"the job database {self._database.name} is a copy of the one that the artifact store {self._artifacts.url} belongs to"

    def _find_error(self, own: str | None, marker: Marker | None) -> str | None:
        store = f"the artifact store {self._artifacts.url}"
        if marker is None:
            expected = self._read_newest_keys()
            is_lacking = bool(expected) and not any(map(self._artifacts.stat, expected))
            return f"{store} has none of the database's files, such as {expected[0]}" if is_lacking else None
        # A backup from before the first start with identities has none.
        if marker.identity == own or (own is None and any(map(self._artifacts.stat, self._read_newest_keys()))):
            return None
        return f"{store} belongs to another job database than {self._database.name}"

    def _read_marker(self) -> Marker | None:
        try:
            lines = self._artifacts.get(DATABASE_MARKER_KEY).decode(errors="replace").strip().splitlines()
        except MissingArtifactError:
            return None
        return Marker(lines[0], frozenset(lines[1:])) if lines else None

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
