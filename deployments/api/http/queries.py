"""Refuse mistakes in a query string that FastAPI would silently ignore.

An unknown parameter that is named like a field or filter of this API, such as `user` on a list, is refused: the client
would believe that it has an effect. Other unknown parameters are allowed, such as `t`, `api-version` or `utm_source`.
"""

import re
from collections.abc import Callable, Collection, Iterator, Mapping
from typing import Any

from starlette.datastructures import QueryParams

from aiprod_components.errors import InvalidRequestError, shown

LIST_ITEM_SCHEMAS = ("Video", "File", "Batch")  # schemas of listed items: clients may try to filter a list by their fields
LIKELY_FILTERS = ("tenant", "key", "user", "model", "batch")  # names that clients may try as filters, also with `_id` or `_name`
TOKEN_PARAMETER = "token"  # this parameter is always allowed: signed links and many gateways use it


def check_query(
    query: QueryParams, *, known: Mapping[str, Any], body_filters: Collection[str], api_field_names: Callable[[], Collection[str]]
) -> None:
    """Raise InvalidRequestError for a query parameter that is misspelt, has two values, or belongs elsewhere.

    `known` maps the route's query parameters to their schemas.
    `body_filters` names the filters that the route takes in its JSON body.
    `api_field_names` returns the names of all fields and filters in the whole API (see `collect_field_names`).
    """
    unsent = [name for name in known if name not in query]  # an unknown name may be a misspelling of one of these
    # A client may send a name of any length, so the errors below cut it to 60 characters.
    for name in query:
        if name in known:
            _check_single(name, query.getlist(name), known[name])
        elif any(is_misspelling(name, field) for field in body_filters):
            message = f"{shown(name)} is not a query parameter of this route; filters belong in the JSON body"
            raise InvalidRequestError(message, field=name[:60])
        elif meant := next((each for each in unsent if is_misspelling(name, each)), None):
            message = f"{shown(name)} is not a query parameter of this route; did you mean {meant}?"
            raise InvalidRequestError(message, field=name[:60])
        elif _is_named_like(name, api_field_names()):
            taken = ", ".join(known) or "none"
            message = f"{shown(name)} would have no effect; remove it. The query parameters of this route are: {taken}"
            raise InvalidRequestError(message, field=name[:60])


def collect_field_names(document: Mapping[str, Any]) -> frozenset[str]:
    """Return the names of the fields and filters in an OpenAPI document, without case and separators."""
    schemas = document["components"]["schemas"]
    names = {name for listed in LIST_ITEM_SCHEMAS for name in schemas[listed]["properties"]}
    names |= {f"{owner}{suffix}" for owner in LIKELY_FILTERS for suffix in ("", "_id", "_name")}
    for path in document["paths"].values():
        for operation in path.values():
            names |= {each["name"] for each in operation.get("parameters", ()) if each["in"] == "query"}
            for body in operation.get("requestBody", {}).get("content", {}).values():
                names.update(_fields_of(body["schema"], schemas))
    return frozenset(map(_normalize_name, names - {TOKEN_PARAMETER}))


def _fields_of(schema: Mapping[str, Any], schemas: Mapping[str, Any]) -> Iterator[str]:
    if "$ref" in schema:
        schema = schemas[schema["$ref"].rpartition("/")[2]]
    yield from schema.get("properties", ())
    for choice in schema.get("anyOf", ()):
        yield from _fields_of(choice, schemas)


def _is_named_like(name: str, fields: Collection[str]) -> bool:
    """Return whether a name is a field, its plural, or has it as a part, as `filter[user]` and `metadata.order` do."""
    parts = map(_normalize_name, re.split(r"[\[\].]", name))
    return any(part in fields or part.removesuffix("s") in fields for part in parts)


def is_misspelling(name: str, known: str) -> bool:
    """Return whether one letter is missing, added, wrong or swapped, apart from case and separators.

    A similarity ratio would take `order_id` for `order`.
    """
    name, known = _normalize_name(name), _normalize_name(known)
    if len(known) < 3:  # `cid`, `uid` and `ip` are all one letter from `id`
        return name.removesuffix("s") == known
    shorter, longer = sorted((name, known), key=len)
    differing = (at for at, letter in enumerate(shorter) if letter != longer[at])
    first = next(differing, len(shorter))
    one = shorter[first:]
    other = longer[first:]
    if len(one) != len(other):
        return one == other[1:]
    is_swapped = one[:2] == other[:2][::-1] and one[2:] == other[2:]
    return is_swapped or one[1:] == other[1:]


def _normalize_name(name: str) -> str:
    return re.sub(r"[\W_]", "", name.lower())


def _check_single(name: str, values: list[str], schema: Mapping[str, Any]) -> None:
    is_list = any(kind.get("type") == "array" for kind in schema.get("anyOf", [schema]))
    if len(set(values)) > 1 and not is_list:
        raise InvalidRequestError(f"{name} is given twice; give it once", field=name)
