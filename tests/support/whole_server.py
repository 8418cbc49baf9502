"""The real API on its ports, with a real dispatcher, moderator and replicas on the stand-in for Serve."""

import asyncio
from contextlib import ExitStack, contextmanager
from functools import cache

import httpx2
import pytest
from ray.exceptions import RayActorError

from aiprod_client import Client
from aiprod_client.grpc_client import GrpcClient
from deployments.config.defaults import API, MODERATOR
from deployments.config.settings import FamilyArgs
from deployments.dispatcher import dispatcher as dispatching
from deployments.dispatcher import retry_rules
from deployments.moderation.moderator import Moderator
from deployments.replica import progress
from deployments.service.parsing.request_reader import RequestReader
from testbed.servers.one_process import Replicas
from tests.support.deployments.api.databases import add_empty_database
from tests.support.deployments.api.grpc.serving import serving_grpc
from tests.support.loopback import LOOPBACK
from tests.support.served import Server

SHORT = {"prompt": "a red ball", "pipeline": "ti2vid_one_stage", "size": "32x32", "num_frames": 5, "num_inference_steps": 2, "seed": 3}
LONG = {**SHORT, "num_frames": 65, "stream": True}  # chunks of 33, 24 and 8 new frames


@cache
def _shipped_replicas():
    return Replicas(FamilyArgs(name="miniature").make())


class WholeServer:
    """`runs` are the steps that were sent to replicas. Steps in `held` wait before that, and each in `lost` loses its replica once.

    `replicas` has the replica of each stage. With `keys`, `http`, `client` and `grpc` are those of tenant "a".
    """

    def __init__(self, folder, stack, replicas, config, settings):
        self.runs = []
        self.held = set()
        self.lost = set()
        self.replicas = replicas
        self.cluster = replicas.cluster
        self._stack = stack
        self._config = {"max_attempts": 2, **config}
        settings = {"rate": "100000/second", **settings, "families": [replicas.args]}
        reader = RequestReader({replicas.family.name: replicas.family})
        add_empty_database(folder)
        self.api = self.cluster.make_api(folder, reader, **settings)
        stack.callback(self.cluster.shutdown)
        stack.callback(setattr, self.cluster, "draining", False)  # the next server may have this cluster
        self._deploy()
        self.server = Server(self.api)
        self.server.start()
        stack.callback(self.server.stop)
        key = self.api.key("a") if self.api.args.keys else None
        self.grpc_address = stack.enter_context(serving_grpc(self.cluster.make_api(folder, reader, **settings)))
        self.http = self.http_of("a")
        self.client = stack.enter_context(Client(self.server.url, api_key=key))
        self.grpc = stack.enter_context(GrpcClient(self.grpc_address, api_key=key))

    def _deploy(self):
        self.cluster.on_the_way = self._intercept
        self.replicas.deploy()
        if self.api.args.moderation is not None:
            self.cluster.deployment(API, MODERATOR).start(Moderator(self.api.args))
        self._process = self.cluster.start_dispatcher(self.api.args, **self._config)

    async def _intercept(self, request):
        if request.method != "run":
            return
        step = request.arguments[0].step
        while step in self.held:
            await asyncio.sleep(0.01)
        if step in self.lost:
            self.lost.remove(step)
            raise RayActorError
        self.runs.append(step)

    @property
    def dispatcher(self):
        return self._process.instance

    def run(self, coroutine):
        """Run a coroutine in the dispatcher's event loop, and return its result."""
        return self._process.run(coroutine)

    def replace_dispatcher(self):
        self._process.stop()
        self._process = self.cluster.start_dispatcher(self.api.args, **self._config)

    def http_of(self, tenant):
        headers = {"authorization": f"Bearer {self.api.key(tenant)}"} if self.api.args.keys else {}
        return self._stack.enter_context(httpx2.Client(base_url=self.server.url, headers=headers, **LOOPBACK, timeout=120))

    def ask(self, body):
        return self.http.post("/v1/videos", json=body).raise_for_status().json()["id"]

    def ended(self, video_id):
        return self.http.get(f"/v1/videos/{video_id}", params={"wait": 100}).json()

    def make(self, body):
        return self.ended(self.ask(body))

    def files(self, video_id):
        return {key.split("/", 2)[2] for key in self.api.storage.artifacts.keys_under(f"videos/{video_id}")}


@contextmanager
def whole_server(folder, *, shared=False, loras=None, dispatcher=None, **settings):
    """Serve one family, in pools or in a `shared` process. `dispatcher` is its `user_config`, and `settings` are fields of ApiArgs.

    Every sampler step of a watched job makes a preview, and a job has two tries.
    Servers without `shared`, `loras` and `families` all use the same replicas, so a test must not change those.
    """
    if shared or loras or "families" in settings:
        (family,) = settings.get("families", [{"name": "miniature", "loras": loras and str(loras)}])
        replicas = Replicas(FamilyArgs.model_validate(family).make(), shared=shared)
    else:
        replicas = _shipped_replicas()
    with pytest.MonkeyPatch.context() as patch, ExitStack() as stack:
        for module, name in ((dispatching, "POLL_SECONDS"), (dispatching, "FLUSH_SECONDS"), (retry_rules, "LOST_REPLICA_SECONDS")):
            patch.setattr(module, name, 0.02)
        patch.setattr(progress, "REPORT_SECONDS", 0)
        yield WholeServer(folder, stack, replicas, dispatcher or {}, settings)
