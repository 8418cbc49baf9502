"""Cancel or retry all jobs that match an operator's filters.

Each call changes one page of jobs, and returns a cursor for the next page. The newest jobs come first, for two reasons:
- The paging ends even while new jobs arrive, or retried jobs fail again.
- Running jobs are the oldest, so they are cancelled last. Otherwise dispatchers would replace them with queued jobs
  that are about to be cancelled too.

Each transaction changes the jobs of one tenant, and records them in the audit log.
"""

from collections import defaultdict
from collections.abc import Callable, Collection, Sequence
from dataclasses import dataclass, replace

from sqlalchemy import ColumnElement, Select, and_, select

from aiprod_components.errors import ModerationError
from deployments.jobs.audit_log import AuditLog
from deployments.jobs.batches import BatchStore
from deployments.jobs.db.database import Database
from deployments.jobs.db.index_hints import Unindexed
from deployments.jobs.pages import find_cursor, read_page
from deployments.jobs.records import CANCELLED, FAILED, Job
from deployments.jobs.retries import can_be_retried
from deployments.jobs.selection import Selection, is_live
from deployments.jobs.store import JobStore
from deployments.jobs.tables import batches, error_code, is_unfinished_batch, jobs

JOBS_PER_PAGE = 500

Change = Callable[[Collection[str]], list[Job]]  # cancels or retries the jobs with these ids, and returns the changed jobs


@dataclass(frozen=True)
class Outcome:
    """The result of changing one page of jobs."""

    jobs: list[Job]  # the jobs that were changed
    next_after: str | None  # the cursor to pass as `after` in the next call; None if no jobs remain


class BulkChanges:
    """Cancels and retries the jobs of any tenant.

    Several methods take an `audit_entry_id`. They add the ids of what they change to that entry of the audit log.
    """

    def __init__(self, database: Database, store: JobStore, batch_store: BatchStore) -> None:
        self._database = database
        self._jobs = store
        self._batches = batch_store
        self._log = AuditLog(database)

    def find_cancellable(self, selection: Selection) -> tuple[list[str], list[str]]:
        """Return the ids of the jobs and of the batches that would be cancelled."""
        return self._find_jobs(_cancellable(selection)), self._find_batches(selection)

    def find_retryable(self, selection: Selection) -> list[str]:
        return self._find_jobs(_retryable(selection))

    def check_cursor(self, after: str) -> None:
        """Raise NotFoundError unless `after` is a valid cursor. A cursor is the id of a page's last job."""
        with self._database.read() as connection:
            find_cursor(connection, jobs, tenant=None, id=after)

    def cancel_batches(self, selection: Selection, audit_entry_id: str) -> list[str]:
        """Cancel the selected batches, so that they create no more jobs. Return their ids."""

        def stop(batch_id: str) -> None:
            with self._database.write():
                self._batches.stop(batch_id, CANCELLED)
                self._log.record_changed_ids(audit_entry_id, [batch_id])

        found = self._find_batches(selection)
        for batch_id in found:
            self._database.run_deletion(stop, batch_id)
        return found

    def cancel(self, selection: Selection, after: str | None, audit_entry_id: str) -> Outcome:
        return self._change_page(self._jobs.cancel_all, _cancellable, selection, after, audit_entry_id)

    def retry(self, selection: Selection, after: str | None, audit_entry_id: str) -> Outcome:
        return self._change_page(self._jobs.requeue_ended, _retryable, selection, after, audit_entry_id)

    def _change_page(
        self,
        change: Change,
        changeable: Callable[[Selection], ColumnElement[bool]],
        selection: Selection,
        after: str | None,
        audit_entry_id: str,
    ) -> Outcome:
        which = changeable(selection)
        with self._database.read() as connection:
            rows, has_more = read_page(
                connection,
                jobs,
                select(jobs.c.id, jobs.c.tenant).where(which),
                tenant=None,
                after=after,
                limit=JOBS_PER_PAGE,
                order="desc",
                by_ids=selection.names_ids,
            )
        by_tenant = defaultdict[str, list[str]](list)
        for row in rows:
            by_tenant[row.tenant].append(row.id)
        changed: list[Job] = []
        for ids in by_tenant.values():
            changed += self._change_jobs(change, which, ids, audit_entry_id)
        return Outcome(changed, rows[-1].id if has_more else None)

    def _change_jobs(
        self,
        change: Change,
        which: ColumnElement[bool],
        ids: Sequence[str],
        audit_entry_id: str,
    ) -> list[Job]:
        """Change those of the jobs that still match.

        A heartbeat locks many jobs in any order. So locked ones are skipped at first, and then
        waited for one at a time.
        """

        def commit(locking: Select[str]) -> list[Job]:
            with self._database.write() as connection:
                if done := change(connection.scalars(locking).all()):
                    self._log.record_changed_ids(audit_entry_id, [job.id for job in done])
                return done

        matching = select(jobs.c.id).where(which)
        unlocked = matching.where(jobs.c.id.in_(ids)).with_for_update(skip_locked=True, of=jobs)
        changed = self._database.run_deletion(commit, unlocked)
        for skipped in set(ids) - {job.id for job in changed}:
            alone = matching.where(jobs.c.id == skipped).with_for_update(of=jobs)
            changed += self._database.run_deletion(commit, alone)
        return changed

    def _find_jobs(self, which: ColumnElement[bool]) -> list[str]:
        newest_first = select(jobs.c.id).where(which).order_by(jobs.c.created_at.desc(), jobs.c.id.desc())
        with self._database.read() as connection:
            return list(connection.scalars(newest_first))

    def _find_batches(self, selection: Selection) -> list[str]:
        if not selection.filters_only_by_owner:  # a batch's other lines may not match
            return []
        found = select(batches.c.id).where(is_unfinished_batch, batches.c.outcome.is_(None))
        if selection.tenant is not None:
            found = found.where(Unindexed(batches.c.tenant) == selection.tenant)
        if selection.key is not None:
            found = found.where(batches.c.key_id == selection.key)
        if selection.confirmed is not None:
            found = found.where(batches.c.id.in_(selection.confirmed))
        with self._database.read() as connection:
            return list(connection.scalars(found))


def _cancellable(selection: Selection) -> ColumnElement[bool]:
    return and_(selection.condition(), is_live)


def _retryable(selection: Selection) -> ColumnElement[bool]:
    """Leave out the jobs that were cancelled or refused on purpose, unless they are named."""
    if selection.ids or selection.error or selection.status == CANCELLED:
        return and_(selection.condition(), can_be_retried)
    failed = replace(selection, status=selection.status or FAILED)
    return and_(failed.condition(), can_be_retried, error_code != ModerationError.code)
