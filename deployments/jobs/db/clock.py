"""Provide the database's clock as an SQL expression, in Unix seconds. All processes use it, because their own clocks differ."""

from typing import Any

from sqlalchemy import ColumnElement, Double, case
from sqlalchemy.ext.compiler import compiles
from sqlalchemy.sql.functions import FunctionElement

# A stored time that lies further ahead than this was read from a wrong clock, and is not waited for.
MAX_SECONDS_AHEAD = 86_400.0


class Clock(FunctionElement[float]):
    """The current time when a statement runs. The transaction's start time is not used: it may be stale after a wait for a lock."""

    inherit_cache = True
    name = "clock"
    type = Double()


@compiles(Clock, "sqlite")
def _sqlite(element: Clock, compiler: Any, **options: Any) -> str:
    # 2440587.5 is the Julian day of 1970-01-01, and a day has 86400 seconds.
    return "((julianday('now') - 2440587.5) * 86400.0)"


@compiles(Clock, "postgresql")
def _postgresql(element: Clock, compiler: Any, **options: Any) -> str:
    return "CAST(extract(epoch FROM clock_timestamp()) AS DOUBLE PRECISION)"


def is_due(due_at: Any, now: Any) -> Any:
    """Return whether a wait is over, or ends so late that a wrong clock has dated it. Takes numbers or SQL expressions."""
    return (due_at <= now) | (due_at > now + MAX_SECONDS_AHEAD)


def later_of(one: ColumnElement[float], other: ColumnElement[float]) -> ColumnElement[float]:
    """Return an SQL expression for the later of two times. If `one` is null, the result is `other`."""
    return case((one > other, one), else_=other)
