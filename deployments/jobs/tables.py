"""Define all tables of the job database.

A change here needs a revision in `migrations/versions`; a test checks that the two agree.
The rest of the server sees a row of `jobs` as the dataclass `Job` in `records.py`.
"""

import re
from typing import Any

from sqlalchemy import (
    JSON,
    BigInteger,
    Boolean,
    CheckConstraint,
    Column,
    ColumnElement,
    Double,
    Index,
    Integer,
    MetaData,
    Table,
    Text,
    TypeDecorator,
    and_,
    exists,
    false,
    func,
    literal_column,
    or_,
    select,
)

from deployments.jobs.db.error_code import ErrorCode
from deployments.jobs.records import CANCELLED, FAILED, FINAL, LIVE
from deployments.scheduling.job_priority import JobClass

# Naming patterns for primary keys, indexes and check constraints.
NAMING_CONVENTION = {
    "pk": "pk_%(table_name)s",
    "ix": "ix_%(table_name)s_%(column_0_N_name)s",
    "ck": "ck_%(table_name)s_%(constraint_name)s",
}
UNSTORABLE = re.compile("[\0\ud800-\udfff]")  # NUL and lone surrogates, which databases refuse in text
metadata = MetaData(naming_convention=NAMING_CONVENTION)


def as_storable(text: str) -> str:
    """Replace the characters that databases refuse."""
    return UNSTORABLE.sub("\N{REPLACEMENT CHARACTER}", text)


class StrictFloat(TypeDecorator[float]):
    """A float column that always reads as a float. SQLite's RETURNING would give 1.0 back as the integer 1."""

    impl = Double
    cache_ok = True

    def process_result_value(self, value: float | None, dialect: Any) -> float | None:
        return None if value is None else float(value)


class SafeText(TypeDecorator[str]):
    """A text column that accepts any string, such as an id from a URL.

    Characters that databases refuse are replaced. A lookup with such a character then finds no row, instead of failing.
    """

    impl = Text
    cache_ok = True

    def process_bind_param(self, value: str | None, dialect: Any) -> str | None:
        return None if value is None else as_storable(value)


def _partial_index(name: str | None, *columns: ColumnElement[Any], where: ColumnElement[bool]) -> Index:
    return Index(name, *columns, sqlite_where=where, postgresql_where=where)


def _index_id_prefixes(table: Table) -> None:
    Index(None, table.c.id, table.c.tenant, postgresql_ops={"id": "text_pattern_ops"})


def is_named(column: ColumnElement[str]) -> ColumnElement[bool]:
    """Return the condition that a query must state to use the index of a name.

    Without such a condition, SQLite would read that whole index for any query that groups a few jobs by their model.
    """
    return column != literal_column("''")


def _index_names(table: Table, *order: Column[Any]) -> None:
    """Index the names that lists and reports filter by, within one tenant and across all."""
    for name in (table.c.end_user, table.c.key_id, table.c.family):
        _partial_index(None, name, *order, where=is_named(name))
        _partial_index(None, table.c.tenant, name, *order, where=is_named(name))


# A text column for keys in the artifact store. SQLite and PostgreSQL (with collation "C") both sort it by bytes,
# so a range query finds all keys with a given prefix.
_PATH = Text().with_variant(Text(collation="C"), "postgresql")

# PostgreSQL options for a table whose rows are updated at every heartbeat of a dispatcher. Pages are filled to only 70%,
# so an updated row can stay in its page, and the indexes need no change. Vacuum runs once about 2% of the rows are dead.
_FREQUENT_UPDATE_OPTIONS = {"fillfactor": "70", "autovacuum_vacuum_scale_factor": "0.02"}

