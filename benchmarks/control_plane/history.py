"""What lists, look-ups and an erasure cost with 20,000 and 200,000 ended jobs; writes results/control_plane_history.json.

python -m benchmarks.control_plane history [--jobs 200000 --requests 60 --repeats 3 --only sqlite]
"""

import json
import resource
import statistics
import subprocess
import sys
import tempfile
import time
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress
from http import HTTPStatus
from itertools import batched
from pathlib import Path
from typing import Any

import httpx2
import psutil
from ray import serve
from sqlalchemy import BigInteger, Text, cast, insert, literal, select, true

from benchmarks.control_plane.costs import database_server
from benchmarks.control_plane.server import api_args, cluster, deploy_api, make_videos, new_video, processes
from benchmarks.measuring import read_options, save
from deployments.config.defaults import API, API_BUILDER, INGRESS
from deployments.config.settings import ApiArgs
from deployments.jobs.analytics import DAY
from deployments.jobs.db.database import Database, open_database
from deployments.jobs.tables import ended_jobs, ended_steps, jobs

JOBS_PER_USER = 200
JOBS_AT_ONCE = 2000
REPORTS = 20
POLLS = 20
VIDEO = f"video_1{'0' * 31}"  # the first copy
# Copies are one to two days old. The filters that match none of them are those that a scan would make slowest.
REQUESTS = {
    "a poll": f"/v1/videos/{VIDEO}",
    "a page": "/v1/videos",
    "`status=queued`": "/v1/videos?status=queued",
    "`model=` without jobs": "/v1/videos?model=removed",
    "a short id": f"/v1/videos?id={VIDEO[:18]}",
    "the operator's `user=`": "/v1/operator/jobs?user=user99",
    "the operator's `key=` without jobs": f"/v1/operator/jobs?key=key_{'0' * 16}",
    "the operator's `since=` without jobs": "/v1/operator/jobs?since=1s",
    "the operator's `until=` without jobs": "/v1/operator/jobs?until=3d",
    "the operator's `status=cancelled`": "/v1/operator/jobs?status=cancelled",
    "an end user's name": "/v1/names?user=user99",
    "an end user's usage": "/v1/usage?user=user99",
}


def main() -> None:
    options = read_options(__doc__, jobs=200_000, requests=60, repeats=3, only="")
    result: dict[str, dict[int, dict[str, Any]]] = {}
    with database_server() as postgres, tempfile.TemporaryDirectory() as data, cluster() as url:
        for name, database_url in (("sqlite", None), ("postgresql", postgres)):
            if options.only in ("", name):
                args = api_args(Path(data, name), database_url)
                deploy_api(args, dispatchers=1)
                make_videos(url, 1)
                with httpx2.Client(base_url=url, trust_env=False, timeout=60) as client:
                    result[name] = _measure(client, args, options)
                serve.delete(API)
    if not options.only:
        facts = {"jobs_per_user": JOBS_PER_USER, "reports": REPORTS, "polls": POLLS, **vars(options)}
        save("control_plane_history", {**facts, "cases": result}, packages=("ray", "sqlalchemy"))


