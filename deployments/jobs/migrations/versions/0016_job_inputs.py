"""Create the tables `job_inputs` and `clock_readings`, and add three columns. Drop an index that the next revision widens.

An older release ignores all of them. This revision can run twice, as it does after a rollback that only resets the revision number.
"""

import sqlalchemy as sa
from alembic import op

revision = "0016"
down_revision = "0015"


def upgrade() -> None:
    if sa.inspect(op.get_bind()).has_table("job_inputs"):
        return
    # Alter `tenants` before `jobs`, the order in which creating a job locks them, to avoid a deadlock.
    op.add_column("tenants", sa.Column("clock_step", sa.Double))
    op.add_column("jobs", sa.Column("requeued_at", sa.Double))
    op.add_column("jobs", sa.Column("inputs_indexed", sa.Boolean))
    op.drop_index("ix_jobs_completed_at", "jobs")
    op.create_table(
        "job_inputs",
        sa.Column("job", sa.Text, nullable=False),
        sa.Column("input", sa.Text, nullable=False),
        sa.Column("tenant", sa.Text, nullable=False),
        sa.PrimaryKeyConstraint("job", "input", name="pk_job_inputs"),
    )
    op.create_index("ix_job_inputs_tenant_input_job", "job_inputs", ["tenant", "input", "job"])
    op.create_table(
        "clock_readings",
        sa.Column("id", sa.Integer, nullable=False, autoincrement=False),
        sa.Column("believed_at", sa.Double, nullable=False),
        sa.Column("doubted_at", sa.Double),
        sa.PrimaryKeyConstraint("id", name="pk_clock_readings"),
    )