jobs = Table(
    "jobs",
    metadata,
    Column("id", SafeText, primary_key=True),
    Column("tenant", SafeText, nullable=False),
    Column("status", SafeText, nullable=False),
    Column("family", SafeText, nullable=False),
    Column("pipeline", SafeText, nullable=False),
    Column("created_at", StrictFloat, nullable=False),
    Column("started_at", StrictFloat),
    Column("completed_at", StrictFloat),
    Column("expires_at", StrictFloat),
    Column("record", JSON, nullable=False),  # the stored request
    Column("shown", JSON, nullable=False),  # the part of the request that clients see
    Column("cost", StrictFloat, nullable=False),  # predicted compute
    Column("priority", Integer, nullable=False),
    Column("rank", StrictFloat, nullable=False),  # the order within a tenant: `created_at`, less a head start for priority
    Column("not_before", StrictFloat, nullable=False),  # the job is not claimed before this time
    Column("attempt", Integer, nullable=False),
    Column("lost", Integer, nullable=False),  # attempts whose worker died
    Column("owner", SafeText),  # the dispatcher that has claimed the job
    Column("lease_until", StrictFloat),
    Column("begun", Boolean, nullable=False),  # whether a stage has started in this attempt
    Column("fingerprint", SafeText),
    Column("progress", JSON, nullable=False),
    Column("stages", JSON, nullable=False),  # the receipts of its finished steps
    Column("error", JSON(none_as_null=True)),
    Column("output", JSON(none_as_null=True)),
    Column("remixed_from", SafeText),
    Column("webhook_url", SafeText),
    Column("idempotency_key", SafeText),
    Column("body_hash", SafeText),
    Column("version", Integer, nullable=False),
    Column("traceparent", SafeText),  # trace context of the request that created it
    Column("work", SafeText),  # what its plan takes, by step and stage; opaque here
    Column("watched", Boolean, nullable=False, server_default=false()),  # whether a client has asked for previews
    Column("deadline", StrictFloat),  # its batch's deadline; all releases store a job's class by this
    Column("key_id", SafeText),  # the API key that created it
    Column("end_user", SafeText),  # the request's `user`
    Column("retried_at", StrictFloat),  # when an operator last returned it to the queue
    Column("requeued_at", StrictFloat),  # when it last went back to the queue, for any reason
    Column("inputs_indexed", Boolean),  # true once `job_inputs` has its rows, else null
    CheckConstraint(f"status IN {(*LIVE, *FINAL)}", name="status"),
    CheckConstraint("cost > 0", name="cost"),
    postgresql_with=_FREQUENT_UPDATE_OPTIONS,
)
# Literals, not parameters: otherwise the planner does not see that the partial indexes below contain all these rows.
is_queued, is_claimed = (jobs.c.status == literal_column(f"'{status}'") for status in LIVE)
is_failed, is_cancelled = (jobs.c.status == literal_column(f"'{status}'") for status in (FAILED, CANCELLED))
queued_at = func.coalesce(jobs.c.retried_at, jobs.c.created_at)  # as `Job.queued_at`
is_interactive = jobs.c.deadline.is_(None)  # no index has it: each batch has only a few live jobs to read past
IS_OF_CLASS = {JobClass.INTERACTIVE: is_interactive, JobClass.BATCH: ~is_interactive}
_backlogs = (jobs.c.tenant, jobs.c.family, jobs.c.rank, jobs.c.id)
_partial_index("ix_jobs_queued", *_backlogs, where=is_queued)
_of_batches = and_(is_queued, IS_OF_CLASS[JobClass.BATCH])
_by_deadline = (jobs.c.tenant, jobs.c.family, jobs.c.deadline, jobs.c.rank, jobs.c.id)
_partial_index("ix_jobs_queued_of_batches", *_by_deadline, where=_of_batches)
# The status is redundant here. Without it SQLite counts a tenant's running jobs with the index of idempotency keys, through all its jobs.
_partial_index("ix_jobs_claimed", jobs.c.tenant, jobs.c.status, where=is_claimed)
Index(None, jobs.c.tenant, jobs.c.created_at, jobs.c.id)  # pages
Index(None, jobs.c.tenant, jobs.c.idempotency_key, unique=True)
Index(None, jobs.c.completed_at, jobs.c.created_at)
Index(None, jobs.c.expires_at)
_by_age = (jobs.c.created_at, jobs.c.id)  # an operator's pages
Index(None, *_by_age)
_partial_index("ix_jobs_failed", *_by_age, where=is_failed)
error_code = ErrorCode(jobs.c.error)
_partial_index("ix_jobs_errors", error_code, *_by_age, where=is_failed)
_partial_index("ix_jobs_errors_of_tenants", jobs.c.tenant, jobs.c.status, error_code, *_by_age, where=is_failed)  # as `ix_jobs_claimed`
_partial_index("ix_jobs_cancelled", *_by_age, where=is_cancelled)
_is_unsuccessful = or_(is_failed, is_cancelled)
_partial_index("ix_jobs_unsuccessful", jobs.c.tenant, jobs.c.status, *_by_age, where=_is_unsuccessful)
_index_names(jobs, *_by_age)
_partial_index(None, jobs.c.family, jobs.c.pipeline, *_by_age, where=is_named(jobs.c.pipeline))
_index_id_prefixes(jobs)
has_unindexed_inputs = jobs.c.inputs_indexed.is_(None)
_partial_index("ix_jobs_unindexed_inputs", jobs.c.tenant, where=has_unindexed_inputs)

