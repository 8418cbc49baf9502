"""Refuse the mistakes in a query that FastAPI would ignore.

Any other unknown parameter is the client's own, such as `t`, `api-version` or `utm_source`.
"""

import re
from collections.abc import Collection, Mapping
from typing import Any

from starlette.datastructures import QueryParams

from aiprod_components.errors import InvalidRequestError, shown


def check_query(query: QueryParams, *, known: Mapping[str, Any], of_body: Collection[str] = ()) -> None:
    """Raise InvalidRequestError for a misspelt parameter, one with two values, or one like a field `of_body`.

    `known` has the schema of each of the route's parameters.
    """
    absent = [name for name in known if name not in query]
    for name in query:
        if name in known:
            _check_single(name, query.getlist(name), known[name])
        elif any(is_misspelling(name, field) for field in of_body):
            message = f"{shown(name)} is not a query parameter of this route; filters belong in the JSON body"
            raise InvalidRequestError(message, field=name[:60])
        elif meant := next((each for each in absent if is_misspelling(name, each)), None):
            message = f"{shown(name)} is not a query parameter of this route; did you mean {meant}?"
            raise InvalidRequestError(message, field=name[:60])


def is_misspelling(name: str, known: str) -> bool:
    """Return whether one letter is missing, added, wrong or swapped, apart from case and separators.

    A share of equal letters would take `order_id` for `order`.
    """
    name, known = _letters(name), _letters(known)
    if len(known) < 3:  # `cid`, `uid` and `ip` are all one letter from `id`
        return name.removesuffix("s") == known
    shorter, longer = sorted((name, known), key=len)
    differing = (at for at, letter in enumerate(shorter) if letter != longer[at])
    first = next(differing, len(shorter))
    one, other = shorter[first:], longer[first:]
    if len(one) != len(other):
        return one == other[1:]
    is_swapped = one[:2] == other[:2][::-1] and one[2:] == other[2:]
    return is_swapped or one[1:] == other[1:]


def _letters(name: str) -> str:
    return re.sub(r"[\W_]", "", name.lower())


def _check_single(name: str, values: list[str], schema: Mapping[str, Any]) -> None:
    is_list = any(kind.get("type") == "array" for kind in schema.get("anyOf", [schema]))
    if len(set(values)) > 1 and not is_list:
        raise InvalidRequestError(f"{name} is given twice; give it once", field=name)
