"""Erase a tenant, or some of its end users, from the database and the artifact store.

The server may add data meanwhile, so an erasure repeats its search until it finds nothing.
Data is deleted before the record that points to it, for example a file before its database row. So an interrupted
erasure can simply be run again, and still finds what is left.
"""

import hashlib
from collections.abc import Collection, Sequence
from dataclasses import dataclass, field

from aiprod_components.errors import ConflictError, InvalidRequestError, shown
from aiprod_components.names import find_look_alikes, suggest_name
from deployments.batches.erasure import FoundLines, LineEraser
from deployments.jobs.audit_log import NewAuditEntry
from deployments.jobs.files import BATCH_INPUT_PURPOSE, BATCH_OUTPUT_PURPOSE, File
from deployments.jobs.known_names import KnownNames
from deployments.jobs.personal_data import ERASED, InputUses, TenantRecords
from deployments.results.erasure import JOBS_AT_ONCE, Eraser
from deployments.results.index import STEPS_PREFIX, tenant_scope
from deployments.service.auth import LOCAL_TENANT
from deployments.storage.artifacts import batch_file_key
from deployments.storage.stores import Storage

MAX_PASSES = 5  # max rounds of erasing and searching again


@dataclass(frozen=True)
class FoundData:
    """Lists what there is to erase."""

    jobs: list[str]  # job ids, the newest first
    files: list[str]  # file ids
    webhooks: int  # the number of webhook events
    derived: int = 0  # how many of `jobs` are included only because they were made from an end user's job, such as remixes
    batches: list[str] = field(default_factory=list[str])  # ids of the batches to erase entirely
    lines: FoundLines = field(default_factory=FoundLines)  # the end users' requests and results within batches that stay
    shared_files: list[str] = field(default_factory=list[str])  # ids of files that stay, since other requests use them too

    @property
    def is_empty(self) -> bool:
        return not (self.jobs or self.files or self.webhooks or self.batches or self.lines.count())