# The videos and uploads that jobs were made from; `inputs.py` explains the rows.
job_inputs = Table(
    "job_inputs",
    metadata,
    Column("job", SafeText, primary_key=True),
    Column("input", SafeText, primary_key=True),
    Column("tenant", SafeText, nullable=False),
)
Index(None, job_inputs.c.tenant, job_inputs.c.input, job_inputs.c.job)

# The videos that jobs wait for; `awaited.py` explains the columns.
awaited_videos = Table(
    "awaited_videos",
    metadata,
    Column("job", SafeText, primary_key=True),
    Column("source", SafeText, primary_key=True),
    Column("kind", SafeText, primary_key=True),
)
NEVER = 1e12  # the `not_before` of a job that waits for a video. No dispatcher claims it then, whatever its release.
has_its_inputs = jobs.c.not_before < NEVER

# Missing rows and values mean the defaults of `QueueArgs`. Creating a job, a file or a batch locks its tenant's row.
tenants = Table(
    "tenants",
    metadata,
    Column("tenant", SafeText, primary_key=True),
    Column("weight", StrictFloat),
    Column("max_queued", Integer),
    Column("max_running", Integer),
    Column("max_cost_per_day", StrictFloat),
    Column("finish_tag", StrictFloat, nullable=False, server_default="0"),  # unused; 0.4.0 writes it during a rolling upgrade
    Column("live_bound", BigInteger),  # upper bound on its number of live jobs; null: unknown
    Column("last_created_at", StrictFloat),
    Column("clock_step", StrictFloat),  # the seconds by which the last creation has moved `last_created_at` back, if it has
)

# `scheduling/queue.py` explains the tags. Claims lock these rows, so they wait for no creation.
accounts = Table(
    "accounts",
    metadata,
    Column("tenant", SafeText, primary_key=True),
    Column("job_class", Integer, primary_key=True, autoincrement=False),
    Column("finish_tag", StrictFloat, nullable=False),
    Column("virtual_time", StrictFloat, nullable=False),  # after the tenant's last claim
)
Index(None, accounts.c.job_class, accounts.c.finish_tag)
Index(None, accounts.c.job_class, accounts.c.virtual_time)

# The cost of each tenant's jobs by the hour, for quotas. Not in `jobs`, because deleting a video does not give its cost back.
spending = Table(
    "spending",
    metadata,
    Column("tenant", SafeText, primary_key=True),
    Column("hour", Integer, primary_key=True, autoincrement=False),  # since 1970
    Column("cost", StrictFloat, nullable=False),
)

# For analytics, written when a job ends. Not in `jobs`, because these rows outlive the video.
ended_jobs = Table(
    "ended_jobs",
    metadata,
    Column("id", SafeText, primary_key=True),
    Column("day", Integer, nullable=False),  # since 1970, UTC
    Column("ended_at", StrictFloat, nullable=False),
    Column("tenant", SafeText, nullable=False),
    Column("family", SafeText, nullable=False),
    Column("pipeline", SafeText, nullable=False),
    Column("status", SafeText, nullable=False),
    Column("error", SafeText),  # its code
    Column("wait_seconds", StrictFloat),  # until it was claimed for the first time; null also for a batch's job, which is meant to wait
    Column("total_seconds", StrictFloat, nullable=False),
    Column("cost", StrictFloat, nullable=False),
    Column("key_id", SafeText),
    Column("end_user", SafeText),
)
Index(None, ended_jobs.c.day)
Index(None, ended_jobs.c.ended_at)
Index(None, ended_jobs.c.tenant, ended_jobs.c.day)
_index_names(ended_jobs, ended_jobs.c.day)
_partial_index(None, ended_jobs.c.error, ended_jobs.c.tenant, where=is_named(ended_jobs.c.error))

# Receipts of ended jobs, with the columns that queries filter by, so that they need no join.
ended_steps = Table(
    "ended_steps",
    metadata,
    Column("job", SafeText, primary_key=True),
    Column("place", Integer, primary_key=True, autoincrement=False),
    Column("day", Integer, nullable=False),
    Column("tenant", SafeText, nullable=False),
    Column("family", SafeText, nullable=False),
    Column("stage", SafeText, nullable=False),
    Column("queued_seconds", StrictFloat, nullable=False),
    Column("run_seconds", StrictFloat, nullable=False),
    Column("gpus", Integer, nullable=False),
    Column("cache_hit", Boolean, nullable=False),
)
Index(None, ended_steps.c.day)
Index(None, ended_steps.c.tenant, ended_steps.c.day)

