"""Store batches (OpenAI's Batch API) in the job database.

A batch has an input file with one request per line. The database records how far that file has been read, and the
result of each line.

A line goes through these states:

    taken     it has been read from the file
    open      it has a job, and no result yet
    deferred  the host of its media URLs is down, so it waits to be tried again; it then becomes open or ended
    ended     it has a result

One transaction takes a line, creates its job and increments the batch's `version` counter. So a crash cannot lose a
line or take it twice. A process that has read an older `version` takes nothing.
Transactions that take or end a batch's lines lock the batch's row first.
"""

import secrets
from collections.abc import Collection, Iterator, Mapping, Sequence
from dataclasses import dataclass, fields, replace
from typing import Any, Self, TypedDict

from sqlalchemy import ColumnElement, Connection, Double, and_, bindparam, delete, func, insert, or_, select, update

from aiprod_components.errors import ConflictError, IdempotencyError, InvalidRequestError, NotFoundError, QueueFullError, Subcode, shown
from deployments.jobs.db.clock import Clock, is_due
from deployments.jobs.db.database import Database
from deployments.jobs.files import BATCH_INPUT_PURPOSE, MONTH, FileStore, find_file
from deployments.jobs.pages import has_id_prefix, read_page
from deployments.jobs.records import CANCELLED, COMPLETED, FINAL, IN_PROGRESS, QUEUED, Job
from deployments.jobs.tables import batch_lines, batches, is_unfinished_batch, jobs
from deployments.jobs.tenants import lock_tenant

EXPIRED = "expired"  # the outcome of a batch that has passed its deadline
LINES_PER_TRANSACTION = 500  # lines that are read or deleted in one transaction
# The column `batch_lines.place` numbers a batch's lines in the order in which they have ended: 1, 2, 3, ...
# It is null for an open line, and DEFERRED for a deferred line. A server of an older release, which knows no deferred
# lines, treats such a line as neither open nor ended, and leaves it alone.
DEFERRED = 0


class Obstacle(TypedDict):
    """A transient error that a batch is waiting out. `line` is the number of the affected line, or null for the whole batch."""

    code: str
    message: str
    param: str | None
    line: int | None


class FailingHost(TypedDict):
    """Describes a host from which a batch's media cannot be downloaded."""

    failures: int  # consecutive failed downloads
    paused_until: float  # Unix time before which the host is not tried again
    obstacle: Obstacle  # the last error


class Response(TypedDict):
    """The HTTP response to a line's request. `body` is an error, or the API's video object at the time of its completion."""

    status_code: int
    request_id: str
    body: dict[str, Any]


class Result(TypedDict):
    """The result of a line, in the format of OpenAI's output and error files. `error` is set unless the video was made."""

    id: str
    custom_id: str | None
    line: int
    response: Response | None
    error: dict[str, Any] | None


@dataclass(frozen=True)
class NewBatch:
    """A batch to create."""

    tenant: str
    input_file: str  # a file id
    hours: int  # the completion window: the batch expires after this time
    labels: dict[str, str] | None  # the client's `metadata`
    kept_seconds: int  # how long the results are stored
    idempotency_key: str | None
    endpoint: str  # the route that every line is sent to, such as /v1/videos


@dataclass(frozen=True)
class Batch(NewBatch):
    """A batch's row. `outcome` is set if the batch stops early: cancelled, expired or failed. It then takes no more lines."""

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
    version: int  # raised whenever a line is taken
    hosts: dict[str, FailingHost] | None
    obstacle: Obstacle | None
    key_id: str | None  # the API key that created it

    @property
    def failing_hosts(self) -> Mapping[str, FailingHost]:
        return self.hosts or {}

    def without_hosts(self, names: Collection[str]) -> Self:
        """Return a copy of the batch with these hosts removed from the unreachable ones."""
        hosts = {name: host for name, host in self.failing_hosts.items() if name not in names}
        return replace(self, hosts=hosts or None)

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
    now: float
    queued: int
    over: int
    next_retry_at: float | None  # when its deferred lines are tried again

    @property
    def is_late(self) -> bool:
        return self.batch.deadline <= self.now

    @property
    def has_due_lines(self) -> bool:
        is_retry_due = self.next_retry_at is not None and is_due(self.next_retry_at, self.now)
        return is_retry_due or self.batch.taken < self.batch.total


