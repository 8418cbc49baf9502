"""Answer the API's questions by plain SQL with the same indexes, without authentication, validation or metrics."""

import json
import time
from collections import defaultdict
from collections.abc import Callable
from typing import Any

from sqlalchemy import Connection, text

Record = dict[str, Any]

JSON_COLUMNS = ("shown", "progress", "stages", "output", "error")
JOB = "SELECT j.id, j.status, j.family, j.pipeline, j.created_at, j.completed_at, j.cost, j.shown, j.progress, j.stages, j.output, j.error"
NEWEST_FIRST = "ORDER BY j.created_at DESC, j.id DESC"
RECENT = "tenant = 'local' AND day >= :since"
DAYS = 30


def _rows(connection: Connection, query: str, **values: object) -> list[Record]:
    return [dict(row) for row in connection.execute(text(query), {"since": time.time() // 86_400 - DAYS, **values}).mappings()]


def _jobs(connection: Connection, query: str, **values: object) -> list[Record]:
    rows = _rows(connection, f"{JOB} {query}", **values)
    return [row | {name: json.loads(row[name]) for name in JSON_COLUMNS if isinstance(row[name], str)} for row in rows]


def poll(connection: Connection, id: str) -> Record:
    return _jobs(connection, "FROM jobs j WHERE id = :id AND tenant = 'local'", id=id)[0]


def page(connection: Connection, limit: str) -> Record:
    return {"data": _jobs(connection, f"FROM jobs j WHERE tenant = 'local' {NEWEST_FIRST} LIMIT :limit", limit=int(limit))}


def with_error(connection: Connection, code: str) -> Record:
    query = f"FROM ended_jobs e CROSS JOIN jobs j WHERE j.id = e.id AND e.error = :code AND e.error != '' {NEWEST_FIRST} LIMIT 20"
    return {"data": _jobs(connection, query, code=code)}


def failures(connection: Connection, _: str) -> Record:
    """Count the failed jobs that still exist."""
    query = (
        "SELECT e.family, e.error, count(*) AS jobs FROM ended_jobs e CROSS JOIN jobs j WHERE j.id = e.id AND e.error != '' GROUP BY 1, 2"
    )
    return {"data": _rows(connection, query)}


def timelines(connection: Connection, limit: str) -> Record:
    return {"data": _jobs(connection, "FROM jobs j WHERE completed_at > 0 ORDER BY completed_at DESC LIMIT :limit", limit=int(limit))}


def usage(connection: Connection, _: str) -> Record:
    """Add up each job's steps, and then the jobs by tenant, key and end user."""
    by_job = (
        "SELECT j.tenant, j.key_id, j.end_user, j.status, j.cost, sum(s.run_seconds) AS ran, sum(s.run_seconds * s.gpus) AS on_gpus "
        "FROM ended_jobs j LEFT JOIN ended_steps s ON s.job = j.id WHERE j.tenant = 'local' AND j.day >= :since GROUP BY j.id"
    )
    counts = ", ".join(f"count(*) FILTER (WHERE status = '{status}') AS {status}" for status in ("completed", "failed", "cancelled"))
    sums = "sum(cost) AS cost, sum(ran) AS replica_seconds, sum(on_gpus) AS gpu_seconds"
    return {"data": _rows(connection, f"SELECT tenant, key_id, end_user, {counts}, {sums} FROM ({by_job}) AS jobs GROUP BY 1, 2, 3")}


def analytics(connection: Connection, _: str) -> Record:
    """Read the jobs and their steps once, and return counts, sums and percentiles."""
    values = defaultdict[str, list[float]](list)
    waits = defaultdict[str, float](float)
    since = {"since": time.time() // 86_400 - DAYS}
    steps = f"SELECT job, stage, run_seconds, queued_seconds FROM ended_steps WHERE {RECENT}"
    for job, stage, ran, queued in connection.execute(text(steps), since).all():
        values[stage + " ran"].append(ran)
        values[stage + " waited"].append(queued)
        waits[job] += queued
    values["waited at stages"] = list(waits.values())
    jobs = f"SELECT wait_seconds, total_seconds FROM ended_jobs WHERE {RECENT} AND wait_seconds IS NOT NULL"
    for waited, total in connection.execute(text(jobs), since).all():
        values["waited"].append(waited)
        values["completed"].append(total)
    ordered = {name: sorted(each) for name, each in values.items()}
    spreads = {name: [sum(each), each[len(each) // 2], each[len(each) * 95 // 100]] for name, each in ordered.items()}
    days = f"SELECT day, status, error, count(*) AS jobs, sum(cost) AS cost FROM ended_jobs WHERE {RECENT} GROUP BY 1, 2, 3"
    return {"data": _rows(connection, days), "spreads": spreads}


def live_jobs(connection: Connection, _: str) -> Record:
    counts = (f"(SELECT count(*) FROM jobs WHERE status = '{status}') AS {status}" for status in ("queued", "in_progress"))
    return {"data": _rows(connection, f"SELECT {', '.join(counts)}")}


QUERIES: dict[str, Callable[[Connection, str], Record]] = {
    query.__name__: query for query in (poll, page, with_error, failures, timelines, usage, analytics, live_jobs)
}
