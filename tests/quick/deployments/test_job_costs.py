"""the real API, dispatcher and replicas in one process, with stages that do no work: what a job costs, and what is not lost for that"""

import asyncio
import time
from collections import Counter
from contextlib import asynccontextmanager
from dataclasses import dataclass
from functools import partial
from itertools import count

import httpx2
import pytest
from ray.exceptions import ActorDiedError
from sqlalchemy import event

from aiprod_components.errors import NumericalError, UnavailableError
from aiprod_components.stage_table import STAGES
from aiprod_components.values import Video, VideoShape
from deployments.config.defaults import API, INGRESS
from deployments.config.settings import FamilyArgs
from deployments.dispatcher import dispatcher as dispatching
from deployments.dispatcher import retry_rules
from deployments.dispatcher.dispatcher import Dispatcher
from deployments.replica import progress, replica, reporter, result_cache
from deployments.service import watcher
from testbed.servers.serve_stand_in import ServeStandIn
from tests.support.deployments.api.databases import add_empty_database
from tests.support.stage_classes import stand_in

FAMILY = FamilyArgs(name="miniature")
USED = ["text_encoder", "denoiser", "upsampler", "refiner", "audio_decoder", "vae_decoder"]
NUMBERS = count()
STEPS = ["prompt", "draft", "doubled", "refined", "sound", "video"]


def new_video():
    return {"pipeline": "distilled", "num_frames": 5, "height": 64, "width": 64, "prompt": f"a red ball {next(NUMBERS)}"}


@dataclass(frozen=True)
class State:
    done: int
    total: int = 1_000_000
    rows: int = 1


class Idle:
    """A stand-in for a stage, which does what the world's `act` says."""

    def __init__(self, world, family, *, device):
        self._world = world

    def run(self, call, progress):
        self._world.runs.append(call.stage)
        self._world.act(call.stage, progress)
        return Video(b"a sound", VideoShape(5, 0, 0, 8.0), "frames", "audio/wav") if call.stage == "vae_decoder" else "a text"


class Endless:
    """A stand-in for a stepped stage, which samples until it is stopped."""

    run = finish = save_checkpoint = resume = kind = lambda self, *arguments: "any"

    def __init__(self, previews):
        self.preview = lambda before, after: previews.append(after.done)

    def start(self, call):
        return State(0)

    def step(self, states):
        time.sleep(0.01)
        return [State(state.done + 1) for state in states]


class World:
    def __init__(self):
        self.cluster = ServeStandIn()
        self.act = lambda stage, progress: None
        self.forget()

    def forget(self):
        self.runs = []
        self.transactions = 0
        for deployment in self.cluster.deployments.values():
            deployment.counts.clear()

    @property
    def calls(self):
        """Count Serve's calls, without the question for the fingerprint, which a timer repeats."""
        calls = sum((deployment.counts for deployment in self.cluster.deployments.values()), Counter())
        del calls["fingerprint"]
        return calls

    def begin(self, connection):
        self.transactions += 1

    async def make(self, **fields):
        answer = await self.client.post("/v1/videos/sync", json={**new_video(), **fields})
        return (await self.client.get(f"/v1/videos/{answer.headers['x-aiprod-video-id']}")).json()


@pytest.fixture
def running(tmp_path, monkeypatch):
    """No timer fires by itself, so counts do not depend on the machine's speed."""
    for module, name in ((dispatching, "POLL_SECONDS"), (dispatching, "FLUSH_SECONDS"), (watcher, "POLL_SECONDS")):
        monkeypatch.setattr(module, name, 600)
    monkeypatch.setattr(dispatching, "SURVEY_SECONDS", 600)
    monkeypatch.setattr(dispatching.Maintenance, "rounds", ())
    monkeypatch.setattr(Dispatcher, "_beat", lambda self: asyncio.sleep(600))
    monkeypatch.setattr(reporter, "MIN_REPORTED_SECONDS", 600)
    monkeypatch.setattr(result_cache, "FILE_SECONDS", 600)
    monkeypatch.setattr(retry_rules, "LOST_REPLICA_SECONDS", 0)
    world = World()
    monkeypatch.setattr(type(FAMILY.make()), "fingerprint", "weights")
    for name in USED:
        stand_in(monkeypatch, name, partial(Idle, world))
    cluster = world.cluster
    world.stages = {name: replica.StageReplica(FAMILY, name, cluster) for name in USED}
    add_empty_database(tmp_path)
    api = cluster.make_api(tmp_path)
    dispatcher = world.dispatcher = Dispatcher(api.args, cluster=cluster)
    for storage in (api.storage, dispatcher.storage):
        event.listen(storage.database.engine, "begin", world.begin)

    @asynccontextmanager
    async def run():
        loop = asyncio.get_running_loop()
        for name in STAGES:
            cluster.deployment(FAMILY.name, name).start(world.stages.get(name), loop)
        cluster.deployment(API, INGRESS).start(api.service, loop)
        cluster.dispatchers.start(dispatcher, loop)
        await dispatcher.reconfigure({"slots": 16})
        transport = httpx2.ASGITransport(api.app, client=("127.0.0.1", 1))
        try:
            async with httpx2.AsyncClient(transport=transport, base_url="http://127.0.0.1") as world.client:
                await world.make()  # with which the dispatcher learns the weights
                await asyncio.sleep(0.1)
                world.forget()
                yield world
        finally:
            await dispatcher.__del__()

    def play(scene):
        async def whole():
            async with run():
                return await scene(world)

        return asyncio.run(whole())

    return play


