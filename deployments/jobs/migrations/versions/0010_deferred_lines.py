"""Add the columns with which a batch, or one of its lines, waits and retries after a transient error.

`obstacle` is that error, as clients see it. `hosts` and `host` name the media hosts that are down.
"""

import sqlalchemy as sa
from alembic import op

revision = "0010"
down_revision = "0009"


def upgrade() -> None:
    op.add_column("batches", sa.Column("obstacle", sa.JSON(none_as_null=True)))
    op.add_column("batches", sa.Column("hosts", sa.JSON(none_as_null=True)))
    op.add_column("batches", sa.Column("version", sa.Integer, nullable=False, server_default="0"))
    op.add_column("batch_lines", sa.Column("obstacle", sa.JSON(none_as_null=True)))
    op.add_column("batch_lines", sa.Column("host", sa.Text))
    op.add_column("batch_lines", sa.Column("start_byte", sa.BigInteger))
    op.add_column("batch_lines", sa.Column("end_byte", sa.BigInteger))
    op.add_column("batch_lines", sa.Column("tries", sa.Integer))
    op.add_column("batch_lines", sa.Column("retry_at", sa.Double))
    op.create_index("ix_batch_lines_batch_retry_at_tries", "batch_lines", ["batch", "retry_at", "tries"])
