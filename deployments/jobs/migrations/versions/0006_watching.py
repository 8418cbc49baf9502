"""Add whether a job is watched, and bounds of the numbers of live jobs. PostgreSQL announces changes of jobs (`notifications.py`)."""

import sqlalchemy as sa
from alembic import op

revision = "0006"
down_revision = "0005"

# A trigger, so that changes by an older version and through a pooler are announced too. Clients see nothing of a claim or a heartbeat.
ANNOUNCE = """
CREATE FUNCTION announce_job() RETURNS trigger LANGUAGE plpgsql AS $$
BEGIN
    IF TG_OP <> 'DELETE' AND NEW.status = 'queued' THEN
        PERFORM pg_notify('aiprod_queued', '');
    END IF;
    IF TG_OP = 'DELETE' OR (TG_OP = 'UPDATE' AND (NEW.status <> 'in_progress' OR NEW.begun)) THEN
        PERFORM pg_notify('aiprod_changed', OLD.id);
    END IF;
    RETURN NULL;
END $$
"""
TRIGGER = "CREATE TRIGGER announce_job AFTER INSERT OR DELETE OR UPDATE OF version ON jobs FOR EACH ROW EXECUTE FUNCTION announce_job()"


def upgrade() -> None:
    # In the order in which a creation locks them.
    op.add_column("fairness", sa.Column("live_bound", sa.BigInteger))
    op.add_column("tenants", sa.Column("live_bound", sa.BigInteger))
    op.add_column("jobs", sa.Column("watched", sa.Boolean, nullable=False, server_default=sa.false()))
    if op.get_bind().dialect.name == "postgresql":
        op.execute(ANNOUNCE)
        op.execute(TRIGGER)
