"""Drop the table `fairness` and two triggers, which no process of 0.4.0 or later uses.

0.4.0 still writes `tenants.finish_tag`, so that column only gets a default. The next release can drop it.
This revision can run twice, as it does after a rollback that only resets the revision number.
"""

import sqlalchemy as sa
from alembic import op

revision = "0013"
down_revision = "0012"


def upgrade() -> None:
    op.execute("DROP TABLE IF EXISTS fairness")
    # Alter `tenants` before `jobs`, the order in which creating a job locks them, to avoid a deadlock.
    with op.batch_alter_table("tenants") as tenants:
        tenants.alter_column("finish_tag", existing_type=sa.Double, server_default="0")
    if op.get_bind().dialect.name == "postgresql":
        op.execute("DROP FUNCTION IF EXISTS announce_job, order_job CASCADE")  # with their triggers
