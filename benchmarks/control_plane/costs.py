"""What a job without work costs, beside a bare chain of six Serve calls in the same run; writes results/control_plane.json.

python -m benchmarks.control_plane costs [--jobs 200 --repeats 3 --only sqlite]

What the idle server uses in the same time is subtracted. The client's own CPU time does not count, that of PostgreSQL does.
"""

import json
import statistics
import sys
import tempfile
import time
from collections.abc import Callable, Iterator, Mapping
from contextlib import contextmanager
from functools import partial
from pathlib import Path
from typing import Any

from ray import serve

from benchmarks.control_plane.deployed import INPUTS, Chain, Link
from benchmarks.control_plane.server import AT_ONCE, NO_CPUS, api_args, cluster, deploy_api, make_videos, used_by
from benchmarks.measuring import read_options, save
from deployments.config.defaults import API
from testbed.servers.postgres import find_programs, running_postgres

# The database, and the number of dispatchers.
CASES = {"sqlite": (False, 1), "postgresql": (True, 1), "postgresql, 8 dispatchers": (True, 8)}
DURABLE = {"fsync": "on", "synchronous_commit": "on", "full_page_writes": "on", "max_connections": "200"}
IDLE_SECONDS, ALONE = 5.0, 20


def main() -> None:
    options = read_options(__doc__, jobs=200, repeats=3, only="")
    result: dict[str, Any] = {}
    with database_server() as postgres, tempfile.TemporaryDirectory() as data, cluster() as url:
        links = (serve.deployment(name=f"link{each}", max_ongoing_requests=AT_ONCE, **NO_CPUS)(Link).bind() for each in range(len(INPUTS)))
        chain = serve.run(serve.deployment(**NO_CPUS)(Chain).bind(*links), name="chain", route_prefix=None)
        for name, (has_server, dispatchers) in CASES.items():
            if options.only in ("", name):
                folder = Path(data, "postgresql" if has_server else "sqlite")  # a store belongs to one database
                deploy_api(api_args(folder, postgres if has_server else None), dispatchers=dispatchers)
                walk = lambda jobs: chain.walk.remote(jobs, AT_ONCE).result()  # noqa: E731
                result[name] = _measure(partial(make_videos, url), walk, jobs=options.jobs, repeats=options.repeats)
                sys.stdout.write(f"{name}: {json.dumps(result[name])}\n")
                serve.delete(API)
    if not options.only:
        save("control_plane", {"jobs": options.jobs, "repeats": options.repeats, "cases": result}, packages=("ray", "sqlalchemy"))


@contextmanager
def database_server() -> Iterator[str]:
    """Run a PostgreSQL that waits for its disk, and give its URL."""
    with running_postgres(postgres_programs(), **DURABLE) as postgres:
        yield postgres.url()


def postgres_programs() -> Path:
    if (programs := find_programs()) is None:
        sys.exit("PostgreSQL is not installed; install it, as by: apt-get install postgresql")
    return programs


def _measure(make: Callable[..., None], walk: Callable[[int], None], *, jobs: int, repeats: int) -> dict[str, Any]:
    """Take turns between the server and the chain, and return the medians."""
    make(1)  # in which the stages compute
    make(4 * AT_ONCE)
    walk(4 * AT_ONCE)
    used, seconds = used_by(partial(time.sleep, IDLE_SECONDS))
    idle = {name: amount / seconds for name, amount in used.items()}
    rounds = [[_each(partial(work, jobs), jobs, idle) for work in (make, walk)] for _ in range(repeats)]
    server, chain = (
        {name: round(statistics.median(run[name] for run in runs), 2) for name in runs[0]} for runs in zip(*rounds, strict=True)
    )
    alone = _each(partial(make, ALONE, at_once=1), ALONE, idle)
    return {"server": server, "chain": chain, "alone": {name: round(value, 2) for name, value in alone.items()}}


def _each(work: Callable[[], None], jobs: int, idle: Mapping[str, float]) -> dict[str, float]:
    """Return the counts and the CPU milliseconds of one job, and the jobs a second."""
    used, seconds = used_by(work)
    own = {name: (amount - idle.get(name, 0.0) * seconds) / jobs * (1000 if name.startswith("cpu") else 1) for name, amount in used.items()}
    return {**own, "cpu": sum(value for name, value in own.items() if name.startswith("cpu")), "jobs a second": jobs / seconds}
