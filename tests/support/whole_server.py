"""the real API, dispatcher, moderator and replicas of the miniature in this process; only Ray Serve's handles are stood in for"""

import asyncio
import threading
from contextlib import ExitStack, contextmanager
from functools import cache
from types import SimpleNamespace

import httpx2
import pytest
from ray.exceptions import RayActorError

from aiprod_client import Client
from aiprod_client.grpc_client import GrpcClient
from aiprod_components.stages import stages_of
from deployments.config.families import load_families
from deployments.config.settings import ApiArgs, FamilyArgs
from deployments.dispatcher import dispatcher as dispatching
from deployments.dispatcher import retry_rules
from deployments.moderation.moderator import Moderator
from deployments.service.reading.request_reader import RequestReader
from deployments.stage import progress, replica
from testbed.servers.api import make_api
from testbed.servers.responses import Response
from tests.support.api.databases import add_empty_database
from tests.support.api.grpc.serving import serving_grpc
from tests.support.deployments.stages_here import stand_in_for_serve
from tests.support.loopback import LOOPBACK
from tests.support.served import Server

SHORT = {"prompt": "a red ball", "pipeline": "ti2vid_one_stage", "size": "32x32", "num_frames": 5, "num_inference_steps": 2, "seed": 3}
LONG = {**SHORT, "num_frames": 65, "stream": True}  # chunks of 33, 24 and 8 new frames


class _Dispatchers:
    """Stands for the handle by which replicas report, and dispatchers wake ingresses."""

    current = None

    async def handle(self):
        ask = {name: SimpleNamespace(remote=getattr(self.current, name)) for name in ("report", "is_over")}
        return SimpleNamespace(**ask, broadcast=lambda *_: SimpleNamespace(results_async=lambda: asyncio.sleep(0)))


DISPATCHERS = _Dispatchers()


@cache
def _replica(family, stage):
    return replica.StageReplica(FamilyArgs.model_validate_json(family), stage)


class WholeServer:
    """`runs` are the steps that were begun. Steps in `held` wait, and each in `lost` loses its replica once."""

    def __init__(self, folder, stack, patch, settings):
        self.runs, self.held, self.lost = [], set(), set()
        settings = {"families": [{"name": "miniature"}], "rate": "100000/second", **settings}
        args = ApiArgs.model_validate(settings)
        (family,) = load_families(args).families.values()
        reader = RequestReader({family.name: family})
        add_empty_database(folder)
        self.api = make_api(folder, reader, **settings)
        stages = {name: self._handle(lambda name=name: _replica(args.families[0].model_dump_json(), name)) for name in stages_of(family)}
        stand_in_for_serve(patch, lambda: stages, [family.name])
        moderator = args.moderation and Moderator(self.api.args)
        self._moderator = moderator and self._handle(lambda: moderator)
        self._loop = asyncio.new_event_loop()
        thread = threading.Thread(target=self._loop.run_forever)
        thread.start()
        for end in (thread.join, lambda: self._loop.call_soon_threadsafe(self._loop.stop), lambda: self._wait(self._stop())):
            stack.callback(end)
        self._wait(self._start())
        self.server = Server(self.api)
        self.server.start()
        stack.callback(self.server.stop)
        self.http = stack.enter_context(httpx2.Client(base_url=self.server.url, **LOOPBACK, timeout=120))
        self.client = stack.enter_context(Client(self.server.url))
        self.grpc = stack.enter_context(GrpcClient(stack.enter_context(serving_grpc(make_api(folder, reader, **settings)))))

    def _handle(self, find):
        async def run(order, **inputs):
            there = {name: await each if isinstance(each, Response) else each for name, each in inputs.items()}
            while order.step in self.held:
                await asyncio.sleep(0.01)
            if order.step in self.lost:
                self.lost.remove(order.step)
                raise RayActorError
            self.runs.append(order.step)
            return await find().run(order, **there)

        return SimpleNamespace(
            run=SimpleNamespace(remote=lambda order, **inputs: Response(run(order, **inputs))),
            fingerprint=SimpleNamespace(remote=lambda family: find().fingerprint(family)),
        )

    def _wait(self, work):
        return asyncio.run_coroutine_threadsafe(work, self._loop).result(120)

    async def _start(self):
        DISPATCHERS.current = dispatching.Dispatcher(self.api.args, self._moderator)
        await DISPATCHERS.current.reconfigure({"max_attempts": 2})

    async def _stop(self):
        await DISPATCHERS.current.__del__()

    def replace_dispatcher(self):
        self._wait(self._stop())
        self._wait(self._start())

    def ask(self, body):
        return self.http.post("/v1/videos", json=body).raise_for_status().json()["id"]

    def ended(self, video_id):
        return self.http.get(f"/v1/videos/{video_id}", params={"wait": 100}).json()

    def make(self, body):
        return self.ended(self.ask(body))

    def files(self, video_id):
        return {key.split("/", 2)[2] for key in self.api.storage.artifacts.keys_under(f"videos/{video_id}")}


@contextmanager
def whole_server(folder, **settings):
    """`settings` are fields of ApiArgs. Every sampler step of a watched job makes a preview, and a job has two tries."""
    with pytest.MonkeyPatch.context() as patch, ExitStack() as stack:
        for module in (dispatching, replica):
            patch.setattr(module, "Peer", lambda name: DISPATCHERS)
        patch.setattr(dispatching, "connected", lambda handle: handle)
        for module, name in ((dispatching, "POLL_SECONDS"), (dispatching, "FLUSH_SECONDS"), (retry_rules, "REPLICA_SECONDS")):
            patch.setattr(module, name, 0.02)
        patch.setattr(progress, "REPORT_SECONDS", 0)
        yield WholeServer(folder, stack, patch, settings)
