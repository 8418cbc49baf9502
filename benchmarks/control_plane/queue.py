"""What the database does for a job, with 100 and with 100,000 others waiting; writes results/control_plane_queue.json.

python -m benchmarks.control_plane queue [--long 100000 --repeats 100]
"""

import asyncio
import json
import secrets
import statistics
import sys
import tempfile
import time
from collections import defaultdict
from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import replace
from itertools import cycle, islice
from pathlib import Path

from sqlalchemy import insert

from benchmarks.control_plane.costs import database_server
from benchmarks.control_plane.server import FAMILY, api_args, new_video
from benchmarks.measuring import read_options, save
from deployments.jobs.admission import INITIAL_VALUES
from deployments.jobs.records import Claim, NewJob
from deployments.jobs.tables import jobs
from deployments.scheduling.job_priority import JobClass
from deployments.service.new_job import new_job
from deployments.service.parsing.body import Body
from deployments.service.parsing.request_reader import RequestReader
from deployments.service.queue_positions import QueuePositions
from deployments.storage.stores import Storage, open_storage

SHORT, TENANTS, WATCHED = 100, [f"tenant{number}" for number in range(10)], 100


def main() -> None:
    options = read_options(__doc__, long=100_000, repeats=100)
    result: dict[str, dict[int, dict[str, float]]] = {}
    with database_server() as postgres, tempfile.TemporaryDirectory() as data:
        for name, url in (("sqlite", None), ("postgresql", postgres)):
            storage, result[name] = open_storage(api_args(Path(data, name), url)), {}
            watched = fill(storage, SHORT)[-WATCHED:]
            result[name][SHORT] = asyncio.run(_measure(storage, watched, repeats=options.repeats))
            watched = fill(storage, options.long - SHORT)[-WATCHED:]
            result[name][options.long] = asyncio.run(_measure(storage, watched, repeats=options.repeats))
            storage.database.close()
    save("control_plane_queue", {"watched": WATCHED, "milliseconds": result}, packages=("sqlalchemy",))
    sys.stdout.write(json.dumps(result, indent=2) + "\n")


def new_jobs() -> Iterator[NewJob]:
    """Yield jobs as an ingress would store them, of one tenant after the other, each with a seed of its own."""
    family = FAMILY.make()
    first = new_job(RequestReader({family.name: family}).read(Body(new_video(), is_json=True)), tenant="")[0]
    for seed, tenant in enumerate(cycle(TENANTS)):
        yield replace(first, id=f"video_{secrets.token_hex(16)}", tenant=tenant, record={**first.record, "seed": seed})


def fill(storage: Storage, number: int) -> list[str]:
    """Add jobs to the queue past its admission, and return their ids in their order."""
    ids: list[str] = []
    new = islice(new_jobs(), number)
    while page := list(islice(new, 1000)):
        times = [dict.fromkeys(("created_at", "not_before", "rank"), time.time()) for _ in page]
        with storage.database.write(durable=False) as connection:
            connection.execute(insert(jobs), [vars(job) | INITIAL_VALUES | at for job, at in zip(page, times, strict=True)])
        ids += [job.id for job in page]
    return ids


async def _measure(storage: Storage, watched: list[str], *, repeats: int) -> dict[str, float]:
    """Return the median milliseconds of each operation. A job is created for each that ends, so the queue keeps its length."""
    store, places, times = storage.jobs, QueuePositions(storage.jobs), defaultdict[str, list[float]](list)

    @contextmanager
    def timed(name: str) -> Iterator[None]:
        began = time.perf_counter()
        yield
        times[name].append(time.perf_counter() - began)

    with timed("count"):
        store.queue_order()
    for new in islice(new_jobs(), repeats):
        with timed("create"):
            job, _ = store.create(new)
        with timed("place"):
            await places.find([job])
        with timed("claim"):
            (turn,) = store.poll_queue({job_class: {FAMILY.name: 1} for job_class in JobClass}, frozenset()).turns
            (claimed,) = store.claim_turn(turn, "benchmark", 60, frozenset())
        with timed("finish"):
            store.finish(Claim.of(claimed), {}, [], None)
        watched = [*watched[1:], job.id]
        with timed("watch"):
            store.changed(dict.fromkeys(watched, 1))
    return {name: round(1000 * statistics.median(each), 2) for name, each in times.items()}
