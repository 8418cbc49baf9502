"""Jobs that tenants create and claim in a second when commits are slow; writes results/control_plane_tenants.json.

python -m benchmarks.control_plane tenants [--tenants 8 --dispatchers 2 --delay 20 --seconds 8]

Each commit waits for a synchronous standby that applies it `delay` milliseconds late, and holds all
of its locks meanwhile. Each tenant creates one job after the other, while dispatchers' claim loops
take them. For comparison, every transaction that writes first takes one lock that all share.
"""

import asyncio
import json
import multiprocessing
import statistics
import sys
import tempfile
import time
from collections import Counter
from concurrent.futures import ProcessPoolExecutor
from dataclasses import dataclass, replace
from pathlib import Path
from typing import Any

from sqlalchemy import Connection, event

from benchmarks.control_plane.costs import DURABLE, postgres_programs
from benchmarks.control_plane.queue import new_jobs
from benchmarks.control_plane.server import AT_ONCE, FAMILY, api_args
from benchmarks.measuring import read_options, save
from deployments.config.settings import ApiArgs, DispatcherConfig
from deployments.dispatcher.claim_loop import ClaimLoop
from deployments.dispatcher.known_stages import StageAvailability
from deployments.jobs.records import Job
from deployments.jobs.tenants import Tenant
from deployments.scheduling.job_priority import JobPriority
from deployments.storage.stores import Storage, open_storage
from testbed.servers.postgres import delayed_commits, running_postgres

CASES = {"one lock for all": True, "a lock for each tenant": False}
WARM_UP_SECONDS = 5.0
WAKE_SECONDS = 0.02  # in place of the ingress's call for each job


@dataclass(frozen=True)
class Run:
    """One case. Jobs count from `start` to `end`, by `time.monotonic`."""

    args: ApiArgs
    has_one_lock: bool
    start: float
    end: float

    def open(self) -> Storage:
        storage = open_storage(self.args)
        if self.has_one_lock:
            event.listen(storage.database.engine, "begin", _lock_all)
        return storage

    def counts_now(self) -> bool:
        return self.start <= time.monotonic() < self.end


def main() -> None:
    options = read_options(__doc__, tenants=8, dispatchers=2, delay=20, seconds=8.0)
    programs = postgres_programs()
    tenants = [f"tenant{number}" for number in range(options.tenants)]
    next(new_jobs())  # imports what all processes need
    cases: dict[str, Any] = {}
    with (
        running_postgres(programs, **DURABLE | {"synchronous_commit": "remote_apply"}) as postgres,
        delayed_commits(programs, postgres, milliseconds=options.delay),
        tempfile.TemporaryDirectory() as data,
    ):
        for name, has_one_lock in CASES.items():
            schema = f"case{len(cases)}"
            args = api_args(Path(data, schema), postgres.create_schema(schema))
            write_seconds = _add_tenants(args, tenants)
            start = time.monotonic() + WARM_UP_SECONDS
            run = Run(args, has_one_lock, start, start + options.seconds)
            rates = _measure(run, tenants, dispatchers=options.dispatchers)
            cases[name] = {"write_ms": round(1000 * write_seconds, 1), **rates}
    save("control_plane_tenants", {**vars(options), "cases": cases}, packages=("sqlalchemy",))
    sys.stdout.write(json.dumps(cases, indent=2) + "\n")


def _add_tenants(args: ApiArgs, tenants: list[str]) -> float:
    """Lift the tenants' limits, since no job ends here. Return the median seconds of these writes."""
    storage = open_storage(args)
    times: list[float] = []
    for tenant in tenants:
        began = time.perf_counter()
        storage.tenants.put(Tenant(tenant, max_running=1_000_000))
        times.append(time.perf_counter() - began)
    storage.database.close()
    return statistics.median(times)


def _measure(run: Run, tenants: list[str], *, dispatchers: int) -> dict[str, float]:
    """Return the jobs a second that were created and claimed, and the claims of single tenants."""
    with ProcessPoolExecutor(len(tenants) + dispatchers, multiprocessing.get_context("fork")) as processes:
        creating = [processes.submit(_create, run, tenant) for tenant in tenants]
        claiming = [processes.submit(_claim, run, f"dispatcher{number}") for number in range(dispatchers)]
        claimed = sum((each.result() for each in claiming), Counter[str]())
        counts = {
            "created": sum(each.result() for each in creating),
            "claimed": claimed.total(),
            "fewest": min(claimed[tenant] for tenant in tenants),
            "most": max(claimed[tenant] for tenant in tenants),
        }
    return {name: round(count / (run.end - run.start), 1) for name, count in counts.items()}


def _create(run: Run, tenant: str) -> int:
    store = run.open().jobs
    jobs = new_jobs()
    created = 0
    while time.monotonic() < run.end:
        store.create(replace(next(jobs), tenant=tenant))
        created += run.counts_now()
    return created


def _claim(run: Run, owner: str) -> Counter[str]:
    claimed = Counter[str]()

    def begin(job: Job, priority: JobPriority) -> None:
        claimed[job.tenant] += run.counts_now()
        if time.monotonic() < run.end:
            loop.free_slot(job)

    async def work() -> None:
        while time.monotonic() < run.end:
            await loop.fill_slots()
            await loop.wait(WAKE_SECONDS)

    stages = StageAvailability(families=(FAMILY.name,))
    loop = ClaimLoop(owner, run.open(), run.args.queue, stages=lambda: stages, begin=begin, on_unfinished_batch=lambda: None)
    loop.config = DispatcherConfig(slots=AT_ONCE)
    asyncio.run(work())
    return claimed


def _lock_all(connection: Connection) -> None:
    if connection.get_execution_options().get("writes"):
        connection.exec_driver_sql("SELECT pg_advisory_xact_lock(1)")
