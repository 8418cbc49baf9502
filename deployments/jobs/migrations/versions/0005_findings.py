"""Create the table of findings: what the technical check noticed in a finished video. Earlier videos get no findings."""

import sqlalchemy as sa
from alembic import op

revision = "0005"
down_revision = "0004"


def upgrade() -> None:
    op.create_table(
        "ended_findings",
        sa.Column("job", sa.Text, nullable=False),
        sa.Column("kind", sa.Text, nullable=False),
        sa.Column("day", sa.Integer, nullable=False),
        sa.Column("tenant", sa.Text, nullable=False),
        sa.Column("family", sa.Text, nullable=False),
        sa.PrimaryKeyConstraint("job", "kind", name="pk_ended_findings"),
    )
    op.create_index("ix_ended_findings_day", "ended_findings", ["day"])
    op.create_index("ix_ended_findings_tenant_day", "ended_findings", ["tenant", "day"])