@dataclass(frozen=True)
class PendingLine:
    """A line that has no result yet. `number` counts all lines of the file, from 1."""

    number: int
    custom_id: str | None
    job: str | None
    obstacle: Obstacle | None = None


@dataclass(frozen=True)
class Deferral:
    """Records why and until when a line waits for a host of its media, and its number of `tries`."""

    host: str
    retry_at: float
    tries: int
    obstacle: Obstacle


@dataclass(frozen=True)
class DeferredLine:
    """Locates a deferred line in its file."""

    number: int
    start_byte: int
    end_byte: int
    tries: int


BATCH = [batches.c[field.name] for field in fields(Batch)]
PENDING_LINE = [batch_lines.c[field.name] for field in fields(PendingLine)]
DEFERRED_LINE = [batch_lines.c[field.name] for field in fields(DeferredLine)]
_is_open = batch_lines.c.place.is_(None)
_is_deferred = batch_lines.c.place == DEFERRED
_of_batch = batch_lines.c.batch == bindparam("of_batch")
_with_jobs = batch_lines.outerjoin(jobs, jobs.c.id == batch_lines.c.job)
_is_over = or_(jobs.c.id.is_(None), jobs.c.status.in_(FINAL))


def _count_open(condition: ColumnElement[bool]) -> Any:
    # As a filter, or a database would begin with the jobs of that status, which may be all of the queue.
    return select(func.count().filter(condition)).select_from(_with_jobs).where(batch_lines.c.batch == batches.c.id, _is_open)


def _obstacle_of_any(condition: ColumnElement[bool]) -> Any:
    obstacle = batch_lines.c.obstacle
    found = select(obstacle).where(batch_lines.c.batch == batches.c.id, condition, obstacle.is_not(None))
    return found.limit(1).correlate(batches).scalar_subquery()


# Where the batch as a whole has no obstacle, clients see that of a line.
_any_obstacle = func.coalesce(batches.c.obstacle, _obstacle_of_any(_is_open), _obstacle_of_any(_is_deferred))
SHOWN = [_any_obstacle.label("obstacle") if column is batches.c.obstacle else column for column in BATCH]
_counts = (_count_open(condition).scalar_subquery() for condition in (jobs.c.status == QUEUED, _is_over))
_next_retry = select(func.min(batch_lines.c.retry_at)).where(batch_lines.c.batch == batches.c.id, batch_lines.c.retry_at.is_not(None))
LIVE = select(*BATCH, Clock(), *_counts, _next_retry.scalar_subquery()).where(is_unfinished_batch)
OPEN = select(*PENDING_LINE, _is_over).select_from(_with_jobs).where(_of_batch, _is_open)
DUE = (
    select(*DEFERRED_LINE)
    .where(_of_batch, batch_lines.c.retry_at.is_not(None), is_due(batch_lines.c.retry_at, bindparam("now", type_=Double)))
    .order_by(batch_lines.c.retry_at, batch_lines.c.tries)  # so a dead URL is not always the first to try its host
    .limit(bindparam("most"))
)
USED_BY = (
    select(batch_lines.c.number)
    # With "+ 0" a database searches by the id, and does not read all earlier lines.
    .where(_of_batch, batch_lines.c.custom_id == bindparam("custom_id"), batch_lines.c.number + 0 < bindparam("line"))
    .limit(1)
)
ADVANCE = (
    update(batches)
    .where(batches.c.id == bindparam("of_batch"), batches.c.outcome.is_(None), is_unfinished_batch)
    # An older release reads on without raising the version.
    .where(batches.c.version == bindparam("of_version"), batches.c.read_bytes == bindparam("of_bytes"))
    .returning(*BATCH)
)
CHANGE_LINE = update(batch_lines).where(_of_batch, batch_lines.c.number == bindparam("line"))
END_LINE = CHANGE_LINE.where(or_(_is_open, _is_deferred)).values(retry_at=None)


