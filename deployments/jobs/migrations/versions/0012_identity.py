"""Create two tables: `database_identity` and `leftovers`.

`database_identity` has the id that pairs the database with its artifact store. `leftovers` lists the locations in that
store where a crash may have left orphaned files.

An older release ignores both tables. So a rollback may just reset the revision number, and the tables then exist already.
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
