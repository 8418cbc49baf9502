"""Create two tables: `awaited_videos`, for jobs that wait for other jobs, and `ended_metadata`, for usage reports.

An older release ignores both tables. So a rollback may just reset the revision number, and the tables then exist already.
"""

import sqlalchemy as sa
from alembic import op

revision = "0014"
down_revision = "0013"


def upgrade() -> None:
    if sa.inspect(op.get_bind()).has_table("awaited_videos"):
        return
    op.create_table(
        "awaited_videos",
        sa.Column("job", sa.Text, nullable=False),
        sa.Column("source", sa.Text, nullable=False),
        sa.Column("kind", sa.Text, nullable=False),
        sa.PrimaryKeyConstraint("job", "source", "kind", name="pk_awaited_videos"),
    )
    op.create_table(
        "ended_metadata",
        sa.Column("job", sa.Text, nullable=False),
        sa.Column("key", sa.Text, nullable=False),
        sa.Column("value", sa.Text, nullable=False),
        sa.Column("day", sa.Integer, nullable=False),
        sa.PrimaryKeyConstraint("job", "key", name="pk_ended_metadata"),
    )
    op.create_index("ix_ended_metadata_day", "ended_metadata", ["day"])
