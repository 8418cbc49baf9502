"""Measure the features that read or write the job database: polls, lists, reports, keys and webhooks."""

import hmac
import json
import re
import secrets
import time
from collections.abc import Callable
from typing import Any

from sqlalchemy import delete, func, insert, select, update

from aiprod_client import JobFilter
from aiprod_client import video_pb2 as pb
from benchmarks.control_plane.history import copy_job
from benchmarks.width.bare_queries import Record
from benchmarks.width.bare_server import SERVICE
from benchmarks.width.features import CLIENT, COMMAND, GRPC, HTTP, PAGE, Call, Feature, Pair, Pairs, run_aiprod, run_bare
from benchmarks.width.site import Site
from deployments.api.playground import STATIC
from deployments.jobs.tables import ended_jobs, jobs, outbox

JOBS = (2_000, 20_000)
USUAL_ERROR = "out_of_memory"
RARE_ERROR = "numerical_error"
Summary = Callable[[Record], object]


def with_history(prepare: Callable[[Site], Pairs]) -> Callable[[Site, int], Pairs]:
    """Give the server so many ended jobs first. A ninth of them have failed, and only the oldest of those with RARE_ERROR."""

    def fill(site: Site, count: int) -> Pairs:
        if site.copies < count:
            database = site.storage.database
            copy_job(database, site.video, range(site.copies, count))
            site.copies = count
            with database.write() as connection:
                failed = select(jobs.c.id).where(jobs.c.id.like(f"video_2%{'0' * 22}")).correlate(None)
                for code, ids in ((USUAL_ERROR, failed), (RARE_ERROR, failed.order_by(jobs.c.created_at).limit(1))):
                    error = {"code": code, "message": "the benchmark has marked this job as failed"}
                    connection.execute(update(jobs).where(jobs.c.id.in_(ids)).values(status="failed", error=error, output=None))
                    connection.execute(update(ended_jobs).where(ended_jobs.c.id.in_(ids)).values(status="failed", error=code))
                if database.engine.name == "postgresql":
                    connection.exec_driver_sql("ANALYZE")
        return prepare(site)

    return fill


def _beside_query(site: Site, query: tuple[str, str], summary: Summary, ours: dict[str, Call]) -> Pairs:
    """Pair each of our calls with a query of the bare server, which is asked by the same protocol."""
    url = f"{site.bare_http.base_url}/ask/{query[0]}?argument={query[1]}"
    by_http = lambda: summary(site.ask_bare(*query))  # noqa: E731
    bare = {GRPC: lambda: summary(site.ask_bare_by_grpc(*query)), COMMAND: lambda: summary(json.loads(run_bare("get", url)))}
    return {interface: Pair(call, bare.get(interface, by_http)) for interface, call in ours.items()}


def _count(page: Record) -> int:
    return len(page["data"])


def _command(site: Site, *arguments: str) -> str:
    return run_aiprod(*arguments, "--server", site.server.url)


def _count_ids(text: str) -> int:
    return len(re.findall(r"^video_", text, re.MULTILINE))


def empty_request(site: Site, _: int) -> Pairs:
    """Show what a request costs before it does any work."""
    nothing = site.bare_grpc.unary_unary(f"/{SERVICE}/Nothing")
    return {
        HTTP: Pair(lambda: site.http.get("/healthz").status_code, lambda: site.bare_http.get("/nothing").status_code),
        GRPC: Pair(lambda: site.grpc.health().status == "ready", lambda: nothing(b"") == b""),
    }


def poll(site: Site) -> Pairs:
    video = site.video
    ours: dict[str, Call] = {
        HTTP: lambda: site.get(f"/v1/videos/{video}")["id"],
        GRPC: lambda: site.grpc.get(video).id,
        CLIENT: lambda: site.client.retrieve(video).id,
    }
    return _beside_query(site, ("poll", video), lambda job: job["id"], ours)


def page(site: Site) -> Pairs:
    ours: dict[str, Call] = {
        HTTP: lambda: _count(site.get("/v1/videos?limit=100")),
        GRPC: lambda: len(list(zip(range(100), site.grpc.videos(page=100), strict=False))),
        CLIENT: lambda: len(site.client.list(limit=100).data),
        COMMAND: lambda: _count_ids(_command(site, "jobs", "list", "--limit", "100")),
    }
    return _beside_query(site, ("page", "100"), _count, ours)


def error_filter(site: Site) -> Pairs:
    ours: dict[str, Call] = {
        HTTP: lambda: _count(site.get(f"/v1/operator/jobs?error={RARE_ERROR}")),
        CLIENT: lambda: _count(site.client.list_jobs(JobFilter(error=RARE_ERROR))),
    }
    return _beside_query(site, ("with_error", RARE_ERROR), _count, ours)


