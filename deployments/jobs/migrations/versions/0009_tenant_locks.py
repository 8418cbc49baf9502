"""Replace the queue's global lock by locks per tenant, and record deleted rows so that their ids still work as page cursors.

The state of fair queueing moves into the new table `accounts`, which has a row for each tenant and job class.
An older release that is still running keeps using `fairness` and `tenants.finish_tag`, which stays fair among its own claims.
"""

import sqlalchemy as sa
from alembic import op

revision = "0009"
down_revision = "0008"

LISTED = ("jobs", "files", "batches")  # the tables that clients list page by page
# Copy each tenant's fair-queueing state into its account for job class 0, the interactive jobs.
COPY_ACCOUNTS = """
INSERT INTO accounts (tenant, job_class, finish_tag, virtual_time)
SELECT tenant, 0, finish_tag, virtual_time FROM tenants, fairness
"""
# Triggers that record each deleted row in `deleted_rows`, with the current Unix time: for SQLite, then for PostgreSQL.
NOTE_IN_SQLITE = """
CREATE TRIGGER note_deleted_{table} AFTER DELETE ON {table} BEGIN
    INSERT OR REPLACE INTO deleted_rows
    VALUES (OLD.id, '{table}', OLD.tenant, OLD.created_at, (julianday('now') - 2440587.5) * 86400.0);
END
"""
NOTE_DELETED = """
CREATE FUNCTION note_deleted() RETURNS trigger LANGUAGE plpgsql AS $$
BEGIN
    INSERT INTO deleted_rows
    VALUES (OLD.id, TG_TABLE_NAME, OLD.tenant, OLD.created_at, extract(epoch FROM clock_timestamp()))
    ON CONFLICT DO NOTHING;
    RETURN NULL;
END $$
"""
NOTE_IN_POSTGRESQL = "CREATE TRIGGER note_deleted AFTER DELETE ON {table} FOR EACH ROW EXECUTE FUNCTION note_deleted()"
# An older release chooses a job's creation time before it locks the tenant, so a client may already have listed a later job.
# This trigger function moves the time after that of the tenant's previous job.
ORDER_JOB = """
CREATE FUNCTION order_job() RETURNS trigger LANGUAGE plpgsql AS $$
BEGIN
    INSERT INTO tenants (tenant, finish_tag, last_created_at) VALUES (NEW.tenant, 0, NEW.created_at)
    ON CONFLICT (tenant) DO UPDATE SET last_created_at = greatest(tenants.last_created_at + 1e-6, NEW.created_at)
    RETURNING last_created_at INTO NEW.created_at;
    RETURN NEW;
END $$
"""
# A trigger that fires only for older releases, whose connections lack the setting `aiprod.tenant_locks`.
FOR_OLDER_VERSIONS = """
CREATE TRIGGER {name} {event} ON jobs FOR EACH ROW
WHEN (current_setting('aiprod.tenant_locks', true) IS DISTINCT FROM 'on') EXECUTE FUNCTION {name}()
"""


def upgrade() -> None:
    _create_tables()
    # Alter the tables in the order in which creating a job locks them, to avoid a deadlock.
    op.add_column("tenants", sa.Column("last_created_at", sa.Double))
    op.execute(COPY_ACCOUNTS)
    if op.get_bind().dialect.name == "postgresql":
        _create_postgresql_triggers()
    else:
        for table in LISTED:
            op.execute(NOTE_IN_SQLITE.format(table=table))
    where = sa.text("status = 'queued' AND deadline IS NOT NULL")
    columns = ["tenant", "family", "deadline", "rank", "id"]
    op.create_index("ix_jobs_queued_of_batches", "jobs", columns, sqlite_where=where, postgresql_where=where)


def _create_tables() -> None:
    op.create_table(
        "accounts",
        sa.Column("tenant", sa.Text, nullable=False),
        sa.Column("job_class", sa.Integer, nullable=False, autoincrement=False),
        sa.Column("finish_tag", sa.Double, nullable=False),
        sa.Column("virtual_time", sa.Double, nullable=False),
        sa.PrimaryKeyConstraint("tenant", "job_class", name="pk_accounts"),
    )
    for tag in ("finish_tag", "virtual_time"):
        op.create_index(f"ix_accounts_job_class_{tag}", "accounts", ["job_class", tag])
    op.create_table(
        "deleted_rows",
        sa.Column("id", sa.Text, nullable=False),
        sa.Column("of_table", sa.Text, nullable=False),
        sa.Column("tenant", sa.Text, nullable=False),
        sa.Column("created_at", sa.Double, nullable=False),
        sa.Column("deleted_at", sa.Double, nullable=False),
        sa.PrimaryKeyConstraint("id", name="pk_deleted_rows"),
    )
    op.create_index("ix_deleted_rows_deleted_at", "deleted_rows", ["deleted_at"])


def _create_postgresql_triggers() -> None:
    op.execute("DROP TRIGGER announce_job ON jobs")  # `announcer.py` says why
    op.execute(FOR_OLDER_VERSIONS.format(name="announce_job", event="AFTER INSERT OR DELETE OR UPDATE OF version"))
    op.execute(ORDER_JOB)
    op.execute(FOR_OLDER_VERSIONS.format(name="order_job", event="BEFORE INSERT"))
    op.execute(NOTE_DELETED)
    for table in LISTED:
        op.execute(NOTE_IN_POSTGRESQL.format(table=table))
