"""The rows of batches: how far each has read its file, and what became of the lines that it has taken.

    line in the file ──► taken: open, with a job ──► ended, with a result

Lines are taken, and their jobs created, in the transaction that moves the batch's place in the file. So none is lost or taken twice,
whoever dies. Transactions that change a batch's lines lock its row first.
"""

import secrets
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass, fields
from typing import Any, TypedDict

from sqlalchemy import ColumnElement, Connection, and_, bindparam, delete, func, insert, or_, select, update

from aiprod_components.errors import ConflictError, IdempotencyError, InvalidRequestError, NotFoundError, QueueFullError, shown
from deployments.jobs.clock import Clock
from deployments.jobs.database import Database
from deployments.jobs.files import INPUT, LOCK_TENANT, FileStore, find_file, read_page
from deployments.jobs.records import CANCELLED, COMPLETED, FINAL, IN_PROGRESS, QUEUED
from deployments.jobs.tables import batch_lines, batches, is_unended, jobs

EXPIRED = "expired"
MONTH = 30 * 86_400  # seconds that ended batches are kept, and files at most
AT_ONCE = 500  # lines that are read or deleted in one transaction


class Response(TypedDict):
    """What `POST /v1/videos` answered to a line: an error, or the video as it was when it was completed."""

    status_code: int
    request_id: str
    body: dict[str, Any]


class Result(TypedDict):
    """What became of a line, as OpenAI's output and error files have it. It has an `error` unless its video was made."""

    id: str
    custom_id: str | None
    line: int
    response: Response | None
    error: dict[str, Any] | None


@dataclass(frozen=True)
class NewBatch:
    """A batch to create. It may take `hours`, and its results are kept for `kept_seconds`."""

    tenant: str
    input_file: str
    hours: int
    labels: dict[str, str] | None
    kept_seconds: int
    idempotency_key: str | None


@dataclass(frozen=True)
class Batch(NewBatch):
    """A batch's row. With an `outcome` it takes no more lines: it is cancelled, expired, or has failed."""

    id: str
    created_at: float
    deadline: float
    input_bytes: int
    total: int  # lines that are not blank
    read_bytes: int
    read_lines: int  # the blank ones too
    taken: int
    completed: int
    failed: int
    outcome: str | None
    stopped_at: float | None
    ended_at: float | None
    output_file: str | None
    error_file: str | None

    @property
    def status(self) -> str:
        """Return the status that clients see."""
        if self.ended_at is not None:
            return self.outcome or COMPLETED
        return {None: IN_PROGRESS, CANCELLED: "cancelling"}.get(self.outcome, "finalizing")

    @property
    def is_settled(self) -> bool:
        """Return whether no line is open, and none will be taken."""
        return self.taken == self.completed + self.failed and (self.outcome is not None or self.taken == self.total)


@dataclass(frozen=True)
class LiveBatch:
    """A batch that has not ended, and how many jobs of its open lines are `queued`, and how many are `over`: ended or deleted."""

    batch: Batch
    is_late: bool
    queued: int
    over: int


@dataclass(frozen=True)
class OpenLine:
    """A line that has no result yet. `number` counts all lines of the file, from 1."""

    number: int
    custom_id: str | None
    job: str | None


BATCH = [batches.c[field.name] for field in fields(Batch)]
_is_open, _of_batch = batch_lines.c.place.is_(None), batch_lines.c.batch == bindparam("of_batch")
_with_jobs = batch_lines.outerjoin(jobs, jobs.c.id == batch_lines.c.job)
_is_over = or_(jobs.c.id.is_(None), jobs.c.status.in_(FINAL))


def _count_open(condition: ColumnElement[bool]) -> Any:
    # As a filter, or a database would begin with the jobs of that status, which may be all of the queue.
    return select(func.count().filter(condition)).select_from(_with_jobs).where(batch_lines.c.batch == batches.c.id, _is_open)


_counts = (_count_open(condition).scalar_subquery() for condition in (jobs.c.status == QUEUED, _is_over))
LIVE = select(*BATCH, batches.c.deadline <= Clock(), *_counts).where(is_unended)
OPEN = select(batch_lines.c.number, batch_lines.c.custom_id, batch_lines.c.job, _is_over).select_from(_with_jobs).where(_of_batch, _is_open)
USED_BY = select(batch_lines.c.number).where(_of_batch, batch_lines.c.custom_id == bindparam("custom_id")).limit(1)
END_LINE = update(batch_lines).where(_of_batch, batch_lines.c.number == bindparam("line"), _is_open)