def _sum_of(field: str, *, within: str = "data") -> Summary:
    return lambda report: sum(row[field] for row in report[within])


def operator_status(site: Site) -> Pairs:
    failed = _sum_of("jobs", within="failures")
    return _beside_query(site, ("failures", ""), _sum_of("jobs"), {PAGE: lambda: failed(site.get("/v1/operator/status"))})


def usage(site: Site) -> Pairs:
    completed = _sum_of("completed")
    ours: dict[str, Call] = {
        HTTP: lambda: completed(site.get("/v1/usage")),
        GRPC: lambda: sum(row.completed for row in site.grpc.usage(pb.GetUsageRequest()).data),
        COMMAND: lambda: completed(json.loads(_command(site, "usage", "--json"))),
    }
    return _beside_query(site, ("usage", ""), completed, ours)


def analytics(site: Site) -> Pairs:
    ended = _sum_of("jobs", within="usage")
    return _beside_query(site, ("analytics", ""), _sum_of("jobs"), {PAGE: lambda: ended(site.get("/v1/analytics"))})


def timelines(site: Site) -> Pairs:
    return _beside_query(site, ("timelines", "20"), _count, {PAGE: lambda: _count(site.get("/v1/timelines?limit=20"))})


def graph(site: Site) -> Pairs:
    """Pair the graph with a count of the live jobs. No library has its other part, the state of the replicas."""
    return _beside_query(site, ("live_jobs", ""), bool, {PAGE: lambda: bool(site.get("/v1/graph"))})


def playground(site: Site, _: int) -> Pairs:
    """Load the scripts that the playground begins with, as a browser without a cache does."""
    scripts = {STATIC / "app.js"}
    waiting = list(scripts)
    while waiting:
        script = waiting.pop()
        names = re.findall(r'^import [^;]*?"(\.[^"]+)"', script.read_text(encoding="utf-8"), re.MULTILINE)
        waiting += {(script.parent / name).resolve() for name in names} - scripts
        scripts.update(waiting)
    paths = [f"/playground/{script.relative_to(STATIC)}" for script in scripts]

    def load(get: Callable[[str], Any]) -> Call:
        return lambda: sum(len(get(path).raise_for_status().content) for path in paths)

    return {PAGE: Pair(load(site.http.get), load(site.bare_http.get))}


def webhooks(site: Site, count: int) -> Pairs:
    """Put events into the outbox, as the ends of jobs do, and wait until the bare server has received them."""
    database = site.storage.database
    url = f"{site.bare_http.base_url}/nothing"

    def add_events(*, due_at: float) -> list[Record]:
        payload = {"type": "video.completed", "data": {"id": site.video, "status": "completed"}}
        shared = {"tenant": "local", "url": url, "payload": payload, "created_at": time.time(), "tries": 0, "due_at": due_at}
        events = [{"id": f"evt_{secrets.token_hex(16)}", **shared} for _ in range(count)]
        with database.write() as connection:
            connection.execute(insert(outbox), events)
        return events

    def count_waiting() -> int | None:
        with database.read() as connection:
            return connection.scalar(select(func.count()).select_from(outbox))

    def by_dispatcher() -> None:
        add_events(due_at=time.time())
        while count_waiting():
            time.sleep(0.2)

    def bare() -> None:
        for event in add_events(due_at=time.time() + 600):  # so that the dispatcher leaves them alone
            body = json.dumps(event["payload"]).encode()
            headers = {"webhook-id": event["id"], "webhook-signature": hmac.digest(b"secret", body, "sha256").hex()}
            site.bare_http.post(url, content=body, headers=headers).raise_for_status()
            with database.engine.begin() as connection:
                connection.execute(delete(outbox).where(outbox.c.id == event["id"]))

    return {HTTP: Pair(by_dispatcher, bare)}


FEATURES = (
    Feature("empty request", "", (1,), empty_request, needs_both_stores=False),
    Feature("poll", "jobs", JOBS, with_history(poll)),
    Feature("list of 100", "jobs", JOBS, with_history(page)),
    Feature("filter by error", "jobs", JOBS, with_history(error_filter)),
    Feature("operator's status", "jobs", JOBS, with_history(operator_status)),
    Feature("usage", "jobs", JOBS, with_history(usage)),
    Feature("analytics", "jobs", JOBS, with_history(analytics)),
    Feature("timelines", "jobs", JOBS, with_history(timelines)),
    Feature("graph", "jobs", JOBS, with_history(graph)),
    Feature("playground's scripts", "", (1,), playground, needs_both_stores=False),
    Feature("webhooks", "events", (10, 100), webhooks),
)
