"""Record each job's API key and end user, and each batch's key and endpoint. Add tables and indexes for operators.

The table `pause` has a row while the queue is paused, and `operator_acts` is the audit log.
An older release leaves the new columns empty, and ignores a pause.
"""

import sqlalchemy as sa
from alembic import op

revision = "0011"
down_revision = "0010"


def upgrade() -> None:
    # Alter the tables in the order in which the server's transactions lock them, to avoid a deadlock.
    op.add_column("batches", sa.Column("key_id", sa.Text))
    op.add_column("batches", sa.Column("endpoint", sa.Text, nullable=False, server_default="/v1/videos"))
    for table in ("jobs", "ended_jobs"):
        op.add_column(table, sa.Column("key_id", sa.Text))
        op.add_column(table, sa.Column("end_user", sa.Text))
    op.add_column("jobs", sa.Column("retried_at", sa.Double))
    by_age = ["created_at", "id"]
    failed = sa.text("status = 'failed'")
    op.create_index("ix_jobs_created_at_id", "jobs", by_age)
    op.create_index("ix_jobs_failed", "jobs", by_age, sqlite_where=failed, postgresql_where=failed)
    op.create_index("ix_ended_jobs_ended_at", "ended_jobs", ["ended_at"])
    op.create_table(
        "pause",
        sa.Column("id", sa.Integer, nullable=False, autoincrement=False),
        sa.Column("since", sa.Double, nullable=False),
        sa.PrimaryKeyConstraint("id", name="pk_pause"),
    )
    op.create_table(
        "operator_acts",
        sa.Column("id", sa.Text, nullable=False),
        sa.Column("created_at", sa.Double, nullable=False),
        sa.Column("tenant", sa.Text, nullable=False),
        sa.Column("key_id", sa.Text),
        sa.Column("action", sa.Text, nullable=False),
        sa.Column("selection", sa.JSON, nullable=False),
        sa.Column("changed", sa.JSON, nullable=False),
        sa.PrimaryKeyConstraint("id", name="pk_operator_acts"),
    )
    op.create_index("ix_operator_acts_created_at_id", "operator_acts", by_age)
