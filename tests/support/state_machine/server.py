"""The real API, dispatchers, replicas, moderator, database and store around the traced stages, and what can go wrong with them."""

import asyncio
import errno
import os
import shutil
from contextlib import asynccontextmanager, suppress
from itertools import cycle

import httpx2
import obstore
import pytest
from sqlalchemy import update

from aiprod_components.media import images, uploads
from aiprod_components.miniature import SHIPPED_WEIGHTS
from aiprod_components.stages import stages_of
from deployments.config.defaults import API, INGRESS, MODERATOR, SHARED
from deployments.config.settings import SharedArgs
from deployments.jobs.tables import is_claimed, jobs
from deployments.moderation.moderator import Moderator
from deployments.replica.replica import SharedReplica, StageReplica
from deployments.service.parsing.request_reader import RequestReader
from deployments.storage.artifacts import DATABASE_MARKER_KEY
from testbed.servers.one_process import args_of
from testbed.servers.serve_stand_in import ServeStandIn
from tests.support.components.media.fixtures import read_here
from tests.support.deployments.api.databases import add_empty_database
from tests.support.state_machine.traced import SamplerStandIn, traced_family

TENANTS = ("alice", "bob", "carol")
LORA = "mine"
LORA_VERSIONS = ("camera_dolly_in", "camera_dolly_out", "camera_static")
# Leases expire only when a test says so, and no job runs out of attempts.
DISPATCHER = {"slots": 3, "lease_seconds": 600, "max_attempts": 100, "refused_seconds": 0.2}
# The server's pauses, shortened to suit steps of milliseconds.
SHORT_PAUSES = {
    "batches.feeder": {"POLL_SECONDS": 0.2},
    "batches.pauses": {"BATCH_PAUSE": 0.1, "MAX_BATCH_PAUSE": 0.4},
    "dispatcher.dispatcher": {"POLL_SECONDS": 0.1, "FLUSH_SECONDS": 0.1},
    "dispatcher.maintenance": {"REAP_SECONDS": 0.2, "SWEEP_SECONDS": 0.3},
    "dispatcher.retry_rules": {"WAIT_SECONDS": 0.1, "LOST_REPLICA_SECONDS": 0.02, "MAX_SECONDS": 0.2},
    "scheduling.policy": {"SLICE_SECONDS": 0.01, "LINGER_SECONDS": 0.02},
    "service.watcher": {"POLL_SECONDS": 0.05},
    "replica.sampler_checkpoints": {"INTERVAL_SECONDS": 0.015},
    "replica.progress": {"REPORT_SECONDS": 0.02},
    "replica.reporter": {"MIN_REPORTED_SECONDS": 0.04},
}


class DiskStandIn:
    """Lets the artifact folder's disk say that it is full, or refuse writes, or both. The database still writes."""

    def __init__(self, patch):
        self.says_full = False
        self.refuses = False
        self._statvfs = os.statvfs
        patch.setattr(os, "statvfs", self._measure)
        for name in ("put", "copy"):
            patch.setattr(obstore, name, self._guard(getattr(obstore, name)))

    def _measure(self, path):
        disk = self._statvfs(path)
        return os.statvfs_result((*disk[:3], 0, 0, *disk[5:])) if self.says_full else disk

    def _guard(self, write):
        def guarded(*arguments, **named):
            if self.refuses:
                raise OSError(errno.ENOSPC, "No space left on device (os error 28)")
            return write(*arguments, **named)

        return guarded


