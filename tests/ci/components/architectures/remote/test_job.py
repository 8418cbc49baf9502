"""Test jobs of a model on another server, with a real dispatcher and a real replica but no cluster."""

import asyncio
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from types import SimpleNamespace
from typing import Any

import pytest

from aiprod_components.architectures.remote import engine as module
from aiprod_components.pipelines import parse_request
from aiprod_components.pipelines.request.storage import dump_request
from deployments.api.proto.messages import video_message
from deployments.config.settings import ApiArgs, FamilyArgs
from deployments.dispatcher import dispatcher as dispatching
from deployments.dispatcher.dispatcher import Dispatcher
from deployments.jobs.records import CANCELLED, COMPLETED, NewJob
from deployments.replica import reporter
from deployments.replica.replica import StageReplica
from deployments.service.documents.videos import describe_request, video_object
from deployments.storage.artifacts import file_key
from testbed.servers.serve_stand_in import ServeStandIn
from tests.support.components.architectures.remote.engines import VIDEO, SglangDiffusion, VllmOmni, running
from tests.support.deployments.stages_here import ended


class World:
    """Dispatchers and replicas that come and go, over one database and folder."""

    def __init__(self, url: str, folder: Path, monkeypatch: pytest.MonkeyPatch) -> None:
        self.family = FamilyArgs(name="h3", url=f"{url}/v1", engine="vllm-omni")
        self.args = ApiArgs(families=[self.family], data=str(folder))
        self.dispatcher: Any = None
        monkeypatch.setattr(module, "POLL_SECONDS", 0.02)
        monkeypatch.setattr(dispatching, "POLL_SECONDS", 0.05)

    async def start(self) -> Dispatcher:
        cluster = ServeStandIn()
        loop = asyncio.get_running_loop()
        cluster.deployment("h3", "engine").start(StageReplica(self.family, "engine", cluster), loop)
        self.dispatcher = Dispatcher(self.args, cluster=cluster)
        cluster.dispatchers.start(self.dispatcher, loop)
        await self.dispatcher.reconfigure({"slots": 2})
        return self.dispatcher

    def ask(self, number: int, prompt: str, **fields: Any) -> str:
        family = self.family.make()
        request = parse_request({"prompt": prompt, "num_frames": 9, "height": 64, "width": 64, "seed": 3, **fields}, family=family)
        shown = describe_request(request, request.plan(family))
        job = NewJob(f"video_{number:032x}", "a", "h3", "remote", dump_request(request)[0], shown, 1.0, 0)
        return self.dispatcher.storage.jobs.create(job)[0].id


async def until(is_true: Callable[[], Any]) -> None:
    while not is_true():
        await asyncio.sleep(0.01)


def test_a_job_survives_its_dispatcher_is_asked_for_once_and_then_deleted_on_the_server(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    engine = VllmOmni()

    async def run(world: World) -> Any:
        await world.start()
        job = world.ask(1, "wait for it")
        await until(lambda: engine.jobs)
        await world.dispatcher.__del__()
        dispatcher = await world.start()
        engine.release.set()
        made = await ended(dispatcher, job)
        await until(lambda: engine.ended)
        await dispatcher.__del__()
        return made, dispatcher.storage.artifacts.get(file_key(made.output["prefix"], "video"))

    with running(engine) as server:
        job, file = asyncio.run(run(World(server.url, tmp_path, monkeypatch)))
    assert (job.status, job.error, file) == (COMPLETED, None, VIDEO)
    assert len(engine.asked) == 1 and engine.jobs == {}


def test_a_cancelled_job_ends_on_the_server_too(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    engine = VllmOmni()

    async def run(world: World) -> Any:
        dispatcher = await world.start()
        job = world.ask(1, "wait for it")
        await until(lambda: engine.jobs)
        await asyncio.to_thread(dispatcher.storage.jobs.cancel, "a", job)
        await dispatcher.cancel(job)
        await dispatcher.__del__()
        return await asyncio.to_thread(dispatcher.storage.jobs.get, job)

    with running(engine) as server:
        assert asyncio.run(run(World(server.url, tmp_path, monkeypatch))).status == CANCELLED
    assert engine.ended == ["video_1"]


def test_each_job_asks_the_server_and_says_what_that_has_made(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    async def run(world: World) -> Any:
        dispatcher = await world.start()
        asked = [{"num_frames": 7, "height": 72}] * 2 + [{}]
        jobs = [await ended(dispatcher, world.ask(number, "a ball", **fields)) for number, fields in enumerate(asked)]
        await dispatcher.__del__()
        return [video_object(job, queue_position=None) for job in jobs]

    with running(engine := SglangDiffusion()) as server:
        made, again, exact = asyncio.run(run(World(server.url, tmp_path, monkeypatch)))
    for video in (made, again):
        assert (video["num_frames"], video["seconds"], video["size"], video["fps"]) == (5, "0.3125", "64x64", 16)
        assert video["warnings"] == ["size: 64x72 became 64x64 on h3's server", "num_frames: 7 became 5 on h3's server"]
    assert (exact["num_frames"], exact["warnings"], len(engine.asked)) == (9, [], 3)
    assert video_message(made).num_frames == 5


@pytest.mark.parametrize("end", ["has closed", "closes meanwhile", "has stopped"])
def test_a_stage_may_ask_about_its_job_while_the_replica_ends(end: str, monkeypatch: pytest.MonkeyPatch) -> None:
    is_asked = asyncio.Event()

    async def never() -> None:
        is_asked.set()
        await asyncio.Event().wait()

    async def make_reporter() -> reporter.JobReporter:
        given: Any = SimpleNamespace(is_watched=False, handle=never)
        return reporter.JobReporter(given, step="video", stage="engine", write=print, count_step=print, dispatcher=given)

    with ThreadPoolExecutor() as pool, asyncio.Runner() as replica:
        is_over = replica.run(make_reporter()).is_over
        if end == "has closed":
            replica.close()
        if end == "has stopped":
            monkeypatch.setattr(reporter, "REPORT_TIMEOUT_SECONDS", 0.01)
        answer = pool.submit(is_over)
        if end == "closes meanwhile":
            replica.run(is_asked.wait())
            replica.close()
        assert answer.result(10) is False
