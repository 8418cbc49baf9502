"""Leases and drains: a dispatcher keeps its jobs while it works, and says truly how many it holds."""

import asyncio
import threading
from types import SimpleNamespace
from unittest.mock import AsyncMock

import pytest

from deployments.api.cluster_drain import ClusterDrain
from deployments.config.settings import ApiArgs
from deployments.dispatcher import dispatcher as module
from deployments.head.drain import DrainState
from deployments.jobs.records import COMPLETED, Claim
from testbed.servers.serve_stand_in import ServeStandIn
from tests.support.deployments.stages_here import Stages, abandon, ask, ended, working


@pytest.fixture
def args(tmp_path, monkeypatch):
    for pause in ("POLL_SECONDS", "SURVEY_SECONDS", "MISSING_STAGE_SURVEY_SECONDS"):
        monkeypatch.setattr(module, pause, 0.02)
    return ApiArgs(families=[{"name": "miniature"}], data=str(tmp_path))


async def until(condition):
    while not condition():
        await asyncio.sleep(0.02)


def test_a_lease_is_renewed_during_a_drain_and_the_work_stops_when_it_is_lost(args, monkeypatch):
    stopped = asyncio.Event()

    async def work(order, stop):
        stages.cluster.draining = True
        await stop.wait()
        stopped.set()

    async def run():
        async with working(args, stages, monkeypatch, lease_seconds=600) as dispatcher, asyncio.timeout(60):
            jobs = dispatcher.storage.jobs
            video_id = ask(dispatcher, 1)
            while await dispatcher.drain_state() != (True, 1):
                await asyncio.sleep(0.02)
            held = jobs.get(video_id)
            await until(lambda: jobs.get(video_id).lease_until > held.lease_until)
            assert not stopped.is_set()
            jobs.release(Claim.of(held))
            taken = jobs.claim("another", 600, ["miniature"])
            await stopped.wait()
        assert jobs.get(video_id) == taken

    stages = Stages(work)
    asyncio.run(run())


def test_the_job_of_a_dead_dispatcher_is_completed_by_another(args, monkeypatch):
    async def run():
        async with working(args, Stages(), monkeypatch, max_attempts=2, lease_seconds=600) as dispatcher:
            return await ended(dispatcher, video_id)

    video_id = abandon(args, 1)
    job = asyncio.run(run())
    assert (job.status, job.attempt, job.workers_lost) == (COMPLETED, 2, 1)


def test_a_drain_is_not_confirmed_before_a_claim_under_way_is_counted(args, monkeypatch):
    stages = Stages(lambda order, stop: stop.wait())
    may_commit = threading.Event()

    async def run():
        async with working(args, stages, monkeypatch, lease_seconds=600) as dispatcher, asyncio.timeout(60):
            claim_turn = dispatcher.storage.jobs.claim_turn

            def claim_slowly(*arguments):
                stages.cluster.draining = True
                may_commit.wait(60)
                return claim_turn(*arguments)

            monkeypatch.setattr(dispatcher.storage.jobs, "claim_turn", claim_slowly)
            ask(dispatcher, 1)
            await until(lambda: stages.cluster.draining)
            for _ in range(30):  # the dispatcher's loops take as many rounds
                await asyncio.sleep(0.02)
            meanwhile = await dispatcher.drain_state()
            may_commit.set()
            while not (state := await dispatcher.drain_state()).is_draining:
                await asyncio.sleep(0.02)
            return meanwhile.is_draining, state.jobs

    assert asyncio.run(run()) == (False, 1)


@pytest.mark.parametrize(
    ("answer", "jobs"),
    [
        ([DrainState(True, 2), DrainState(True, 3)], 5),
        ([DrainState(True, 0), DrainState(False, 0)], None),
        (TimeoutError(), None),
    ],
)
def test_a_clusters_jobs_are_counted_once_all_dispatchers_follow_the_drain(answer, jobs, monkeypatch):
    monkeypatch.setattr("deployments.api.cluster_drain.PROGRESS_TIMEOUT_SECONDS", 60)
    asked = SimpleNamespace(results_async=AsyncMock(side_effect=[answer]))
    drain = ClusterDrain(ServeStandIn(), SimpleNamespace(broadcast=lambda method: asked))
    asyncio.run(drain.set_draining(True))
    assert asyncio.run(drain.progress()) == (True, jobs)
