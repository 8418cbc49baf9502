"""The real API, job runs and replicas in this process, without Ray. Jobs run when a test asks for it."""

import asyncio
from contextlib import closing
from pathlib import Path
from types import SimpleNamespace
from typing import Any

from deployments.dispatcher.job_files import JobFiles

from aiprod_components.families.base import Family
from aiprod_components.stage_table import STAGES
from deployments.jobs.records import Claim
from deployments.messages.orders import KeptStep, Order, Report, Wanted
from deployments.service.reading.request_reader import RequestReader
from deployments.stage.replica import Replica
from testbed.servers.api import make_api
from testbed.servers.responses import Response


class Replicas(dict[str, Replica]):
    """A replica for each stage of a family, loaded at its first use."""

    def __init__(self, family: Family) -> None:
        self.family = family

    def __missing__(self, stage: str) -> Replica:
        self[stage] = Replica(stage, [(self.family, stage)])
        return self[stage]

    def sampler_steps(self) -> int:
        return sum(asyncio.run(replica.steps()) for stage, replica in self.items() if stage.startswith("denoiser"))


class OneProcess:
    """A server with its data in a folder. `settings` are fields of ApiArgs. It stands in for the dispatcher's loops and Serve's handles."""

    def __init__(self, folder: Path, replicas: Replicas, **settings: Any) -> None:
        family = replicas.family
        self.api, self._replicas = make_api(folder, RequestReader({family.name: family}), **settings), replicas
        self.client, self._files = self.api.client(), JobFiles(self.api.args, {family.name: family}, self.api.storage)

    def post(self, path: str, body: dict[str, Any] | None = None) -> dict[str, Any]:
        answer = self.client.post(f"/v1/videos{path}", json=body)
        assert answer.status_code == 200, answer.text
        return answer.json()

    def make(self, body: dict[str, Any]) -> dict[str, Any]:
        return self.run(self.post("", body))

    def finish(self, draft: dict[str, Any]) -> dict[str, Any]:
        return self.run(self.post(f"/{draft['id']}/finish"))

    def run(self, video: dict[str, Any]) -> dict[str, Any]:
        """Run the next job, which is this video's, and return the video."""
        with closing(asyncio.new_event_loop()) as loop:
            loop.run_until_complete(self._run())
        return self.client.get(f"/v1/videos/{video['id']}").json()

    def empty_step_cache(self) -> None:
        self.api.storage.kept.forget_location("")
        self.api.storage.artifacts.delete_under("steps")

    async def _run(self) -> None:
        job, handles = self.api.claim(), dict.fromkeys(STAGES, SimpleNamespace(run=self))
        run = self._files.planner.plan(job, self._replicas.family.fingerprint, handles=handles)
        kept = run.pin()
        assert kept is not None
        self._files.finish(Claim.of(job), run, await run.walk(kept))
        await asyncio.gather(*asyncio.all_tasks() - {asyncio.current_task()})

    def remote(self, order: Order, **inputs: Any) -> Response:
        async def work() -> Any:
            replica: Any = self._replicas[order.call.stage]
            replica._dispatcher = self
            return await replica.run(order, **{name: each if isinstance(each, KeptStep) else await each for name, each in inputs.items()})

        return Response(work())

    async def handle(self) -> Any:
        async def report(*reports: Report) -> Wanted:
            self._files.record(reports)
            return Wanted.RESULT

        return SimpleNamespace(report=SimpleNamespace(remote=report))