class TracedServer:
    """`http` has a client for each tenant. `pools` are the deployments of the stages and the moderator."""

    def __init__(self, folder, patch, settings):
        self._loras = folder / "loras"
        self._loras.mkdir(parents=True)
        self._versions = cycle(LORA_VERSIONS)
        self.install_next_lora()
        self.family = traced_family(self._loras)
        self.cluster = ServeStandIn()
        self.disk = DiskStandIn(patch)
        add_empty_database(folder)
        settings = {"families": [args_of(self.family)], "keys": True, "retention_hours": 24, "rate": "100000/second", **settings}
        self.api = self.cluster.make_api(folder, RequestReader({self.family.name: self.family}), **settings)
        self.storage = self.api.storage
        self.keys = {tenant: self.api.key(tenant) for tenant in TENANTS}
        self.http = {tenant: self._client(tenant) for tenant in TENANTS}
        self.pools = []
        self._copies = 0

    def _client(self, tenant):
        headers = {"authorization": f"Bearer {self.keys[tenant]}"}
        return httpx2.AsyncClient(transport=httpx2.ASGITransport(self.api.app), base_url="http://127.0.0.1", headers=headers)

    def deploy(self, *, shared, copies, **config):
        """Start so many `copies` of the dispatcher and of each replica. `config` changes the dispatchers'."""
        cluster = self.cluster
        self._copies = copies
        name = self.family.name
        stages = stages_of(self.family)
        self.pools = [cluster.share(name, stages)] if shared else [cluster.deployment(name, stage) for stage in stages]
        if self.api.args.moderation is not None:
            self.pools.append(cluster.deployment(API, MODERATOR))
        cluster.deployment(API, INGRESS).start(self.api.service, asyncio.get_running_loop())
        for _ in range(copies):
            for pool in self.pools:
                self.start_replica(pool)
            self.start_dispatcher(**config)

    def start_replica(self, pool):
        args = self.api.args
        if pool.name == MODERATOR:
            pool.start(Moderator(args))
        elif pool.name == SHARED:
            pool.start(SharedReplica(SharedArgs(families=args.families), self.cluster))
        else:
            pool.start(StageReplica(args.families[0], pool.name, self.cluster))

    def check_replicas(self):
        """Do what Serve's controller does in each period: check the replicas' health, and replace those that are gone."""
        for pool in self.pools:
            pool.stop_unhealthy()
            for _ in range(self._copies - len(pool.serving)):
                self.start_replica(pool)

    def samplers(self):
        """Return the process of each denoiser and refiner that serves."""
        processes = [process for pool in self.pools if pool.name != MODERATOR for process in pool.serving]
        return {each.stage: process for process in processes for each in process.instance._stages if isinstance(each.stage, SamplerStandIn)}

    def start_dispatcher(self, **config):
        for process in self.cluster.dispatchers.processes:
            if not process.is_serving:  # a real process takes its connections with it
                process.instance.storage.database.close()
        self.cluster.start_dispatcher(self.api.args, **DISPATCHER | config)

    def install_next_lora(self):
        version = next(self._versions)
        copied = shutil.copy(SHIPPED_WEIGHTS / f"loras/{version}.safetensors", self._loras / "copied")
        copied.replace(self._loras / f"{LORA}.safetensors")
        return version

    def expire_leases(self, processes):
        if owners := [process.instance.owner for process in processes]:
            self.write(update(jobs).where(is_claimed, jobs.c.owner.in_(owners)).values(lease_until=0))

    def read(self, statement):
        with self.storage.database.read() as connection:
            return connection.execute(statement).all()

    def write(self, statement):
        with self.storage.database.write(durable=False) as connection:
            connection.execute(statement)

    def stored_files(self):
        """Return the size of each file in the artifact folder by its key, as the file system sees them."""
        root = self.api.args.folder / "artifacts"
        sizes = {}
        for folder, _, names in os.walk(root):
            for file in (root / folder / name for name in names):
                with suppress(FileNotFoundError):
                    sizes[str(file.relative_to(root))] = file.stat().st_size
        del sizes[DATABASE_MARKER_KEY]
        return sizes

    def close(self):
        self.disk.refuses = False
        dispatchers = [process.instance for process in self.cluster.dispatchers.processes]
        self.cluster.shutdown()
        for each in (self, *dispatchers):
            each.storage.database.close()


@asynccontextmanager
async def traced_server(folder, *, shared=False, copies=1, pauses=SHORT_PAUSES, dispatcher=None, **settings):
    """Run a server in pools, or with a `shared` process. `settings` are fields of ApiArgs."""
    with pytest.MonkeyPatch.context() as patch:
        for module, constants in pauses.items():
            for name, seconds in constants.items():
                patch.setattr(f"deployments.{module}.{name}", seconds)
        for module in (images, uploads):
            patch.setattr(module, "read_in_sandbox", read_here)
        server = TracedServer(folder, patch, settings)
        try:
            server.deploy(shared=shared, copies=copies, **(dispatcher or {}))
            yield server
        finally:
            await asyncio.to_thread(server.close)
