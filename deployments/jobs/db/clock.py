"""Provide the database's clock as an SQL expression, in Unix seconds. All processes use it, because their own clocks differ."""

from typing import Any

from sqlalchemy import ColumnElement, Double, case
from sqlalchemy.ext.compiler import compiles
from sqlalchemy.sql.functions import FunctionElement


class Clock(FunctionElement[float]):
    """Gives the statement's current time. The transaction's start time could be stale, after a wait for a lock."""

    inherit_cache = True
    name = "clock"
    type = Double()


@compiles(Clock, "sqlite")
def _sqlite(element: Clock, compiler: Any, **options: Any) -> str:
    return "((julianday('now') - 2440587.5) * 86400.0)"


@compiles(Clock, "postgresql")
def _postgresql(element: Clock, compiler: Any, **options: Any) -> str:
    return "CAST(extract(epoch FROM clock_timestamp()) AS DOUBLE PRECISION)"


def later(one: ColumnElement[float], other: ColumnElement[float]) -> ColumnElement[float]:
    """Return the later of two times; the `other` if `one` is null."""
    return case((one > other, one), else_=other)
