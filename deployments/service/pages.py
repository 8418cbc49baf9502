"""Paginate lists of videos, files or batches: check the parameters, and build the response."""

from collections.abc import Mapping
from typing import Literal, TypedDict

from aiprod_components.errors import InvalidRequestError, shown
from aiprod_components.names import id_prefix_of

DEFAULT_PAGE_SIZE = 20  # default number of items per page
MAX_PAGE_SIZE = 100  # max items per page


class Page[Item: Mapping[str, object]](TypedDict):
    """One page of a list, sorted by creation time.

    To get the next page, pass `last_id` as `after`. That id keeps working for a week after its item is deleted.
    """

    object: Literal["list"]
    data: list[Item]
    first_id: str | None
    last_id: str | None
    has_more: bool


def check_page(after: str | None, limit: int, order: str = "desc", *, max_limit: int = MAX_PAGE_SIZE) -> None:
    """Raise InvalidRequestError if a pagination parameter is invalid. `after` is the `last_id` of the previous page."""
    if not 1 <= limit <= max_limit:
        raise InvalidRequestError(f"limit must be 1 to {max_limit}, got {limit}", field="limit")
    if order not in ("asc", "desc"):
        raise InvalidRequestError(f"order must be asc or desc, got {shown(order)}", field="order")
    if after is not None and "\0" in after:  # PostgreSQL refuses text with a NUL character
        raise InvalidRequestError(f"after must be a page's last_id, got {shown(after)}", field="after")


def read_id_prefix(typed: str | None, *, kind: str) -> str | None:
    """Return the filter `id` as a prefix of stored ids, whose `kind` may have been left out. Raises InvalidRequestError."""
    if typed is None:
        return None
    if (prefix := id_prefix_of(typed, kind=kind)) is None:
        raise InvalidRequestError(f"id must be the beginning of an id, such as {kind}_20c9, got {shown(typed)}", field="id")
    return prefix


def page_of[Item: Mapping[str, object]](items: list[Item], *, has_more: bool) -> Page[Item]:
    return {
        "object": "list",
        "data": items,
        "first_id": str(items[0]["id"]) if items else None,
        "last_id": str(items[-1]["id"]) if items else None,
        "has_more": has_more,
    }
