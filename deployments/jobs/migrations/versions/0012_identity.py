"""Add the database's identity, and its notes of files that a crash may leave.

An older version ignores both tables. They remain after a rollback that only resets the revision.
"""

import sqlalchemy as sa
from alembic import op

revision = "0012"
down_revision = "0011"


def upgrade() -> None:
    if sa.inspect(op.get_bind()).has_table("database_identity"):
        return
    op.create_table(
        "database_identity",
        sa.Column("id", sa.Integer, nullable=False, autoincrement=False),
        sa.Column("name", sa.Text, nullable=False),
        sa.PrimaryKeyConstraint("id", name="pk_database_identity"),
    )
    op.create_table(
        "leftovers",
        sa.Column("location", sa.Text, nullable=False),
        sa.Column("noted_at", sa.Double, nullable=False),
        sa.PrimaryKeyConstraint("location", name="pk_leftovers"),
    )
    op.create_index("ix_leftovers_noted_at", "leftovers", ["noted_at"])
