"""Add `jobs.watched`, set when a client asks for previews, and `live_bound`, an upper bound on the number of live jobs.

On PostgreSQL, also add a trigger that announces job changes to the listeners in `db/notifications.py`.
"""

import sqlalchemy as sa
from alembic import op

revision = "0006"
down_revision = "0005"

# Notify one channel when a job is queued, and the other when a job changes visibly or is deleted. Claims and heartbeats are
# not visible to clients. A trigger is used so that changes by an older release, or through a pooler, are announced too.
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
    # Alter the tables in the order in which creating a job locks them, to avoid a deadlock.
    op.add_column("fairness", sa.Column("live_bound", sa.BigInteger))
    op.add_column("tenants", sa.Column("live_bound", sa.BigInteger))
    op.add_column("jobs", sa.Column("watched", sa.Boolean, nullable=False, server_default=sa.false()))
    if op.get_bind().dialect.name == "postgresql":
        op.execute(ANNOUNCE)
        op.execute(TRIGGER)
