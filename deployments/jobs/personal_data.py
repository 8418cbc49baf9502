"""Find and delete the database rows that name a tenant or its end users, when their data must be erased.

`deployments/erasure.py` decides the order of the deletions.
"""

from collections import defaultdict
from collections.abc import Collection, Iterable, Iterator, Set
from itertools import starmap
from typing import NamedTuple

from sqlalchemy import Table, Text, cast, delete, exists, select, update

from deployments.jobs.db.clock import Clock
from deployments.jobs.db.database import Database
from deployments.jobs.db.index_hints import Unindexed
from deployments.jobs.files import FILE_COLUMNS, File
from deployments.jobs.inputs import REQUESTS, StoredRequest, find_inputs, find_uploads
from deployments.jobs.selection import match_names
from deployments.jobs.tables import (
    accounts,
    api_keys,
    batch_lines,
    batches,
    deleted_rows,
    ended_jobs,
    ended_metadata,
    files,
    has_unindexed_inputs,
    job_inputs,
    jobs,
    operator_acts,
    outbox,
    spending,
    tenants,
)

ERASED = "(erased)"  # replaces an end user's name in the audit log
ROWS_AT_ONCE = 500  # per transaction, so that other writers never wait long
# The tables from which a tenant's rows are deleted last, after its jobs, batches and files.
TABLES_DELETED_LAST = (outbox, job_inputs, api_keys, spending, accounts, deleted_rows, tenants)


class BatchFiles(NamedTuple):
    """A batch's id, and those of its files."""

    id: str
    input_file: str
    output_file: str | None
    error_file: str | None
    has_lines: bool  # whether lines are in the database; they are deleted after its end


class TenantRecords:
    """Finds and deletes the rows of one tenant."""

    def __init__(self, database: Database, tenant: str) -> None:
        self._database = database
        self._tenant = tenant

    def read_job_ids(self) -> list[str]:
        """Return the ids of all jobs, the newest first."""
        own = select(jobs.c.id).where(jobs.c.tenant == self._tenant).order_by(jobs.c.created_at.desc())
        with self._database.read() as connection:
            return list(connection.scalars(own))

    def read_jobs_of(self, users: Collection[str]) -> set[str]:
        """Return the ids of the stored jobs of these end users."""
        return set(self._read_ids(jobs, users))

    def read_ended(self, users: Collection[str]) -> set[str]:
        """Return the ids of all ended jobs of these end users. This reads the usage records, which outlive the jobs."""
        # The rows of a retried job's earlier endings have the id ID/VERSION.
        return {end.partition("/")[0] for end in self._read_ids(ended_jobs, users)}

    def _read_ids(self, table: Table, users: Collection[str]) -> list[str]:
        queries = (select(table.c.id).where(match_names(table, tenant=self._tenant, user=user)) for user in users)
        with self._database.read() as connection:
            return [found for query in queries for found in connection.scalars(query)]

    def read_uploads(self, ids: Collection[str]) -> dict[str, set[str]]:
        """Return the SHA-256 of the uploads of each of these jobs that is stored, the newest job first."""
        requests = REQUESTS.add_columns(jobs.c.created_at).where(Unindexed(jobs.c.tenant) == self._tenant)
        found: list[tuple[float, str, set[str]]] = []
        with self._database.read() as connection:
            for some in _in_groups(ids):
                for *request, created_at in connection.execute(requests.where(jobs.c.id.in_(some))):
                    job = StoredRequest(*request)
                    found.append((created_at, job.id, find_uploads(job)))
        return {job: uploads for _, job, uploads in sorted(found, reverse=True)}

    def read_files(self) -> list[File]:
        """Return all files, also those that have expired."""
        with self._database.read() as connection:
            return [File(*row) for row in connection.execute(select(*FILE_COLUMNS).where(files.c.tenant == self._tenant))]

    def read_batches(self) -> list[BatchFiles]:
        has_lines = exists().where(batch_lines.c.batch == batches.c.id)
        own = select(batches.c.id, batches.c.input_file, batches.c.output_file, batches.c.error_file, has_lines)
        own = own.where(batches.c.tenant == self._tenant)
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
        if users:
            ended = self._read_ids(ended_jobs, users)
        else:
            with self._database.read() as connection:
                ended = connection.scalars(select(ended_jobs.c.id).where(ended_jobs.c.tenant == self._tenant)).all()
        for some in _in_groups({*ended, *job_ids}):
            with self._database.write() as connection:
                connection.execute(delete(ended_metadata).where(ended_metadata.c.job.in_(some)))

    def forget_users(self, users: Collection[str]) -> None:
        """Take end users' names out of the log of acts and the usage records. The figures stay."""
        with_user = select(operator_acts.c.id, operator_acts.c.selection)
        with_user = with_user.where(cast(operator_acts.c.selection, Text).contains('"user"'))
        with self._database.read() as connection:
            acts = connection.execute(with_user).all()
        for act_id, selection in acts:
            if selection.get("user") in users and selection.get("tenant") in (None, self._tenant):
                this = update(operator_acts).where(operator_acts.c.id == act_id)
                with self._database.write() as connection:
                    connection.execute(this.values(selection={**selection, "user": ERASED}))
        for some in _in_groups(self._read_ids(ended_jobs, users)):
            with self._database.write() as connection:
                connection.execute(update(ended_jobs).where(ended_jobs.c.id.in_(some)).values(end_user=None))

    def delete_tenant(self) -> None:
        """Delete the tenant's keys, limits and accounts, once its jobs, batches and files are gone."""
        with self._database.write() as connection:
            for table in TABLES_DELETED_LAST:
                connection.execute(delete(table).where(table.c.tenant == self._tenant))


class InputUses:
    """Finds the jobs of one tenant that were made from a video or an upload."""

    def __init__(self, database: Database, tenant: str) -> None:
        self._database = database
        self._indexed = select(job_inputs.c.job).where(job_inputs.c.tenant == tenant)
        # Read first: a job that a dispatcher indexes meanwhile is then found twice, and not never.
        self._unindexed = defaultdict[str, set[str]](set)  # job ids by input
        earlier = REQUESTS.where(jobs.c.tenant == tenant, has_unindexed_inputs).execution_options(yield_per=ROWS_AT_ONCE)
        with database.read() as connection:
            for job in starmap(StoredRequest, connection.execute(earlier)):
                for each in find_inputs(job):
                    self._unindexed[each].add(job.id)

    def with_derived(self, ids: Iterable[str]) -> set[str]:
        """Return the ids with those of all jobs that were made from them, through any number of others."""
        found = set(ids)
        sources = set(found)
        with self._database.read() as connection:
            while sources:
                made = {job for source in sources for job in self._unindexed.get(source, ())}
                for some in _in_groups(sources):
                    made.update(connection.scalars(self._indexed.where(job_inputs.c.input.in_(some))))
                sources = made - found
                found |= sources
        return found

    def is_used_beside(self, upload: str, ids: Set[str]) -> bool:
        """Return whether any other job than these has the upload with this SHA-256."""
        is_stored = exists().where(jobs.c.id == job_inputs.c.job)  # an earlier release deletes a job without its inputs
        enough = self._indexed.where(job_inputs.c.input == upload, is_stored).limit(len(ids) + 1)
        with self._database.read() as connection:
            return not {*connection.scalars(enough), *self._unindexed.get(upload, ())} <= ids


def _in_groups(values: Collection[str]) -> Iterator[list[str]]:
    every = list(values)
    return (every[start : start + ROWS_AT_ONCE] for start in range(0, len(every), ROWS_AT_ONCE))