class BatchStore:
    """The batches of all tenants, for any number of threads and processes. Another tenant's is not found: methods raise NotFoundError."""

    def __init__(self, database: Database, files: FileStore, *, max_live: int) -> None:
        self._database = database
        self._files = files
        self._max_live = max_live

    def create(self, new: NewBatch, key_id: str | None = None) -> Batch:
        """Create a batch, or return the one with its idempotency key.

        Raises IdempotencyError, InvalidRequestError, QueueFullError, or QuotaError while the tenant's files are beyond their limits.
        """
        own = batches.c.tenant == new.tenant
        with self._database.write() as connection:
            created_at = lock_tenant(connection, new.tenant)
            if (key := new.idempotency_key) is not None and (known := _find(connection, and_(own, batches.c.idempotency_key == key))):
                if not vars(new).items() <= vars(known).items():
                    message = f"idempotency key {key!r} was used before with another body; send that body again, or use a new key"
                    raise IdempotencyError(message, field="idempotency-key")
                return known
            file = find_file(connection, new.tenant, new.input_file, field="input_file_id")
            if file.purpose != BATCH_INPUT_PURPOSE:
                message = f"file {file.id} has the purpose {file.purpose}; upload a file of requests with the purpose {BATCH_INPUT_PURPOSE}"
                raise InvalidRequestError(message, field="input_file_id")
            self._files.check_room(new.tenant)  # since its results will be stored in any case
            if connection.scalars(select(func.count()).where(own, is_unfinished_batch)).one() >= self._max_live:
                raise QueueFullError(f"batch limit reached: {self._max_live} of your batches have not ended; wait for one, or cancel one")
            zeros = dict.fromkeys(("read_bytes", "read_lines", "taken", "completed", "failed", "version"), 0)
            times = {"created_at": created_at, "deadline": created_at + 3600 * new.hours}
            row = {**vars(new), **zeros, **times, "id": f"batch_{secrets.token_hex(16)}", "input_bytes": file.bytes, "total": file.lines}
            row["key_id"] = key_id
            return Batch(*connection.execute(insert(batches).values(row).returning(*BATCH)).one())

    def has_key(self, tenant: str, key: str) -> bool:
        """Return whether a batch was created with this idempotency key."""
        known = select(batches.c.id).where(batches.c.tenant == tenant, batches.c.idempotency_key == key)
        with self._database.read() as connection:
            return connection.scalar(known) is not None

    def get(self, tenant: str, id: str) -> Batch:
        with self._database.read() as connection:
            if (batch := _find(connection, and_(batches.c.id == id, batches.c.tenant == tenant))) is None:
                raise NotFoundError(
                    f"there is no batch {shown(id)}", hint="GET /v1/batches lists those there are", subcode=Subcode.BATCH_NOT_FOUND
                )
        return batch

    def page(self, tenant: str, after: str | None, limit: int, id_prefix: str | None = None) -> tuple[list[Batch], bool]:
        """Return a page of the tenant's batches, the newest first, and whether there are more."""
        which = batches.c.tenant == tenant if id_prefix is None else has_id_prefix(batches, id_prefix, tenant=tenant)
        wanted = select(*SHOWN).where(which)
        with self._database.read() as connection:
            rows, has_more = read_page(
                connection, batches, wanted, tenant=tenant, after=after, limit=limit, order="desc", by_ids=id_prefix is not None
            )
        return [Batch(*row) for row in rows], has_more

    def cancel(self, tenant: str, id: str) -> Batch:
        """Stop a batch as cancelled, and return it. Raises ConflictError if it has stopped for another reason."""
        self.stop(self.get(tenant, id).id, CANCELLED)
        if (batch := self.get(tenant, id)).outcome != CANCELLED:
            raise ConflictError(f"batch {id} is {batch.status} and cannot be cancelled any more; delete its files if they are not wanted")
        return batch

    def stop(self, id: str, outcome: str) -> None:
        """Let a batch take no more lines, unless it has stopped or ended before."""
        obstacle = _any_obstacle if outcome == EXPIRED else None
        with self._database.write() as connection:
            connection.execute(update(batches).where(_in_progress(id)).values(outcome=outcome, stopped_at=Clock(), obstacle=obstacle))

    def live(self) -> list[LiveBatch]:
        with self._database.read() as connection:
            rows = connection.execute(LIVE).all()
        return [LiveBatch(Batch(*row[: len(BATCH)]), *row[len(BATCH) :]) for row in rows]

    def now(self) -> float:
        """Return the time by the database's clock."""
        with self._database.read() as connection:
            return connection.scalars(select(Clock())).one()

    def take_line(self, batch: Batch, line: PendingLine, *, start: int, end: int) -> Batch | None:
        """Open the next line of the file, or a deferred one, and store the batch's `hosts`.

        Return the batch after that. None: it has stopped, or another process has taken a line.
        In the same transaction, create the line's job, or end or defer the line.
        """
        is_new = line.number > batch.read_lines
        known = {"of_batch": batch.id, "of_version": batch.version, "of_bytes": batch.read_bytes}
        changes: dict[str, Any] = {"version": batch.version + 1, "hosts": batch.hosts, "obstacle": None}
        if is_new:
            changes |= {"read_bytes": end, "read_lines": line.number, "taken": batch.taken + 1}
        with self._database.write() as connection:
            if (after := connection.execute(ADVANCE, known | changes).one_or_none()) is None:
                return None
            if is_new:
                row = {"batch": batch.id, **vars(line), "start_byte": start, "end_byte": end}
                connection.execute(insert(batch_lines), row)
            else:
                self._change_line(batch.id, line.number, job=line.job, place=None, retry_at=None, obstacle=None)
            return Batch(*after)

    def check_unused(self, id: str, line: PendingLine) -> None:
        """Raises InvalidRequestError if an earlier line of the batch has the same `custom_id`."""
        wanted = {"of_batch": id, "custom_id": line.custom_id, "line": line.number}
        with self._database.write() as connection:
            if (number := connection.scalar(USED_BY, wanted)) is not None:
                message = f"custom_id {shown(line.custom_id)} is that of line {number}; give each line its own"
                raise InvalidRequestError(message, field="custom_id")

    def defer_line(self, id: str, number: int, deferral: Deferral) -> None:
        self._change_line(id, number, place=DEFERRED, **vars(deferral))

    def _change_line(self, id: str, number: int, **values: Any) -> None:
        with self._database.write() as connection:
            connection.execute(CHANGE_LINE, {"of_batch": id, "line": number, **values})

    def postpone_lines(self, id: str, host: str, until: float) -> None:
        """Let no line that waits for this host be due before a time."""
        early = update(batch_lines).where(_of_batch, batch_lines.c.host == host, batch_lines.c.retry_at < until)
        with self._database.write() as connection:
            connection.execute(early.values(retry_at=until), {"of_batch": id})

    def due_lines(self, id: str, limit: int) -> list[DeferredLine]:
        """Return the deferred lines whose next try is due."""
        wanted = {"of_batch": id, "now": self.now(), "most": limit}
        with self._database.read() as connection:
            return [DeferredLine(*row) for row in connection.execute(DUE, wanted)]

    def deferred_lines(self, id: str) -> list[PendingLine]:
        """Return up to LINES_PER_TRANSACTION deferred lines, due or not."""
        some = select(*PENDING_LINE).where(_of_batch, _is_deferred).limit(LINES_PER_TRANSACTION)
        with self._database.read() as connection:
            return [PendingLine(*row) for row in connection.execute(some, {"of_batch": id})]

    def note_obstacle(self, batch: Batch, obstacle: Obstacle) -> None:
        """Store why a batch takes no lines, unless it has taken one meanwhile."""
        unchanged = update(batches).where(_in_progress(batch.id), batches.c.version == batch.version)
        with self._database.write(durable=False) as connection:
            connection.execute(unchanged.values(obstacle=obstacle))

    def note_job_obstacle(self, job: Job, code: str, message: str) -> None:
        """Store why the job of a line waits. Clients see that until the line has ended."""
        live = select(batches.c.id).where(batches.c.tenant == job.tenant, is_unfinished_batch)
        its_line = (batch_lines.c.batch.in_(live), _is_open, batch_lines.c.job == job.id)
        with self._database.write(durable=False) as connection:
            for batch_id, number in connection.execute(select(batch_lines.c.batch, batch_lines.c.number).where(*its_line)).all():
                self._change_line(batch_id, number, obstacle=Obstacle(code=code, message=message, param=None, line=number))

    def open_lines(self, id: str, are_over: bool) -> list[PendingLine]:
        """Return the open lines whose jobs are over, or the others."""
        with self._database.read() as connection:
            return [PendingLine(*line) for *line, is_over in connection.execute(OPEN, {"of_batch": id}) if is_over == are_over]

    def end_lines(self, id: str, results: Sequence[Result]) -> None:
        """Give lines their results, and count them. A line that has one keeps it."""
        counted = select(batches.c.completed, batches.c.failed).where(batches.c.id == id).with_for_update()
        with self._database.write(durable=False) as connection:  # what a power cut undoes is read from the jobs again
            counts: dict[str, int] = dict(connection.execute(counted).mappings().one())
            for result in results:
                ended = {"of_batch": id, "line": result["line"], "place": sum(counts.values()) + 1, "result": result}
                counts["completed" if result["error"] is None else "failed"] += connection.execute(END_LINE, ended).rowcount
            connection.execute(update(batches).where(batches.c.id == id).values(counts))

    def taken_lines(self, id: str) -> Iterator[tuple[int, str | None, Result | None]]:
        """Yield the number, the job and the result of each line that has a row."""
        taken = select(batch_lines.c.number, batch_lines.c.job, batch_lines.c.result).where(batch_lines.c.batch == id)
        with self._database.read() as connection:
            yield from connection.execute(taken.execution_options(yield_per=LINES_PER_TRANSACTION))

    def replace_results(self, id: str, results: Sequence[Result]) -> None:
        """End lines with these results, also those that have ended, and drop their other texts."""
        with self._database.write():
            self.end_lines(id, results)
            for result in results:
                self._change_line(id, result["line"], result=result, custom_id=None, obstacle=None, host=None)

    def read_anew(self, input_file: str) -> None:
        """Keep batches from taking the lines that they have read before their file changed, and drop errors that may quote them."""
        reading = update(batches).where(batches.c.input_file == input_file)
        with self._database.write() as connection:
            connection.execute(reading.values(version=batches.c.version + 1, obstacle=None, hosts=None))

    def results(self, id: str, after: int, limit: int) -> list[Result]:
        """Return results in the order in which their lines ended, but for the first `after`."""
        return self._results(id, batch_lines.c.place, after=after, limit=limit)

    def all_results(self, id: str) -> Iterator[Result]:
        """Yield the results of a settled batch in the order of its file."""
        after = 0
        while results := self._results(id, batch_lines.c.number, after=after, limit=LINES_PER_TRANSACTION):
            yield from results
            after = results[-1]["line"]

    def _results(self, id: str, order: ColumnElement[int], *, after: int, limit: int) -> list[Result]:
        wanted = select(batch_lines.c.result).where(batch_lines.c.batch == id, order > after).order_by(order).limit(limit)
        with self._database.read() as connection:
            return list(connection.scalars(wanted))

    def close(self, batch: Batch, files: Mapping[str, str]) -> bool:
        """End a settled batch with its `output_file` and `error_file`. False: another process has."""
        ended = update(batches).where(batches.c.id == batch.id, is_unfinished_batch)
        with self._database.write() as connection:
            return connection.execute(ended.values(**files, ended_at=Clock(), failed=batch.total - batch.completed)).rowcount == 1

    def purge(self) -> None:
        """Delete the lines of ended batches, whose results are in their files, and after a MONTH those batches whose files expire."""
        has_lines = select(batch_lines.c.number).where(batch_lines.c.batch == batches.c.id).exists()
        with self._database.write() as connection:
            connection.execute(delete(batches).where(batches.c.ended_at < Clock() - MONTH, batches.c.kept_seconds <= MONTH, ~has_lines))
            ids = connection.scalars(select(batches.c.id).where(~is_unfinished_batch, has_lines)).all()
        for ended in ids:
            self.delete_lines(ended)

    def delete_lines(self, id: str) -> None:
        """Delete the lines of a batch that has ended."""
        some = delete(batch_lines).where(
            _of_batch, batch_lines.c.number.in_(select(batch_lines.c.number).where(_of_batch).limit(LINES_PER_TRANSACTION))
        )
        while True:
            with self._database.write(durable=False) as connection:
                if not connection.execute(some, {"of_batch": id}).rowcount:
                    return


def _find(connection: Connection, where: ColumnElement[bool]) -> Batch | None:
    row = connection.execute(select(*SHOWN).where(where)).one_or_none()
    return None if row is None else Batch(*row)


def _in_progress(id: str) -> ColumnElement[bool]:
    return and_(batches.c.id == id, batches.c.outcome.is_(None), is_unfinished_batch)
