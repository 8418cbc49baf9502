"""Lead SQLite's query planner to the right index.

SQLite has no statistics here, so of two indexes that fit a query it may take the one that reads every job.
PostgreSQL has statistics, and gets no hints.
"""

from typing import Any

from sqlalchemy import Boolean, ColumnElement, and_
from sqlalchemy.ext.compiler import compiles
from sqlalchemy.sql.functions import FunctionElement

LAST_CHARACTER = "\U0010ffff"  # the last Unicode character: texts that start with a prefix sort below prefix + LAST_CHARACTER


class Unindexed[T](FunctionElement[T]):
    """A column for which SQLite uses no index, to search or to sort."""

    inherit_cache = True

    def __init__(self, column: ColumnElement[T]) -> None:
        super().__init__(column)
        self.type = column.type


@compiles(Unindexed)
def _column(element: Unindexed[Any], compiler: Any, **options: Any) -> str:
    return compiler.process(element.clauses, **options)


@compiles(Unindexed, "sqlite")
def _column_with_plus(element: Unindexed[Any], compiler: Any, **options: Any) -> str:
    return f"+{compiler.process(element.clauses, **options)}"


class _OnlySqlite(FunctionElement[bool]):
    """A redundant condition, which PostgreSQL does not get."""

    type = Boolean()
    inherit_cache = True

    def self_group(self, against: Any = None) -> ColumnElement[bool]:
        return self  # else SQLite gets "(...) = 1", for which it uses no index


@compiles(_OnlySqlite)
def _true(element: _OnlySqlite, compiler: Any, **options: Any) -> str:
    return "true"


@compiles(_OnlySqlite, "sqlite")
def _condition(element: _OnlySqlite, compiler: Any, **options: Any) -> str:
    return compiler.process(element.clauses, **options)


def starts_with(column: ColumnElement[str], prefix: str) -> ColumnElement[bool]:
    """Return the condition that a text has a prefix. PostgreSQL needs an index with `text_pattern_ops` for it."""
    # SQLite uses no index for LIKE. PostgreSQL may sort texts by a language's rules, in which a prefix is no range.
    in_range = _OnlySqlite(and_(column >= prefix, column < prefix + LAST_CHARACTER))
    return and_(column.startswith(prefix, autoescape=True), in_range)
