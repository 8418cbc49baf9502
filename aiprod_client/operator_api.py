"""Define the methods of `Client` and `AsyncClient` for operators and for usage reports.

The methods return the server's responses as dictionaries. The reference of the HTTP API describes their fields.
"""

from collections.abc import Mapping, Sequence
from dataclasses import asdict, dataclass, replace
from typing import Any

from aiprod_client.connection import Connection, Request
from aiprod_client.errors import AiprodClientError
from aiprod_client.payloads import encode_json
from aiprod_client.responses import read_record
from aiprod_client.routes import id_of

ROOT = "/v1/operator"
SLOW_SECONDS = 90.0  # the timeout of slow requests, which build a large report or wait for cancelled jobs to stop
MAX_IDS = 500  # ids per request
NAME_FIELDS = ("tenant", "key", "user", "model", "error")  # the fields of a JobFilter that `resolve_names` checks

Record = dict[str, Any]


@dataclass(frozen=True)
class JobFilter:
    """Selects the jobs that match all given fields.

    Args:
      tenant: The tenant that owns them.
      key: The id of the API key that asked for them.
      user: The `user` of their requests.
      model: Their model.
      status: Their status.
      error: The code with which they failed.
      since: The earliest time at which they ended, such as "2026-11", "2026-11-30T08:00Z" or "2h" (two hours ago).
        For unfinished jobs, the time of creation counts.
      until: The latest such time. A month or a day is included in full.
      id: A prefix of their id.
    """

    tenant: str | None = None
    key: str | None = None
    user: str | None = None
    model: str | None = None
    status: str | None = None
    error: str | None = None
    since: str | None = None
    until: str | None = None
    id: str | None = None


class OperatorCalls:
    """The calls that need an API key with the scope `operator`, and the calls that report usage."""

    _connection: Connection

    async def resolve_names(self, where: JobFilter) -> JobFilter:
        """Check that the names in a filter exist, and return the filter with its `key` expanded from a prefix or `last` to the whole id.

        Raises AiprodClientError for an unknown name, for which the other calls would just select no jobs.
        """
        names = _given({name: getattr(where, name) for name in NAME_FIELDS})
        if not names:
            return where
        response = await self._connection.send(Request("GET", "/v1/names", names, timeout=SLOW_SECONDS))
        return replace(where, key=read_record(response, required="key")["key"])

    async def operator_status(self) -> Record:
        """Get whether the server is paused or drained, and count live and failed jobs."""
        return await self._operate("GET", "status", required="paused")

    async def list_jobs(
        self,
        where: JobFilter = JobFilter(),
        *,
        limit: int = 20,
        after: str | None = None,
    ) -> Record:
        """Get a page of all tenants' jobs, the newest first."""
        query = {**asdict(where), "limit": limit, "after": after}
        return await self._operate("GET", "jobs", required="data", **query)

    async def retrieve_job(self, video_id: str) -> Record:
        """Get a job of any tenant."""
        return await self._operate("GET", f"jobs/{id_of(video_id)}", required="id")

    async def cancel_jobs(
        self,
        where: JobFilter = JobFilter(),
        *,
        ids: Sequence[str] | None = None,
        all: bool = False,
        dry_run: bool = False,
        confirmed: Sequence[str] | None = None,
    ) -> Record:
        """Cancel live jobs of any tenant. Returns how many `jobs` and `batches`, and their `ids`.

        Args:
          where: Which jobs. With no more than a tenant and a key, their batches are cancelled too.
          ids: Only these jobs, at most 500.
          all: Must be true if nothing limits the jobs.
          dry_run: Find them, and change nothing.
          confirmed: The `ids` of a dry run. No other job or batch is changed, whatever matches by now.
        """
        return await self._change_all("cancel", confirmed, **asdict(where), ids=ids, all=all, dry_run=dry_run)

    async def retry_jobs(
        self,
        where: JobFilter = JobFilter(),
        *,
        ids: Sequence[str] | None = None,
        all: bool = False,
        dry_run: bool = False,
        confirmed: Sequence[str] | None = None,
    ) -> Record:
        """Return failed jobs to the queue, under their own ids. It is called as `cancel_jobs` is."""
        return await self._change_all("retry", confirmed, **asdict(where), ids=ids, all=all, dry_run=dry_run)

    async def set_paused(self, is_paused: bool) -> Record:
        """Pause or resume the queue of all clusters. Returns what `operator_status` does."""
        return await self._operate("POST" if is_paused else "DELETE", "pause", required="paused")

    async def set_draining(self, is_draining: bool) -> Record:
        """Drain the cluster that answers, or undo that. Returns what `operator_status` does."""
        return await self._operate("POST" if is_draining else "DELETE", "drain", required="paused")

    async def operator_log(
        self,
        *,
        action: str | None = None,
        limit: int = 20,
        after: str | None = None,
        id: str | None = None,
    ) -> Record:
        """Get a page of what operators have done, the newest first. `id` is a prefix of the acts' ids."""
        query = {"action": action, "limit": limit, "after": after, "id": id}
        return await self._operate("GET", "log", required="data", **query)

    async def usage(
        self,
        where: JobFilter = JobFilter(),
        *,
        group_by: Sequence[str] = (),
    ) -> Record:
        """Add up ended jobs: your own, or with the scope `admin` those of all tenants.

        Args:
          where: Which jobs, without `status`, `error` and `id`. The default period is the last 30 days.
          group_by: Some of tenant, key, user, model, day and metadata.KEY. The default is the first three.
        """
        response = await self._connection.send(_ask_usage(where, group_by, "json"))
        return read_record(response, required="data")

    async def usage_csv(
        self,
        where: JobFilter = JobFilter(),
        *,
        group_by: Sequence[str] = (),
    ) -> str:
        """Return the rows of `usage` as CSV."""
        return (await self._connection.send(_ask_usage(where, group_by, "csv"))).text

    async def _operate(self, method: str, path: str, *, required: str, **query: Any) -> Record:
        response = await self._connection.send(Request(method, f"{ROOT}/{path}", _given(query)))
        return read_record(response, required=required)

    async def _change_all(self, action: str, confirmed: Sequence[str] | None, **body: Any) -> Record:
        """Send a request for each page of jobs, and add up the responses."""
        bodies = [body]
        if confirmed is not None:
            bodies = [{**body, "confirmed": confirmed[at : at + MAX_IDS]} for at in range(0, len(confirmed), MAX_IDS)]
        total: Record = {"jobs": 0, "batches": 0, "ids": []}
        while bodies:
            request = Request("POST", f"{ROOT}/{action}", content=encode_json(_given(bodies[0])), timeout=SLOW_SECONDS)
            page = read_record(await self._connection.send(request), required="ids")
            for name in total:
                total[name] += page[name]
            bodies[0]["after"] = page["next_after"]
            if page["next_after"] is None:
                del bodies[0]
        return total


def _ask_usage(where: JobFilter, group_by: Sequence[str], form: str) -> Request:
    for name in ("status", "error", "id"):  # the server would ignore them, and add up all jobs
        if (value := getattr(where, name)) is not None:
            message = f"usage cannot be filtered by {name}, got {value!r}; leave it out"
            raise AiprodClientError(message, code="invalid_request", param=name)
    query = {**asdict(where), "group_by": ",".join(group_by) or None, "format": form}
    return Request("GET", "/v1/usage", _given(query), timeout=SLOW_SECONDS)


def _given(fields: Mapping[str, Any]) -> Record:
    return {name: value for name, value in fields.items() if value is not None}
