"""Find and delete the database rows that name a tenant or its end users, when their data must be erased.

`deployments/erasure.py` decides the order of the deletions.
"""

import re
from collections import defaultdict
from collections.abc import Collection, Iterable, Iterator
from dataclasses import dataclass
from typing import NamedTuple

from sqlalchemy import Text, cast, delete, select, update

from deployments.jobs.db.clock import Clock
from deployments.jobs.db.database import Database
from deployments.jobs.files import FILE_COLUMNS, File
from deployments.jobs.records import EXTENDED_FROM, FINISHED_FROM, INPUT_VIDEOS
from deployments.jobs.tables import (
    accounts,
    api_keys,
    batch_lines,
    batches,
    deleted_rows,
    ended_jobs,
    ended_metadata,
    files,
    jobs,
    operator_acts,
    outbox,
    spending,
    tenants,
)

ERASED = "(erased)"  # replaces an end user's name in the audit log
DIGEST = re.compile(r'"([0-9a-f]{64})"')  # an upload's SHA-256 in a stored request
ROWS_AT_ONCE = 500
# The tables from which a tenant's rows are deleted last, after its jobs, batches and files.
TABLES_DELETED_LAST = (outbox, api_keys, spending, accounts, deleted_rows, tenants)


@dataclass(frozen=True)
class StoredJob:
    """Describes a job for erasure. `user` is the tenant's end user who requested it.

    `sources` has the ids of the jobs that this job remixes, finishes, extends or takes as files. `uploads` has the SHA-256 of each upload.
    """

    id: str
    user: str | None
    sources: frozenset[str]
    uploads: frozenset[str]


class BatchFiles(NamedTuple):
    """A batch's id, and those of its files."""

    id: str
    input_file: str
    output_file: str | None
    error_file: str | None


