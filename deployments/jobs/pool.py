"""How many connections a process has to the job database."""

from typing import Any

# All stay open: SQLAlchemy's default closes those beyond the fifth, and a busy server would connect anew every few jobs. The one that was
# used last is taken first, since it has the statements prepared.
POOL: dict[str, Any] = {"pool_size": 15, "max_overflow": 0, "pool_use_lifo": True}