# What the technical check noticed in finished videos, once for each kind.
ended_findings = Table(
    "ended_findings",
    metadata,
    Column("job", SafeText, primary_key=True),
    Column("kind", SafeText, primary_key=True),
    Column("day", Integer, nullable=False),
    Column("tenant", SafeText, nullable=False),
    Column("family", SafeText, nullable=False),
)
Index(None, ended_findings.c.day)
Index(None, ended_findings.c.tenant, ended_findings.c.day)

# The `metadata` of ended jobs, for usage reports.
ended_metadata = Table(
    "ended_metadata",
    metadata,
    Column("job", SafeText, primary_key=True),
    Column("key", SafeText, primary_key=True),
    Column("value", SafeText, nullable=False),
    Column("day", Integer, nullable=False),
)
Index(None, ended_metadata.c.day)

api_keys = Table(
    "api_keys",
    metadata,
    Column("id", SafeText, primary_key=True),
    Column("tenant", SafeText, nullable=False),
    Column("name", SafeText, nullable=False),
    Column("scopes", JSON, nullable=False),
    Column("hash", SafeText, nullable=False),
    Column("created_at", StrictFloat, nullable=False),
    Column("expires_at", StrictFloat),
    Column("revoked_at", StrictFloat),
)
Index(None, api_keys.c.hash, unique=True)

outbox = Table(
    "outbox",
    metadata,
    Column("id", SafeText, primary_key=True),  # the event's
    Column("tenant", SafeText, nullable=False),
    Column("url", SafeText, nullable=False),
    Column("payload", JSON, nullable=False),
    Column("created_at", StrictFloat, nullable=False),
    Column("tries", Integer, nullable=False),
    Column("due_at", StrictFloat),  # null: given up
    Column("error", SafeText),
    Column("traceparent", SafeText),  # the job's trace context
)
Index(None, outbox.c.due_at)

kept_steps = Table(
    "kept_steps",
    metadata,
    Column("scope", SafeText, primary_key=True),
    Column("identity", SafeText, primary_key=True),
    Column("location", _PATH, nullable=False),
    Column("bytes", BigInteger, nullable=False),
    Column("meta", JSON, nullable=False),
    Column("used_at", StrictFloat, nullable=False),
)
Index(None, kept_steps.c.used_at)
Index(None, kept_steps.c.location)

# `results/index.py` explains the roles. A job owns a result from before it is made, so `kept_steps` need not have it.
result_owners = Table(
    "result_owners",
    metadata,
    Column("job", SafeText, primary_key=True),
    Column("scope", SafeText, primary_key=True),
    Column("identity", SafeText, primary_key=True),
    Column("role", SafeText, nullable=False),
    Column("attempt", Integer, nullable=False),  # the last one whose plan had the result; 0: none
)
Index(None, result_owners.c.scope, result_owners.c.identity, result_owners.c.role)
owns_result = and_(result_owners.c.scope == kept_steps.c.scope, result_owners.c.identity == kept_steps.c.identity)
# The bytes that `cache.max_bytes` limits. A draft's results are its own, as a video's files are.
cached_bytes = select(func.sum(kept_steps.c.bytes)).where(
    kept_steps.c.bytes > 0, ~exists().where(owns_result, result_owners.c.role == "lasting")
)

# `files.py` and `batches.py` explain the columns of these three.
files = Table(
    "files",
    metadata,
    Column("id", SafeText, primary_key=True),
    Column("tenant", SafeText, nullable=False),
    Column("filename", SafeText, nullable=False),
    Column("purpose", SafeText, nullable=False),
    Column("bytes", BigInteger, nullable=False),
    Column("lines", Integer, nullable=False),
    Column("created_at", StrictFloat, nullable=False),
    Column("expires_at", StrictFloat, nullable=False),
)
Index(None, files.c.tenant, files.c.created_at, files.c.id)

