"""Create the table that records which jobs own each cached result.

Results that an older release has cached get no owner. They are removed once they go unused.
"""

import sqlalchemy as sa
from alembic import op

revision = "0008"
down_revision = "0007"


def upgrade() -> None:
    op.create_table(
        "result_owners",
        sa.Column("job", sa.Text, nullable=False),
        sa.Column("scope", sa.Text, nullable=False),
        sa.Column("identity", sa.Text, nullable=False),
        sa.Column("role", sa.Text, nullable=False),
        sa.Column("attempt", sa.Integer, nullable=False),
        sa.PrimaryKeyConstraint("job", "scope", "identity", name="pk_result_owners"),
    )
    op.create_index("ix_result_owners_scope_identity_role", "result_owners", ["scope", "identity", "role"])
