"""Resolve an id that a user typed: a whole id, a unique prefix of an id, or `last` for the newest.

An id begins with its kind, such as `video_` or `batch_`, which the user may leave out. A job has the id of its video.
"""

import re
from collections.abc import Iterable, Iterator
from contextlib import suppress

from aiprod_client.client import Client
from aiprod_client.errors import AiprodClientError
from aiprod_client.operator_api import JobFilter
from aiprod_client.video import VideoPage
from aiprod_components.errors import InvalidRequestError, shown
from aiprod_components.names import LAST, find_id, id_prefix_of

# The end of the help text of every id argument. Commands use it as in f"The video's id, {ID_HELP}."
ID_HELP = "or its beginning, or `last` for the newest"
PAGE_SIZE = 100  # ids fetched per request
ALL_JOBS = JobFilter()  # an empty filter, which matches every job


def expand_id(typed: str, ids: Iterable[str], *, kind: str) -> str:
    """Expand `typed` to a whole id among `ids`, which are ordered newest first. `kind` is the ids' prefix, such as "video".

    Text that matches no id is returned unchanged, so that the caller reports it as unknown.
    """
    found = _as_full_id(typed, kind=kind) or find_id(typed, ids, kind=kind)
    if found is None and typed == LAST:
        raise InvalidRequestError(f"there is no {kind} yet", field=kind)
    return found or typed


def expand_video_id(client: Client, typed: str, *, of_any_tenant: bool = False) -> str:
    """Expand the id of one of the caller's own videos. With `of_any_tenant`, an operator's API key also finds other tenants' videos."""
    found = expand_id(typed, _own_video_ids(client, typed), kind="video")
    if of_any_tenant and _as_full_id(found, kind="video") is None:
        with suppress(AiprodClientError):  # the API key lacks the operator scope
            return find_id(typed, _all_video_ids(client, typed, ALL_JOBS), kind="video") or typed
    return found


def expand_job_id(client: Client, typed: str, where: JobFilter = ALL_JOBS) -> str:
    """Expand the id of any tenant's job, for an operator. `last` is the newest job that matches the filter `where`.

    Unlike `expand_video_id`, this raises InvalidRequestError if a prefix matches no job.
    """
    found = _as_full_id(typed, kind="video") or find_id(typed, _all_video_ids(client, typed, where), kind="video")
    if found is None:
        error = "there is no job to be the `last`" if typed == LAST else f"no job's id begins with {shown(typed)}"
        raise InvalidRequestError(f"{error}; `aiprod operator jobs` shows those there are", field="id")
    return found


def expand_batch_id(client: Client, typed: str) -> str:
    return expand_id(typed, _batch_ids(client, typed), kind="batch")


def expand_act_id(client: Client, typed: str) -> str:
    """Expand the id of an act, an entry in the log of operators' actions."""
    return expand_id(typed, _act_ids(client, typed), kind="act")


def _as_full_id(typed: str, *, kind: str) -> str | None:
    """Return the id if all of its digits were typed. Then no list need be read."""
    prefix = id_prefix_of(typed, kind=kind) or ""
    return prefix if re.fullmatch(rf"{kind}_[0-9a-f]{{32}}", prefix) else None


def _as_query(typed: str) -> tuple[str | None, int]:
    """Return the prefix that the server should look up, and the size of a page.

    A server of 0.4.0 ignores the prefix. So the callers go on to the last page, and `find_id` compares each id.
    """
    return (None, 1) if typed == LAST else (typed, PAGE_SIZE)


def _own_video_ids(client: Client, typed: str) -> Iterator[str]:
    prefix, limit = _as_query(typed)
    page = VideoPage((), has_more=True)
    while page.has_more:
        page = client.list(limit=limit, after=page.last_id, id=prefix)
        yield from (job.id for job in page.data)


def _all_video_ids(client: Client, typed: str, where: JobFilter) -> Iterator[str]:
    page = client.list_jobs(where if typed == LAST else JobFilter(id=typed), limit=2)
    yield from (job["id"] for job in page["data"])


def _batch_ids(client: Client, typed: str) -> Iterator[str]:
    prefix, limit = _as_query(typed)
    after = None
    while page := client.list_batches(limit=limit, after=after, id=prefix):
        yield from (batch.id for batch in page)
        after = page[-1].id


def _act_ids(client: Client, typed: str) -> Iterator[str]:
    prefix, limit = _as_query(typed)
    after = None
    while page := client.operator_log(limit=limit, after=after, id=prefix)["data"]:
        yield from (act["id"] for act in page)
        after = page[-1]["id"]
