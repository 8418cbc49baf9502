"""Index what lists, reports and erasures filter by.

On PostgreSQL, an older release can read these tables meanwhile, and its writes wait.
This revision can run twice, as it does after a rollback that only resets the revision number.
"""

from typing import Any

import sqlalchemy as sa
from alembic import op

revision = "0017"
down_revision = "0016"

BY_AGE = ["created_at", "id"]
PREFIXES = {"id": "text_pattern_ops"}
ERROR_CODES = {"sqlite": "json_extract(error, '$.code')", "postgresql": r"(replace(error::text, E'\\u', E'\\n')::json ->> 'code')"}


def upgrade() -> None:
    # In the order in which the server's transactions lock the tables, to avoid a deadlock.
    for table in ("batches", "jobs"):
        _index(table, ["id", "tenant"], postgresql_ops=PREFIXES)
    _index("jobs", ["completed_at", "created_at"])
    _index("jobs", ["family", "pipeline", *BY_AGE], where="pipeline != ''")
    _index("jobs", BY_AGE, name="ix_jobs_cancelled", where="status = 'cancelled'")
    by_error = [sa.text(ERROR_CODES[op.get_bind().dialect.name]), *BY_AGE]
    _index("jobs", by_error, name="ix_jobs_errors", where="status = 'failed'")
    _index("jobs", ["tenant", "status", *by_error], name="ix_jobs_errors_of_tenants", where="status = 'failed'")
    _index("jobs", ["tenant"], name="ix_jobs_unindexed_inputs", where="inputs_indexed IS NULL")
    for table, order in (("jobs", BY_AGE), ("ended_jobs", ["day"])):
        for name in ("end_user", "key_id", "family"):
            _index(table, [name, *order], where=f"{name} != ''")
            _index(table, ["tenant", name, *order], where=f"{name} != ''")
    _index("ended_jobs", ["error", "tenant"], where="error != ''")
    _index("operator_acts", ["id", "tenant"], postgresql_ops=PREFIXES)
    _index("operator_acts", ["action", *BY_AGE])
    _index("operator_acts", BY_AGE, name="ix_operator_acts_changes", where="action != 'list' AND action != 'show'")


def _index(table: str, columns: list[Any], *, name: str | None = None, where: str | None = None, **options: Any) -> None:
    if where is not None:
        options |= {"sqlite_where": sa.text(where), "postgresql_where": sa.text(where)}
    op.create_index(name or f"ix_{table}_{'_'.join(columns)}", table, columns, if_not_exists=True, **options)