def test_a_short_job_takes_eight_calls_and_seven_transactions(running):
    async def scene(world):
        assert (await world.client.post("/v1/videos/sync", json=new_video())).status_code == 200
        return world.calls, world.transactions

    assert running(scene) == ({"run": 6, "wake": 1, "look_at_jobs": 1}, 7)


def test_a_step_that_is_cheaper_than_its_file_is_not_stored(running):
    async def scene(world):
        return await world.make(), world.dispatcher.storage.artifacts.keys_under("steps")

    video, stored = running(scene)
    assert (video["status"], sorted(receipt["step"] for receipt in video["stages"]), stored) == ("completed", sorted(STEPS), [])


def test_results_that_were_not_reported_are_found_by_the_next_request_and_counted_once(running, monkeypatch):
    monkeypatch.setattr(result_cache, "FILE_SECONDS", -1)

    async def scene(world):
        await world.make(prompt="a blue ball", seed=1)
        other, same = await world.make(prompt="a blue ball", seed=2), await world.make(prompt="a blue ball", seed=1)
        samples = [sample for family in await world.dispatcher.figures() for sample in family.samples if sample.value]
        counts = {sample.labels["stage"]: sample.value for sample in samples if sample.name == "aiprod_stage_run_seconds_count"}
        return [[each["step"] for each in video["stages"] if each["cache_hit"]] for video in (other, same)], counts, world.calls["report"]

    assert running(scene) == ([["prompt"], ["video"]], {**dict.fromkeys(USED, 3), "text_encoder": 2}, 0)


def test_a_job_that_fails_has_the_receipts_of_its_short_steps(running):
    def fail(stage, progress):
        if stage == "upsampler":
            raise NumericalError("lower guidance_scale")

    async def scene(world):
        world.act = fail
        return await world.make()

    video = running(scene)
    assert (video["status"], [receipt["step"] for receipt in video["stages"]]) == ("failed", ["prompt", "draft"])


def test_stored_steps_are_not_run_again_though_their_reports_were_lost_with_a_replica(running, monkeypatch):
    monkeypatch.setattr(result_cache, "FILE_SECONDS", -1)

    async def scene(world):
        def lose_once(stage, progress):
            if stage == "refiner" and world.runs.count(stage) == 1:
                raise UnavailableError("a stage stopped")

        async def lose_reports(request):
            if request.method == "report":
                raise ActorDiedError

        world.act = lose_once
        world.cluster.on_the_way = lose_reports
        return (await world.make())["status"], world.runs[:5]

    assert running(scene) == ("completed", ["text_encoder", "denoiser", "upsampler", "refiner", "refiner"])


@pytest.mark.parametrize("asks", [False, True])
def test_a_long_step_reports_and_makes_previews_only_for_a_client_that_has_asked(asks, running, monkeypatch):
    async def scene(world):
        previews = []
        monkeypatch.setattr(world.stages["denoiser"]._stage, "stage", Endless(previews))
        monkeypatch.setattr(progress, "REPORT_SECONDS", 0.05)
        path = f"/v1/videos/{(await world.client.post('/v1/videos', json=new_video())).json()['id']}"
        while (video := (await world.client.get(path)).json())["status"] == "queued":
            await asyncio.sleep(0.01)
        if asks:
            assert (await world.client.get(f"{path}/content?variant=preview")).status_code == 409
        reports = world.calls["report"]
        while world.calls["report"] < reports + 3 or (asks and not previews):
            await world.dispatcher._write(world.dispatcher._runs())
            await asyncio.sleep(0.01)
        return video["current"]["step"], [receipt["step"] for receipt in video["stages"]], bool(previews)

    assert running(scene) == ("draft", ["prompt"], asks)