class BatchStore:
    """The batches of all tenants, for any number of threads and processes. Another tenant's is not found: methods raise NotFoundError."""

    def __init__(self, database: Database, files: FileStore, *, max_live: int) -> None:
        self._database, self._files, self._max_live = database, files, max_live

    def create(self, new: NewBatch) -> Batch:
        """Create a batch, or return the one with its idempotency key.

        Raises IdempotencyError, InvalidRequestError, QueueFullError, or QuotaError while the tenant's files are beyond their limits.
        """
        own = batches.c.tenant == new.tenant
        with self._database.write() as connection:
            LOCK_TENANT(connection, {"tenant": new.tenant})
            if (key := new.idempotency_key) is not None and (known := _find(connection, and_(own, batches.c.idempotency_key == key))):
                if not vars(new).items() <= vars(known).items():
                    message = f"idempotency key {key!r} was used before with another body; send that body again, or use a new key"
                    raise IdempotencyError(message, field="idempotency-key")
                return known
            file = find_file(connection, new.tenant, new.input_file, field="input_file_id")
            if file.purpose != INPUT:
                message = f"file {file.id} has the purpose {file.purpose}; upload a file of requests with the purpose {INPUT}"
                raise InvalidRequestError(message, field="input_file_id")
            self._files.check_room(new.tenant)  # since its results will be stored in any case
            if connection.scalars(select(func.count()).where(own, is_unended)).one() >= self._max_live:
                raise QueueFullError(f"batch limit reached: {self._max_live} of your batches have not ended; wait for one, or cancel one")
            zeros = dict.fromkeys(("read_bytes", "read_lines", "taken", "completed", "failed"), 0)
            times = {"created_at": Clock(), "deadline": Clock() + 3600 * new.hours}
            row = {**vars(new), **zeros, **times, "id": f"batch_{secrets.token_hex(16)}", "input_bytes": file.bytes, "total": file.lines}
            return Batch(*connection.execute(insert(batches).values(row).returning(*BATCH)).one())

    def get(self, tenant: str, id: str) -> Batch:
        with self._database.read() as connection:
            if (batch := _find(connection, and_(batches.c.id == id, batches.c.tenant == tenant))) is None:
                raise NotFoundError(f"there is no batch {shown(id)}; GET /v1/batches lists those there are")
        return batch

    def page(self, tenant: str, after: str | None, limit: int) -> tuple[list[Batch], bool]:
        """Return a page of the tenant's batches, the newest first, and whether there are more."""
        wanted = select(*BATCH).where(batches.c.tenant == tenant)
        with self._database.read() as connection:
            rows = read_page(connection, batches, wanted, tenant=tenant, after=after, limit=limit + 1, order="desc")
        return [Batch(*row) for row in rows[:limit]], len(rows) > limit

    def cancel(self, tenant: str, id: str) -> Batch:
        """Stop a batch as cancelled, and return it. Raises ConflictError if it has stopped for another reason."""
        self.stop(self.get(tenant, id).id, CANCELLED)
        if (batch := self.get(tenant, id)).outcome != CANCELLED:
            raise ConflictError(f"batch {id} is {batch.status} and cannot be cancelled any more; delete its files if they are not wanted")
        return batch

    def stop(self, id: str, outcome: str) -> None:
        """Let a batch take no more lines, unless it has stopped or ended before."""
        with self._database.write() as connection:
            connection.execute(update(batches).where(_in_progress(id)).values(outcome=outcome, stopped_at=Clock()))

    def live(self) -> list[LiveBatch]:
        with self._database.read() as connection:
            return [LiveBatch(Batch(*row), bool(is_late), queued, over) for *row, is_late, queued, over in connection.execute(LIVE)]

    def advance(self, batch: Batch, *, read_bytes: int, read_lines: int, taken: int) -> bool:
        """Move a batch's place in its file past `taken` more lines. False: it has stopped, or another process has moved it.

        Add these lines and their jobs in the same transaction.
        """
        moved = update(batches).where(_in_progress(batch.id), batches.c.read_bytes == batch.read_bytes)
        with self._database.write() as connection:
            return connection.execute(moved.values(read_bytes=read_bytes, read_lines=read_lines, taken=batch.taken + taken)).rowcount == 1

    def check_unused(self, id: str, custom_id: str | None) -> None:
        """Raises InvalidRequestError if a line of the batch has this `custom_id`."""
        with self._database.write() as connection:
            if (number := connection.scalar(USED_BY, {"of_batch": id, "custom_id": custom_id})) is not None:
                raise InvalidRequestError(
                    f"custom_id {shown(custom_id)} is that of line {number}; give each line its own", field="custom_id"
                )

    def add_line(self, id: str, line: OpenLine) -> None:
        with self._database.write() as connection:
            connection.execute(insert(batch_lines), {"batch": id, **vars(line)})

    def open_lines(self, id: str, are_over: bool) -> list[OpenLine]:
        """Return the open lines whose jobs are over, or the others."""
        with self._database.read() as connection:
            return [OpenLine(*line) for *line, is_over in connection.execute(OPEN, {"of_batch": id}) if is_over == are_over]

    def end_lines(self, id: str, results: Sequence[Result]) -> None:
        """Give lines their results, and count them. A line that has one keeps it."""
        counted = select(batches.c.completed, batches.c.failed).where(batches.c.id == id).with_for_update()
        with self._database.write(lasts=False) as connection:  # what a power cut undoes is read from the jobs again
            counts: dict[str, int] = dict(connection.execute(counted).mappings().one())
            for result in results:
                ended = {"of_batch": id, "line": result["line"], "place": sum(counts.values()) + 1, "result": result}
                counts["completed" if result["error"] is None else "failed"] += connection.execute(END_LINE, ended).rowcount
            connection.execute(update(batches).where(batches.c.id == id).values(counts))

    def results(self, id: str, after: int, limit: int) -> list[Result]:
        """Return results in the order in which their lines ended, but for the first `after`."""
        return self._results(id, batch_lines.c.place, after=after, limit=limit)

    def all_results(self, id: str) -> Iterator[Result]:
        """Yield the results of a settled batch in the order of its file."""
        after = 0
        while results := self._results(id, batch_lines.c.number, after=after, limit=AT_ONCE):
            yield from results
            after = results[-1]["line"]

    def _results(self, id: str, order: ColumnElement[int], *, after: int, limit: int) -> list[Result]:
        wanted = select(batch_lines.c.result).where(batch_lines.c.batch == id, order > after).order_by(order).limit(limit)
        with self._database.read() as connection:
            return list(connection.scalars(wanted))

    def close(self, batch: Batch, files: Mapping[str, str]) -> bool:
        """End a settled batch with its `output_file` and `error_file`. False: another process has."""
        ended = update(batches).where(batches.c.id == batch.id, is_unended)
        with self._database.write() as connection:
            return connection.execute(ended.values(**files, ended_at=Clock(), failed=batch.total - batch.completed)).rowcount == 1

    def purge(self) -> None:
        """Delete the lines of ended batches, whose results are in their files, and batches that ended a MONTH ago."""
        has_lines = select(batch_lines.c.number).where(batch_lines.c.batch == batches.c.id).exists()
        with self._database.write() as connection:
            connection.execute(delete(batches).where(batches.c.ended_at < Clock() - MONTH, ~has_lines))
            ids = connection.scalars(select(batches.c.id).where(~is_unended, has_lines)).all()
        for ended in ids:
            self.delete_lines(ended)

    def delete_lines(self, id: str) -> None:
        """Delete the lines of a batch that has ended."""
        some = delete(batch_lines).where(_of_batch, batch_lines.c.number.in_(select(batch_lines.c.number).where(_of_batch).limit(AT_ONCE)))
        while True:
            with self._database.write(lasts=False) as connection:
                if not connection.execute(some, {"of_batch": id}).rowcount:
                    return


def _find(connection: Connection, where: ColumnElement[bool]) -> Batch | None:
    row = connection.execute(select(*BATCH).where(where)).one_or_none()
    return None if row is None else Batch(*row)


def _in_progress(id: str) -> ColumnElement[bool]:
    return and_(batches.c.id == id, batches.c.outcome.is_(None), is_unended)
