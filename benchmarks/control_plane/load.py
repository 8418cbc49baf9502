"""Ten times the usual load on PostgreSQL: the memory of each process, and whether a job is lost; writes results/control_plane_load.json.

python -m benchmarks.control_plane load [--jobs 20000 --waiting 100000 --watchers 2000]

The watchers stream the events of the last of the jobs, from the start on.
"""

import asyncio
import json
import sys
import tempfile
import time
from collections import Counter
from contextlib import AsyncExitStack
from itertools import cycle
from pathlib import Path
from typing import Any

import httpx2
from sqlalchemy import func, select

from benchmarks.control_plane.costs import database_server
from benchmarks.control_plane.queue import TENANTS, fill
from benchmarks.control_plane.server import api_args, cluster, deploy_api, private_bytes
from benchmarks.measuring import read_options, save
from deployments.jobs.records import COMPLETED
from deployments.jobs.tables import jobs
from deployments.storage.artifacts import file_key
from deployments.storage.stores import Storage, open_storage

CONNECTING = 16  # watchers at once: an ingress that gets more than it has CPU time for answers 503
SAMPLES = 5  # of the memory, after equal shares of the jobs


def main() -> None:
    options = read_options(__doc__, jobs=20_000, waiting=100_000, watchers=2000)
    with database_server() as postgres, tempfile.TemporaryDirectory() as data:
        args = api_args(Path(data), postgres).model_copy(update={"keys": True})
        storage = open_storage(args)
        ids = fill(storage, options.jobs + options.waiting)
        keys = cycle([storage.keys.create(tenant, "benchmark", ["read"], None)[0] for tenant in TENANTS])
        watched = dict(list(zip(ids[: options.jobs], keys, strict=False))[-options.watchers :])
        with cluster() as url:
            deploy_api(args, dispatchers=1)
            result = asyncio.run(
                _work(url, storage, watched, marks=ids[options.jobs // SAMPLES - 1 : options.jobs : options.jobs // SAMPLES])
            )
        result |= _account(storage, ids[: options.jobs])
    save("control_plane_load", vars(options) | result, packages=("ray", "sqlalchemy"))
    sys.stdout.write(json.dumps(result, indent=2) + "\n")


async def _work(url: str, storage: Storage, watched: dict[str, str], *, marks: list[str]) -> dict[str, Any]:
    """Watch jobs, each with its tenant's key, and note the memory whenever one of the `marks` has ended."""
    began, megabytes = time.perf_counter(), list[dict[str, int]]()
    connecting = asyncio.Semaphore(CONNECTING)

    async def watch(video_id: str, key: str) -> str:
        async with AsyncExitStack() as held:
            async with connecting:
                # A client of its own: one pool looks through all of its connections for each request.
                client = await held.enter_async_context(httpx2.AsyncClient(timeout=None, trust_env=False, verify=False))
                route, headers = f"{url}/v1/videos/{video_id}/events?previews=false", {"authorization": f"Bearer {key}"}
                answer = await held.enter_async_context(client.stream("GET", route, headers=headers))
            await answer.aread()
        if not answer.is_success:
            raise RuntimeError(f"after {time.perf_counter() - began:.0f} s a watcher got {answer.status_code}: {answer.text}")
        return json.loads(answer.text.rpartition("data: ")[2].partition("\n")[0])["status"]

    watchers = asyncio.gather(*(watch(video_id, key) for video_id, key in watched.items()))
    for mark in marks:
        while (job := await asyncio.to_thread(storage.jobs.get, mark)) is not None and job.completed_at is None:
            await asyncio.wait([watchers], timeout=1)
            if watchers.done():
                watchers.result()  # raises what a watcher has raised
        megabytes.append({kind: round(size / 1e6) for kind, size in (await asyncio.to_thread(private_bytes)).items()})
        sys.stdout.write(f"after {time.perf_counter() - began:.0f} s: {megabytes[-1]}\n")
        sys.stdout.flush()
    return {"watchers_saw": Counter(await watchers), "seconds": round(time.perf_counter() - began), "megabytes": megabytes}


def _account(storage: Storage, ids: list[str]) -> dict[str, int]:
    """Count the jobs that were completed at their first attempt and have their file, and all rows."""
    made = [job.output for each in ids if (job := storage.jobs.get(each)) and (job.status, job.attempt) == (COMPLETED, 1) and job.output]
    with storage.database.read() as connection:
        rows = connection.execute(select(func.count()).select_from(jobs)).scalar_one()
    return {"made": sum(storage.artifacts.stat(file_key(output["prefix"], "video")) is not None for output in made), "rows": rows}