def _measure(client: httpx2.Client, args: ApiArgs, options: Any) -> dict[int, dict[str, Any]]:
    database = open_database(args.database_url)
    original = client.get("/v1/videos").json()["first_id"]
    users = (f"user{number}" for number in range(1, 99))
    result: dict[int, dict[str, Any]] = {}
    for numbers in (range(options.jobs // 10), range(options.jobs // 10, options.jobs)):
        copy_job(database, original, numbers)
        rounds = [{name: _time_requests(client, path, options.requests) for name, path in REQUESTS.items()} for _ in range(options.repeats)]
        erasures = [_time_erasure(client, args, next(users), "--no-rewrite") for _ in range(options.repeats)]
        slowest_poll = _time_polls_beside_reports(client)
        rewriting, slowest_beside_rewrite = _time_erasure(client, args, next(users))
        result[numbers.stop] = {
            "milliseconds": {name: statistics.median(each[name] for each in rounds) for name in REQUESTS},
            "erasure": statistics.median(cpu for cpu, _ in erasures),
            "slowest creation": max(slowest for _, slowest in erasures),
            "slowest poll": slowest_poll,
            "erasure with rewrite": rewriting,
            "slowest creation with rewrite": slowest_beside_rewrite,
        }
        sys.stdout.write(f"{database.engine.name}, {numbers.stop}: {json.dumps(result[numbers.stop])}\n")
        sys.stdout.flush()
    database.close()
    return result


def copy_job(database: Database, original: str, numbers: range) -> None:
    """Copy a completed job's rows. Each end user's jobs are spread over all of these."""
    first_user = numbers.start // JOBS_PER_USER
    users = len(numbers) // JOBS_PER_USER
    began = time.time() - 2 * DAY
    for some in batched(numbers, JOBS_AT_ONCE, strict=False):
        counter = select(cast(literal(some[0]), BigInteger).label("n")).cte("counter", recursive=True)
        counter = counter.union_all(select(counter.c.n + 1).where(counter.c.n < some[-1]))
        number = counter.c.n
        video = "video_" + cast(10**9 + number * 2_654_435_761 % (9 * 10**9), Text) + "0" * 22  # scattered, as random ids are
        own: dict[str, Any] = dict.fromkeys(("created_at", "started_at", "completed_at", "ended_at"), began + number * 0.1)
        own["idempotency_key"] = video
        own |= {"id": video, "job": video, "day": literal(int(began // DAY)), "end_user": "user" + cast(first_user + number % users, Text)}
        with database.write(durable=False) as connection:
            if database.engine.name == "sqlite":
                connection.exec_driver_sql("PRAGMA cache_size = -500000")
            for key in (jobs.c.id, ended_jobs.c.id, ended_steps.c.job):
                table = key.table
                copies = select(*(own.get(column.name, column) for column in table.c)).join_from(table, counter, true())
                connection.execute(insert(table).from_select(list(table.c), copies.where(key == original)))
    if database.engine.name == "postgresql":  # or autovacuum would do it during the measurement
        with database.engine.connect().execution_options(isolation_level="AUTOCOMMIT") as connection:
            connection.exec_driver_sql("SET statement_timeout = 0")
            connection.exec_driver_sql("VACUUM ANALYZE")


def _cpu_seconds(*kinds: str) -> float:
    used = 0.0
    for kind, process in processes():
        with suppress(psutil.Error):
            used += sum(process.cpu_times()[:4]) if kind in kinds else 0.0
    return used


def _time_requests(client: httpx2.Client, path: str, requests: int) -> float:
    """Return the CPU milliseconds of one request in the ingress and in PostgreSQL."""
    client.get(path).raise_for_status()
    before = _cpu_seconds(INGRESS, "postgres")
    for _ in range(requests):
        client.get(path).raise_for_status()
    return round(1000 * (_cpu_seconds(INGRESS, "postgres") - before) / requests, 2)


def _time_erasure(client: httpx2.Client, args: ApiArgs, user: str, *options: str) -> tuple[float, float]:
    """Return the CPU seconds of the command and of PostgreSQL, and the seconds of the slowest creation of a job meanwhile."""
    config = args.folder.with_suffix(".yaml")
    storage = {"families": [{"name": "miniature"}], "data": str(args.folder), "database": args.database}
    config.write_text(json.dumps({"applications": [{"import_path": API_BUILDER, "args": storage}]}), encoding="utf-8")
    command = [str(Path(sys.executable).with_name("aiprod")), "tenants", "erase", "local", "--user", user, "--yes", "--config", str(config)]

    def used() -> float:
        return sum(resource.getrusage(resource.RUSAGE_CHILDREN)[:2]) + _cpu_seconds("postgres")

    before = used()
    seconds = [0.0]
    with ThreadPoolExecutor(1) as thread:
        erasing = thread.submit(subprocess.run, [*command, *options], check=True, stdout=subprocess.DEVNULL)
        while not erasing.done():
            answer = client.post("/v1/videos", json=new_video())
            if answer.status_code != HTTPStatus.SERVICE_UNAVAILABLE or options:  # a rewrite may outlast the server's patience
                answer.raise_for_status()
            seconds.append(answer.elapsed.total_seconds())
            time.sleep(0.2)
    erasing.result()
    return round(used() - before, 2), round(max(seconds), 3)


def _time_polls_beside_reports(client: httpx2.Client) -> float:
    """Return the seconds of the slowest poll, after the clients of some reports have left."""

    def abandon(_: int) -> None:
        with suppress(httpx2.TimeoutException):
            client.get("/v1/analytics", timeout=0.5)

    with ThreadPoolExecutor(REPORTS) as threads:
        list(threads.map(abandon, range(REPORTS)))
    return round(max(client.get(f"/v1/videos/{VIDEO}").raise_for_status().elapsed.total_seconds() for _ in range(POLLS)), 3)