batches = Table(
    "batches",
    metadata,
    Column("id", SafeText, primary_key=True),
    Column("tenant", SafeText, nullable=False),
    Column("input_file", SafeText, nullable=False),
    Column("hours", Integer, nullable=False),
    Column("labels", JSON(none_as_null=True)),
    Column("kept_seconds", Integer, nullable=False),
    Column("idempotency_key", SafeText),
    Column("created_at", StrictFloat, nullable=False),
    Column("deadline", StrictFloat, nullable=False),
    Column("input_bytes", BigInteger, nullable=False),
    Column("total", Integer, nullable=False),
    Column("read_bytes", BigInteger, nullable=False),
    Column("read_lines", Integer, nullable=False),
    Column("taken", Integer, nullable=False),
    Column("completed", Integer, nullable=False),
    Column("failed", Integer, nullable=False),
    Column("outcome", SafeText),
    Column("stopped_at", StrictFloat),
    Column("ended_at", StrictFloat),
    Column("output_file", SafeText),
    Column("error_file", SafeText),
    Column("obstacle", JSON(none_as_null=True)),
    Column("hosts", JSON(none_as_null=True)),
    Column("version", Integer, nullable=False, server_default="0"),
    Column("key_id", SafeText),
    Column("endpoint", SafeText, nullable=False, server_default="/v1/videos"),
)
is_unfinished_batch = batches.c.ended_at.is_(None)
Index(None, batches.c.tenant, batches.c.created_at, batches.c.id)
Index(None, batches.c.tenant, batches.c.idempotency_key, unique=True)
Index(None, batches.c.ended_at)
_index_id_prefixes(batches)

batch_lines = Table(
    "batch_lines",
    metadata,
    Column("batch", SafeText, primary_key=True),
    Column("number", Integer, primary_key=True, autoincrement=False),
    Column("custom_id", SafeText),
    Column("job", SafeText),
    Column("place", Integer),  # among the ended lines of its batch, from 1; null while it is open; 0 while it is deferred
    Column("result", JSON(none_as_null=True)),
    Column("obstacle", JSON(none_as_null=True)),
    Column("host", SafeText),
    Column("start_byte", BigInteger),
    Column("end_byte", BigInteger),
    Column("tries", Integer),
    Column("retry_at", StrictFloat),
)
Index(None, batch_lines.c.batch, batch_lines.c.retry_at, batch_lines.c.tries)
Index(None, batch_lines.c.batch, batch_lines.c.custom_id)
Index(None, batch_lines.c.batch, batch_lines.c.place)

# Cursors for `pages.py`, written by the triggers of revision 0009.
deleted_rows = Table(
    "deleted_rows",
    metadata,
    Column("id", SafeText, primary_key=True),
    Column("of_table", SafeText, nullable=False),
    Column("tenant", SafeText, nullable=False),
    Column("created_at", StrictFloat, nullable=False),
    Column("deleted_at", StrictFloat, nullable=False),
)
Index(None, deleted_rows.c.deleted_at)

# One row while the queue is paused. Claims only read it, so they share no lock.
pause = Table(
    "pause",
    metadata,
    Column("id", Integer, primary_key=True, autoincrement=False),
    Column("since", StrictFloat, nullable=False),
)
is_paused = select(pause.c.id).exists()

# `audit_log.py` explains the columns.
operator_acts = Table(
    "operator_acts",
    metadata,
    Column("id", SafeText, primary_key=True),
    Column("created_at", StrictFloat, nullable=False),
    Column("tenant", SafeText, nullable=False),
    Column("key_id", SafeText),
    Column("action", SafeText, nullable=False),
    Column("selection", JSON, nullable=False),
    Column("changed", JSON, nullable=False),
)
Index(None, operator_acts.c.created_at, operator_acts.c.id)
Index(None, operator_acts.c.action, operator_acts.c.created_at, operator_acts.c.id)
_index_id_prefixes(operator_acts)
is_changing_act = and_(*(operator_acts.c.action != literal_column(f"'{action}'") for action in ("list", "show")))
_partial_index("ix_operator_acts_changes", operator_acts.c.created_at, operator_acts.c.id, where=is_changing_act)

# One row, which `dispatcher/clock_watch.py` explains.
clock_readings = Table(
    "clock_readings",
    metadata,
    Column("id", Integer, primary_key=True, autoincrement=False),
    Column("believed_at", StrictFloat, nullable=False),
    Column("doubted_at", StrictFloat),
)
# Retention begins no earlier than this. While the clock is behind, its correction would otherwise delete what has just been stored.
believed_time = select(clock_readings.c.believed_at).scalar_subquery()

# One row, from the first start of a server on. The artifact store has the same name: `storage/pairing.py`.
database_identity = Table(
    "database_identity",
    metadata,
    Column("id", Integer, primary_key=True, autoincrement=False),
    Column("name", SafeText, nullable=False),
)

# `leftovers.py` explains the rows.
leftovers = Table(
    "leftovers",
    metadata,
    Column("location", SafeText, primary_key=True),
    Column("noted_at", StrictFloat, nullable=False),
)
Index(None, leftovers.c.noted_at)
