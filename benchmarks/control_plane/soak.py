"""Measure how the processes grow over many jobs without work, of which half are cancelled or fail; writes results/control_plane_soak.json.

python -m benchmarks.control_plane soak [--jobs 20000 --database sqlite]

Linux only. Growth is the slope of a line through the samples of the second half.
"""

import asyncio
import json
import random
import statistics
import sys
import tempfile
import time
from collections import Counter
from contextlib import ExitStack, suppress
from pathlib import Path

import httpx2

from benchmarks.control_plane.costs import database_server
from benchmarks.control_plane.deployed import FAILING_FRAMES
from benchmarks.control_plane.server import AT_ONCE, api_args, cluster, deploy_api, make_videos, new_video, private_bytes
from benchmarks.measuring import read_options, save

SAMPLES = 20
RETENTION_HOURS = 0.01  # so that expiry runs too
PATIENCE_SHARE = 0.7  # of a job's usual time, within which a client gives up


def main() -> None:
    options = read_options(__doc__, jobs=20_000, database="sqlite")
    with ExitStack() as held:
        postgres = held.enter_context(database_server()) if options.database == "postgresql" else None
        data = Path(held.enter_context(tempfile.TemporaryDirectory()))
        url = held.enter_context(cluster())
        deploy_api(api_args(data, postgres).model_copy(update={"retention_hours": RETENTION_HOURS}), dispatchers=1)
        make_videos(url, 1)  # in which the stages compute
        outcomes, samples = asyncio.run(_soak(url, options.jobs))
    result = vars(options) | {"outcomes": outcomes, "bytes a job": _growth(samples), "bytes": samples}
    save("control_plane_soak", result, packages=("ray", "sqlalchemy"))
    sys.stdout.write(json.dumps(result["bytes a job"]) + "\n")


async def _soak(url: str, jobs: int) -> tuple[Counter[str], dict[int, dict[str, int]]]:
    """Return how the jobs have ended, and the memory of each kind of process by the number of jobs so far."""
    samples: dict[int, dict[str, int]] = {}
    async with httpx2.AsyncClient(base_url=url, trust_env=False, timeout=300) as http:
        clients = _Clients(http)
        for _ in range(SAMPLES):
            await clients.send(jobs // SAMPLES)
            samples[clients.outcomes.total()] = private_bytes()
            sys.stdout.write(f"{dict(clients.outcomes)}: {samples[clients.outcomes.total()]}\n")
            sys.stdout.flush()
    return clients.outcomes, samples


def _growth(samples: dict[int, dict[str, int]]) -> dict[str, int]:
    marks = [jobs for jobs in samples if jobs >= max(samples) / 2]
    lines = {kind: statistics.linear_regression(marks, [samples[jobs][kind] for jobs in marks]) for kind in samples[marks[0]]}
    return {kind: round(line.slope) for kind, line in lines.items()}


class _Clients:
    """Clients that give up do so at a random moment, so that their jobs are in the queue, in a router or in a stage."""

    def __init__(self, http: httpx2.AsyncClient) -> None:
        self.outcomes = Counter[str]()
        self._http = http
        self._random = random.Random(0)
        self._usual_seconds = 1.0

    async def send(self, jobs: int) -> None:
        ways = (*[self._complete] * 5, self._fail, self._fail, self._cancel, self._delete, self._leave)
        numbers = iter(range(jobs))

        async def client() -> None:
            for number in numbers:
                outcome = await ways[number % len(ways)]()
                self.outcomes[outcome] += 1

        await asyncio.gather(*(client() for _ in range(AT_ONCE)))

    async def _complete(self) -> str:
        began = time.monotonic()
        (await self._http.post("/v1/videos/sync", json=new_video())).raise_for_status()
        self._usual_seconds = time.monotonic() - began
        return "completed"

    async def _fail(self) -> str:
        answer = await self._http.post("/v1/videos/sync", json=new_video() | {"num_frames": FAILING_FRAMES})
        return "completed" if answer.is_success else "failed"

    async def _cancel(self) -> str:
        answer = await self._http.post(f"/v1/videos/{await self._create_and_wait()}/cancel")
        return "cancelled" if answer.is_success else "completed"

    async def _delete(self) -> str:
        (await self._http.delete(f"/v1/videos/{await self._create_and_wait()}")).raise_for_status()
        return "deleted"

    async def _leave(self) -> str:
        with suppress(httpx2.TimeoutException):
            (await self._http.post("/v1/videos/sync", json=new_video(), timeout=self._timeout())).raise_for_status()
            return "completed"
        return "left"

    async def _create_and_wait(self) -> str:
        created = (await self._http.post("/v1/videos", json=new_video())).raise_for_status()
        await asyncio.sleep(self._timeout())
        return created.json()["id"]

    def _timeout(self) -> float:
        return self._random.uniform(0.1, PATIENCE_SHARE) * self._usual_seconds
