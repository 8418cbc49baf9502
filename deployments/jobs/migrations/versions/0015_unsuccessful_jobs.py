"""Index each tenant's failed and cancelled jobs, so that listing them does not read the completed ones.

This revision can run twice, as it does after a rollback that only resets the revision number.
"""

import sqlalchemy as sa
from alembic import op

revision = "0015"
down_revision = "0014"


def upgrade() -> None:
    unsuccessful = sa.text("status = 'failed' OR status = 'cancelled'")
    columns = ["tenant", "status", "created_at", "id"]
    op.create_index("ix_jobs_unsuccessful", "jobs", columns, sqlite_where=unsuccessful, postgresql_where=unsuccessful, if_not_exists=True)
