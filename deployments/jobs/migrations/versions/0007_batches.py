"""Create the tables of files and batches, and add `jobs.deadline`, the deadline of a job's batch.

An older release ignores that column, and runs the jobs of a batch like any others.
"""

import sqlalchemy as sa
from alembic import op

revision = "0007"
down_revision = "0006"


def upgrade() -> None:
    op.create_table(
        "files",
        sa.Column("id", sa.Text, nullable=False),
        sa.Column("tenant", sa.Text, nullable=False),
        sa.Column("filename", sa.Text, nullable=False),
        sa.Column("purpose", sa.Text, nullable=False),
        sa.Column("bytes", sa.BigInteger, nullable=False),
        sa.Column("lines", sa.Integer, nullable=False),
        sa.Column("created_at", sa.Double, nullable=False),
        sa.Column("expires_at", sa.Double, nullable=False),
        sa.PrimaryKeyConstraint("id", name="pk_files"),
    )
    op.create_index("ix_files_tenant_created_at_id", "files", ["tenant", "created_at", "id"])
    _create_batches()
    op.create_table(
        "batch_lines",
        sa.Column("batch", sa.Text, nullable=False),
        sa.Column("number", sa.Integer, nullable=False, autoincrement=False),
        sa.Column("custom_id", sa.Text),
        sa.Column("job", sa.Text),
        sa.Column("place", sa.Integer),
        sa.Column("result", sa.JSON(none_as_null=True)),
        sa.PrimaryKeyConstraint("batch", "number", name="pk_batch_lines"),
    )
    op.create_index("ix_batch_lines_batch_custom_id", "batch_lines", ["batch", "custom_id"])
    op.create_index("ix_batch_lines_batch_place", "batch_lines", ["batch", "place"])
    op.add_column("jobs", sa.Column("deadline", sa.Double))


def _create_batches() -> None:
    op.create_table(
        "batches",
        sa.Column("id", sa.Text, nullable=False),
        sa.Column("tenant", sa.Text, nullable=False),
        sa.Column("input_file", sa.Text, nullable=False),
        sa.Column("hours", sa.Integer, nullable=False),
        sa.Column("labels", sa.JSON(none_as_null=True)),
        sa.Column("kept_seconds", sa.Integer, nullable=False),
        sa.Column("idempotency_key", sa.Text),
        sa.Column("created_at", sa.Double, nullable=False),
        sa.Column("deadline", sa.Double, nullable=False),
        sa.Column("input_bytes", sa.BigInteger, nullable=False),
        sa.Column("total", sa.Integer, nullable=False),
        sa.Column("read_bytes", sa.BigInteger, nullable=False),
        sa.Column("read_lines", sa.Integer, nullable=False),
        sa.Column("taken", sa.Integer, nullable=False),
        sa.Column("completed", sa.Integer, nullable=False),
        sa.Column("failed", sa.Integer, nullable=False),
        sa.Column("outcome", sa.Text),
        sa.Column("stopped_at", sa.Double),
        sa.Column("ended_at", sa.Double),
        sa.Column("output_file", sa.Text),
        sa.Column("error_file", sa.Text),
        sa.PrimaryKeyConstraint("id", name="pk_batches"),
    )
    op.create_index("ix_batches_tenant_created_at_id", "batches", ["tenant", "created_at", "id"])
    op.create_index("ix_batches_tenant_idempotency_key", "batches", ["tenant", "idempotency_key"], unique=True)
    op.create_index("ix_batches_ended_at", "batches", ["ended_at"])
