"""Read the code of a JSON error in SQL, by an expression that an index can hold."""

from typing import Any

from sqlalchemy import Text
from sqlalchemy.ext.compiler import compiles
from sqlalchemy.sql.functions import FunctionElement


class ErrorCode(FunctionElement[str]):
    """The field `code` of a JSON column. A query uses an index only with the very same expression, so a change needs a revision."""

    type = Text()
    inherit_cache = True


@compiles(ErrorCode, "sqlite")
def _in_sqlite(element: ErrorCode, compiler: Any, **options: Any) -> str:
    return f"json_extract({compiler.process(element.clauses, **options)}, '$.code')"


@compiles(ErrorCode, "postgresql")
def _in_postgresql(element: ErrorCode, compiler: Any, **options: Any) -> str:
    # PostgreSQL refuses to read any field of a JSON text that contains \u0000 or a lone surrogate, as an error's message may.
    # So each \u is first replaced with a harmless \n.
    return rf"(replace({compiler.process(element.clauses, **options)}::text, E'\\u', E'\\n')::json ->> 'code')"
