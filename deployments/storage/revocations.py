"""Record revoked API keys in the artifact store, so that restoring an older database does not make them valid again.

A record is an empty file with the key's id as its name. It is never deleted, since any backup may still have the key.
"""

from collections.abc import Iterable

from deployments.jobs.db.database import Database
from deployments.jobs.keys import KeyStore
from deployments.storage.artifacts import REVOKED_KEYS, ArtifactStore
from deployments.telemetry.logs import logger

log = logger(__name__)


class Revocations:
    """Copies revocations between the database and the artifact store. Its methods raise the store's errors."""

    def __init__(self, database: Database, keys: KeyStore, artifacts: ArtifactStore) -> None:
        self._database = database
        self._keys = keys
        self._artifacts = artifacts
        self._recorded: set[str] | None = None  # the ids that are known to have a record; None until `synchronize` has listed them

    def record(self, key_ids: Iterable[str]) -> None:
        """Write the records of some keys. A command must first check that the store is the database's."""
        for key_id in key_ids:
            self._artifacts.check_owner()  # a copy of the database must not revoke its original's keys
            self._artifacts.put(f"{REVOKED_KEYS}/{key_id}", b"")

    def apply(self) -> set[str]:
        """Revoke the keys that have a record, and return the ids of all records."""
        recorded = {key.rpartition("/")[2] for key in self._artifacts.keys_under(REVOKED_KEYS)}
        for key_id in recorded & self._keys.read_ids(is_revoked=False):
            if self._database.run_deletion(self._keys.revoke, key_id):
                log.info("key %s revoked: the artifact store has a record of its revocation", key_id)
        return recorded

    def synchronize(self) -> None:
        """Apply the records, and write the missing ones: an earlier release writes none, nor does a command without the store.

        Only the first call that succeeds lists the records, since a restore needs a new start. Without keys, the store is not asked.
        """
        if self._recorded is None:
            if not self._keys.has_any():
                return
            self._recorded = self.apply()
        missing = self._keys.read_ids(is_revoked=True) - self._recorded
        self.record(missing)
        self._recorded |= missing