class TenantRecords:
    """Finds and deletes the rows of one tenant."""

    def __init__(self, database: Database, tenant: str) -> None:
        self._database = database
        self._tenant = tenant

    def read_jobs(self) -> list[StoredJob]:
        """Return all jobs of the tenant, the newest first."""
        # `record` is the stored request, and `shown` is the part of it that clients see.
        # `record` is read as text, so that DIGEST finds the uploads at any depth of the JSON.
        columns = (jobs.c.id, jobs.c.end_user, jobs.c.remixed_from, jobs.c.shown, cast(jobs.c.record, Text))
        own = select(*columns).where(jobs.c.tenant == self._tenant).order_by(jobs.c.created_at.desc())
        found: list[StoredJob] = []
        with self._database.read() as connection:
            for job_id, user, remixed_from, shown, record in connection.execute(own.execution_options(yield_per=ROWS_AT_ONCE)):
                sources = filter(None, (remixed_from, shown.get(FINISHED_FROM), shown.get(EXTENDED_FROM), *shown.get(INPUT_VIDEOS, ())))
                found.append(StoredJob(job_id, user, frozenset(sources), frozenset(DIGEST.findall(record))))
        return found

    def read_ended(self, users: Collection[str]) -> dict[str, str]:
        """Return the end user by job id, for all ended jobs of `users`. This reads the usage records, which outlive the jobs."""
        theirs = select(ended_jobs.c.id, ended_jobs.c.end_user)
        theirs = theirs.where(ended_jobs.c.tenant == self._tenant, ended_jobs.c.end_user.in_(users))
        with self._database.read() as connection:
            # The rows of a retried job's earlier endings have the id ID/VERSION.
            return {end.partition("/")[0]: user for end, user in connection.execute(theirs)}

    def read_files(self) -> list[File]:
        """Return all files, also those that have expired."""
        with self._database.read() as connection:
            return [File(*row) for row in connection.execute(select(*FILE_COLUMNS).where(files.c.tenant == self._tenant))]

    def read_batches(self) -> list[BatchFiles]:
        own = select(*(batches.c[name] for name in BatchFiles._fields)).where(batches.c.tenant == self._tenant)
        with self._database.read() as connection:
            return [BatchFiles(*row) for row in connection.execute(own)]

    def read_events(self) -> dict[str, str]:
        """Return the job of each webhook that is stored, by the event's id."""
        own = select(outbox.c.id, outbox.c.payload).where(outbox.c.tenant == self._tenant)
        with self._database.read() as connection:
            return {event: payload["data"]["id"] for event, payload in connection.execute(own)}

    def revoke_keys(self) -> None:
        valid = update(api_keys).where(api_keys.c.tenant == self._tenant, api_keys.c.revoked_at.is_(None))
        with self._database.write() as connection:
            connection.execute(valid.values(revoked_at=Clock()))

    def delete_batch(self, batch_id: str) -> None:
        with self._database.write() as connection:
            connection.execute(delete(batches).where(batches.c.id == batch_id))  # first, as all who lock its lines do
            connection.execute(delete(batch_lines).where(batch_lines.c.batch == batch_id))

    def delete_files(self, ids: Collection[str]) -> None:
        for some in _in_groups(ids):
            with self._database.write() as connection:
                connection.execute(delete(files).where(files.c.id.in_(some)))

    def resize_file(self, file_id: str, size: int) -> None:
        with self._database.write() as connection:
            connection.execute(update(files).where(files.c.id == file_id).values(bytes=size))

    def delete_events(self, job_ids: Collection[str]) -> None:
        """Delete the webhooks about these jobs, whether they wait or were given up."""
        for some in _in_groups([event for event, job in self.read_events().items() if job in job_ids]):
            with self._database.write() as connection:
                connection.execute(delete(outbox).where(outbox.c.id.in_(some)))

    def forget_metadata(self, users: Collection[str], job_ids: Collection[str]) -> None:
        """Take `metadata` out of the usage records of these end users and these jobs. Without users, out of all the tenant's."""
        own = select(ended_jobs.c.id).where(ended_jobs.c.tenant == self._tenant)
        of_users = [own.where(ended_jobs.c.end_user.in_(some)) for some in _in_groups(users)] or [own]
        with self._database.write() as connection:
            for some in (*of_users, *_in_groups(job_ids)):
                connection.execute(delete(ended_metadata).where(ended_metadata.c.job.in_(some)))

    def forget_users(self, users: Collection[str]) -> None:
        """Take end users' names out of the log of acts and the usage records. The figures stay."""
        with_user = select(operator_acts.c.id, operator_acts.c.selection)
        with_user = with_user.where(cast(operator_acts.c.selection, Text).contains('"user"'))
        with self._database.write() as connection:
            for act_id, selection in connection.execute(with_user).all():
                if selection.get("user") in users and selection.get("tenant") in (None, self._tenant):
                    this = update(operator_acts).where(operator_acts.c.id == act_id)
                    connection.execute(this.values(selection={**selection, "user": ERASED}))
            for some in _in_groups(users):
                theirs = update(ended_jobs).where(ended_jobs.c.tenant == self._tenant, ended_jobs.c.end_user.in_(some))
                connection.execute(theirs.values(end_user=None))

    def delete_tenant(self) -> None:
        """Delete the tenant's keys, limits and accounts, once its jobs, batches and files are gone."""
        with self._database.write() as connection:
            for table in TABLES_DELETED_LAST:
                connection.execute(delete(table).where(table.c.tenant == self._tenant))


def with_derived(ids: Iterable[str], stored: Iterable[StoredJob]) -> set[str]:
    """Return the ids with those of all jobs that were made from them, through any number of others."""
    made_from = defaultdict[str, list[str]](list)
    for job in stored:
        for source in job.sources:
            made_from[source].append(job.id)
    found = set(ids)
    waiting = list(found)
    while waiting:
        new = set(made_from.pop(waiting.pop(), ())) - found
        found |= new
        waiting += new
    return found


def _in_groups(values: Collection[str]) -> Iterator[list[str]]:
    every = list(values)
    return (every[start : start + ROWS_AT_ONCE] for start in range(0, len(every), ROWS_AT_ONCE))
