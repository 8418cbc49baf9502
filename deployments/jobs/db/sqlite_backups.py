"""Back up the SQLite file before a migration, for a rollback. Jobs that are deleted later are deleted from the backup too."""

import os
import re
import sqlite3
from contextlib import closing, suppress
from datetime import UTC, date, datetime
from pathlib import Path

from aiprod_components.errors import ConfigError
from deployments.jobs.db.sqlite_space import connect
from deployments.telemetry.logs import logger

log = logger(__name__)

RETENTION_DAYS = 7  # a backup is deleted when it is older than this
UNFINISHED = ".part"  # suffix of a backup that is still being written
WAIT_SECONDS = 5.0  # max wait for SQLite's lock
# Statements that delete from a backup what has since been deleted from the database in use. In them, `main` is the
# backup, and `live` is the database in use.
DELETIONS = (
    # Delete only the jobs that `deleted_rows` lists, not all jobs that the live database lacks. The live database may
    # be a replacement for a lost file, and the backup then has the only copy of the old jobs.
    "DELETE FROM main.jobs WHERE id IN (SELECT id FROM live.deleted_rows)",
    # `kept_steps` is the index of the result cache. Its rows may contain users' text: the prompt enhancer's output.
    "DELETE FROM main.kept_steps WHERE location NOT IN (SELECT location FROM live.kept_steps)",
    # `outbox` holds the webhooks to send.
    "DELETE FROM main.outbox WHERE id NOT IN (SELECT id FROM live.outbox)",
)


class SqliteBackups:
    """Manages the backups in a database's folder.

    Their names look like `jobs.sqlite-premigration-2027-01-05-rev0011`, so that a user's own backup is never mistaken for one.
    """

    def __init__(self, file: Path) -> None:
        self._file = file.resolve()
        self._name = re.compile(rf"{re.escape(self._file.name)}-premigration-(\d{{4}}-\d\d-\d\d)-rev\d{{4}}({re.escape(UNFINISHED)})?")

    def make(self, revision: str) -> None:
        """Copy the database, including its write-ahead log. The caller must hold the write lock. Raises ConfigError.

        `revision` is the schema's revision before the migration, such as "0011".
        """
        backup = Path(f"{self._file}-premigration-{_today()}-rev{revision}")
        part = Path(f"{backup}{UNFINISHED}")
        try:
            part.unlink(missing_ok=True)
            # Create the empty file first, so that only its owner can read it. SQLite then writes the copy into it.
            descriptor = os.open(part, os.O_CREAT | os.O_EXCL | os.O_WRONLY, 0o600)
            with os.fdopen(descriptor, "wb") as written:
                with closing(connect(self._file, seconds=WAIT_SECONDS)) as connection:
                    connection.execute("VACUUM INTO ?", (str(part),))
                os.fsync(written.fileno())
            part.replace(backup)
        except (OSError, sqlite3.OperationalError) as error:
            with suppress(OSError):
                part.unlink()
            problem = f"the job database {self._file} was not migrated, since it cannot be copied first ({error})"
            raise ConfigError(f"{problem}; its folder must be writable, and have {self._file.stat().st_size} bytes free") from error
        log.info("the job database is migrated from revision %s; its copy %s is kept for %d days", revision, backup, RETENTION_DAYS)

    def find(self) -> dict[Path, date]:
        """Return the copies, with the days on which they were made."""
        named = (self._name.fullmatch(file.name) for file in sorted(self._file.parent.iterdir()))
        return {self._file.with_name(found[0]): date.fromisoformat(found[1]) for found in named if found}

    def delete(self) -> None:
        for backup in self.find():
            backup.unlink(missing_ok=True)

    def sweep(self) -> None:
        """Delete old copies, and from the others the jobs that the database has deleted."""
        for backup, day in self.find().items():
            if (_today() - day).days > RETENTION_DAYS:
                backup.unlink(missing_ok=True)
            elif backup.suffix != UNFINISHED:
                self._delete_rows(backup)

    def _delete_rows(self, backup: Path) -> None:
        try:
            with closing(connect(backup, seconds=WAIT_SECONDS)) as connection, connection:
                connection.execute("PRAGMA secure_delete = ON")
                connection.execute("ATTACH ? AS live", (f"{self._file.as_uri()}?mode=ro",))
                for deletion in DELETIONS:
                    connection.execute(deletion)
        except sqlite3.Error as error:
            log.warning("deleted jobs remain in %s until the next sweep: %s", backup, error)


def _today() -> date:
    return datetime.now(UTC).date()