class Erasure:
    """Erases some `users` of a tenant, or the whole tenant if none are given. Call `survey`, then `erase`."""

    def __init__(self, storage: Storage, tenant: str, users: Sequence[str] = ()) -> None:
        self._storage = storage
        self._tenant = tenant
        self._users = frozenset(users)
        self._records = TenantRecords(storage.database, tenant)
        self._known = KnownNames(storage.database, tenant)  # tells which tenants and end users occur in the database
        self._lines = LineEraser(storage, tenant)  # erases single lines of batches
        self._eraser = Eraser(storage)  # erases jobs with their files and results
        self._job_ids: set[str] = set()  # all jobs found so far, including deleted ones

    def survey(self) -> FoundData:
        """Find what there is to erase, and change nothing.

        Raises ConfigError if the artifact store is not this database's, and InvalidRequestError for an unknown tenant or user.
        """
        self._storage.pairing.check()  # with the wrong store, the rows would go and the files stay
        found = self._find()
        if not self._known.has("tenant", self._tenant):  # the name is wrong, or this is not the server's database
            way_out = "run this with the server's --config and AIPROD_DATA"
            raise InvalidRequestError(f"the database has nothing of tenant {shown(self._tenant)}; {way_out}", field="tenant")
        for user in sorted(self._users - found.lines.users):
            if not self._known.has("user", user):
                way_out = suggest_name(user, self._known.read("user")) or "`aiprod usage --group-by user` shows their names"
                raise InvalidRequestError(f"tenant {shown(self._tenant)} has no end user {shown(user)}; {way_out}", field="user")
        return found

    def find_similar_users(self) -> list[str]:
        """Return the end users who stay, although their names look like those that are erased."""
        others = self._known.read("user") - self._users
        return sorted({alike for user in self._users for alike in find_look_alikes(user, others)})

    def erase(self, found: FoundData) -> None:
        """Erase what `survey` has found, and any data added since. Raises ConflictError if new data keeps arriving."""
        storage = self._storage
        selection: dict[str, str | list[str]] = {"tenant": self._tenant, **({"user": ERASED} if self._users else {})}
        act = storage.database.run_deletion(storage.audit_log.add, NewAuditEntry(LOCAL_TENANT, None, "erase", selection))
        if not self._users:
            storage.database.run_deletion(self._records.revoke_keys)
        for _ in range(MAX_PASSES):
            self._erase(found)
            storage.audit_log.record_changed_ids(act, [*found.batches, *found.jobs])
            if (found := self._find()).is_empty:
                break
        else:
            raise ConflictError("new requests keep coming, so the erasure is not complete; stop their client, and run this again")
        self._eraser.erase_ownerless(tenant_scope(self._tenant))
        self._records.forget_metadata(self._users, self._job_ids)  # first, since it finds records by the users' names
        self._records.forget_users(self._users or self._known.read("user"))
        if not self._users:
            # No row names the sampler's state of a job that an earlier release has begun.
            storage.artifacts.delete_under(f"{STEPS_PREFIX}{tenant_scope(self._tenant)}")
            # Only now, when a full disk has space again. No server can record the keys once their rows are gone.
            storage.revocations.record(key.id for key in storage.keys.list(self._tenant))
            self._records.delete_tenant()
        if storage.database.backups is not None:
            storage.database.backups.delete()

    def _find(self) -> FoundData:
        if self._users:
            return self._find_of_users()
        stored = self._records.read_job_ids()
        events = self._records.read_events()
        self._job_ids |= {*stored, *events.values()}
        return FoundData(
            jobs=stored,
            files=[file.id for file in self._records.read_files()],
            webhooks=len(events),
            batches=[batch.id for batch in self._records.read_batches()],
        )

    def _find_of_users(self) -> FoundData:
        uses = InputUses(self._storage.database, self._tenant)
        named = self._records.read_jobs_of(self._users)
        self._job_ids = uses.with_derived({*self._job_ids, *named, *self._records.read_ended(self._users)})
        uploads = self._records.read_uploads(self._job_ids)  # by stored job
        lines = self._lines.find(self._users, self._job_ids)
        media = self._find_media(lines.media, {digest for digests in uploads.values() for digest in digests})
        shared = [
            file for file, digest in media.items() if file in lines.media_of_other_requests or uses.is_used_beside(digest, self._job_ids)
        ]
        return FoundData(
            jobs=list(uploads),
            files=[file for file in media if file not in shared],
            webhooks=sum(job in self._job_ids for job in self._records.read_events().values()),
            derived=len(uploads.keys() - named),
            lines=lines,
            shared_files=shared,
        )

    def _find_media(self, ids: Collection[str], digests: Collection[str]) -> dict[str, str]:
        """Return the SHA-256 of the tenant's media with these ids or contents. A job has a copy of a file, and not its id."""
        media = [file for file in self._records.read_files() if file.purpose not in (BATCH_INPUT_PURPOSE, BATCH_OUTPUT_PURPOSE)]
        hashed = {file.id: self._hash(file) for file in media if digests or file.id in ids}
        return {file: digest for file, digest in hashed.items() if file in ids or digest in digests}

    def _hash(self, file: File) -> str:
        key = batch_file_key(file.id)
        is_stored = self._storage.artifacts.stat(key) is not None
        return hashlib.sha256(self._storage.artifacts.get(key)).hexdigest() if is_stored else ""

    def _erase(self, found: FoundData) -> None:
        storage = self._storage
        even_if_full = storage.database.run_deletion
        for batch in found.batches:
            even_if_full(self._records.delete_batch, batch)
        storage.artifacts.delete(*map(batch_file_key, found.files))
        even_if_full(self._records.delete_files, found.files)
        self._lines.erase_requests(found.lines)
        self._lines.erase_results(found.lines)
        for job in storage.jobs.live_among(found.jobs):  # one at a time: a heartbeat locks many in any order
            even_if_full(storage.jobs.cancel_all, [job])
        even_if_full(self._records.delete_events, self._job_ids)
        for start in range(0, len(found.jobs), JOBS_AT_ONCE):
            self._eraser.erase(found.jobs[start : start + JOBS_AT_ONCE])
