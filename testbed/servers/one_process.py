"""The real API, dispatcher and replicas on the stand-in for Serve. Jobs run when a test asks for it."""

import asyncio
import threading
import time
from pathlib import Path
from typing import Any

from sqlalchemy import select

from aiprod_components.families.base import Family
from aiprod_components.stages import stages_of
from deployments.config.settings import FamilyArgs, SharedArgs
from deployments.jobs.tables import jobs, kept_steps, result_owners
from deployments.messages.envelope import Envelope
from deployments.messages.orders import Order
from deployments.replica.replica import Replica, SharedReplica, StageReplica
from deployments.results.index import STEPS_PREFIX, Key, ResultIndex, Role
from deployments.service.parsing.request_reader import RequestReader
from testbed.servers.api import make_api
from testbed.servers.serve_stand_in import ServeStandIn

# diffusers patches torch for the whole process while it loads. Two loads at once would leave that patch in place.
_loading = threading.Lock()


def args_of(family: Family) -> FamilyArgs:
    """Return args that make this very family."""

    class Made(FamilyArgs):
        def make(self) -> Family:
            return family

    return Made(name=family.name)


class Replicas(dict[str, Replica]):
    """The replicas of a family by their stages, each loaded at its first use. With `shared`, one replica has all stages.

    They keep their weights from one server to the next, so only one server may use their `cluster` at a time.
    """

    def __init__(self, family: Family, *, shared: bool = False) -> None:
        self.family = family
        self.args = args_of(family)
        self.cluster = ServeStandIn()
        self._is_shared = shared
        if shared:
            replica = SharedReplica(SharedArgs(families=[self.args]), self.cluster)
            self.update(dict.fromkeys(stages_of(family), replica))

    def __missing__(self, stage: str) -> Replica:
        with _loading:
            return self.get(stage) or self.setdefault(stage, StageReplica(self.args, stage, self.cluster))

    def deploy(self) -> None:
        """Serve all stages until the cluster is shut down."""
        if self._is_shared:
            self.cluster.share(self.family.name, stages_of(self.family)).start(self)
            return
        for stage in stages_of(self.family):
            self.cluster.deployment(self.family.name, stage).start(self)

    async def run(self, order: Order, /, **inputs: Any) -> Envelope:
        return await self[order.call.stage].run(order, **inputs)

    async def fingerprint(self, family: str) -> str:
        return self.family.fingerprint

    def sampler_steps(self) -> int:
        return sum(asyncio.run(replica.steps()) for stage, replica in self.items() if stage.startswith("denoiser"))


class OneProcess:
    """A server with its data in a folder, which has a dispatcher only during `run`. `settings` are fields of ApiArgs."""

    def __init__(self, folder: Path, replicas: Replicas, **settings: Any) -> None:
        reader = RequestReader({replicas.family.name: replicas.family})
        self.api = make_api(folder, reader, families=[replicas.args], **settings)
        self.client = self.api.client()
        self._replicas = replicas

    def post(self, path: str, body: dict[str, Any] | None = None) -> dict[str, Any]:
        answer = self.client.post(f"/v1/videos{path}", json=body)
        assert answer.status_code == 200, answer.text
        return answer.json()

    def make(self, body: dict[str, Any]) -> dict[str, Any]:
        return self.run(self.post("", body))

    def finish(self, draft: dict[str, Any]) -> dict[str, Any]:
        return self.run(self.post(f"/{draft['id']}/finish"))

    def run(self, video: dict[str, Any]) -> dict[str, Any]:
        """Run the queued jobs until this video's has ended, and return the video."""
        cluster = self._replicas.cluster
        self._replicas.deploy()
        try:
            cluster.start_dispatcher(self.api.args, slots=1, lease_seconds=600)
            while (job := self.api.storage.jobs.get(video["id"])) and job.completed_at is None:
                time.sleep(0.05)
        finally:
            cluster.shutdown()
        return self.client.get(f"/v1/videos/{video['id']}").json()

    def empty_result_cache(self) -> None:
        """Forget all results, whole videos too, except those that a draft needs or a queued job has inherited."""
        storage = self.api.storage
        owners = result_owners.c
        is_live = owners.job.in_(select(jobs.c.id).where(jobs.c.completed_at.is_(None)))
        with storage.database.read() as connection:
            held = connection.execute(select(owners.scope, owners.identity).where((owners.role == Role.LASTING) | is_live))
            needed = {file for key in held for file in Key(*key).files}
            indexed = set(connection.scalars(select(kept_steps.c.location)))
        ResultIndex(storage.database).forget(indexed - needed)
        storage.artifacts.delete(*set(storage.artifacts.keys_under(STEPS_PREFIX)) - needed)
