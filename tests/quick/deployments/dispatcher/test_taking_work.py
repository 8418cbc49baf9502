"""A dispatcher takes only jobs that its cluster can do, and waits for neither the head nor the database without a limit."""

import asyncio
import time

import pytest

from aiprod_components.errors import DatabaseUnavailableError
from deployments.config.settings import ApiArgs
from deployments.dispatcher import dispatcher as module
from deployments.dispatcher import known_stages, known_weights, retry_rules
from deployments.head import last_answer
from deployments.head.survey import Survey
from deployments.jobs.records import COMPLETED, IN_PROGRESS, QUEUED
from testbed.servers.serve_stand_in import ServeStandIn
from tests.support.deployments.stages_here import FAMILY, Stages, ask, ended, new_job, working


@pytest.fixture(autouse=True)
def _impatient(monkeypatch):
    for pause in ("RETRY_SECONDS", "POLL_SECONDS", "SURVEY_SECONDS", "MISSING_STAGE_SURVEY_SECONDS"):
        monkeypatch.setattr(module, pause, 0.02)
    monkeypatch.setattr(retry_rules, "WAIT_SECONDS", 0.0)
    monkeypatch.setattr(last_answer, "MAX_WAIT_SECONDS", 0.05)


@pytest.fixture
def args(tmp_path):
    return ApiArgs.model_validate({"families": [{"name": "miniature"}], "data": str(tmp_path)})


async def until(condition):
    async with asyncio.timeout(60):
        while not condition():
            await asyncio.sleep(0.01)


def test_a_job_is_not_claimed_while_one_of_its_stages_is_missing_and_others_pass_it(args, monkeypatch):
    async def run():
        stages = Stages()
        stages.absent.add("refiner")
        async with working(args, stages, monkeypatch) as dispatcher:
            needs_it = ask(dispatcher, 1, with_work=True)
            other = await ended(dispatcher, ask(dispatcher, 2, with_work=True, pipeline="ti2vid_one_stage"))
            passed = dispatcher.storage.jobs.get(needs_it)
            places = {"miniature.refiner": 1, "miniature.reward": 0, "other.refiner": 0}
            assert dispatcher.storage.jobs.count_waiting_for(list(places)) == places
            stages.absent.clear()
            return other.status, (passed.status, passed.attempt), (await ended(dispatcher, needs_it)).status

    assert asyncio.run(run()) == (COMPLETED, (QUEUED, 0), COMPLETED)


def test_a_job_that_waits_for_a_stage_without_a_node_is_given_back_with_its_finished_steps(args, monkeypatch):
    async def lose_the_refiner(order, stop):
        if order.step == "draft":
            stages.absent.add("refiner")

    async def run():
        async with working(args, stages, monkeypatch, max_attempts=1) as dispatcher:
            video_id = ask(dispatcher, 1, with_work=True)
            await until(lambda: "doubled" in stages.runs and dispatcher.storage.jobs.get(video_id).status == QUEUED)
            stages.absent.clear()
            return await ended(dispatcher, video_id)

    stages = Stages(lose_the_refiner)
    job = asyncio.run(run())
    assert (job.status, job.attempt, job.workers_lost) == (COMPLETED, 2, 0)
    assert stages.runs == ["prompt", "draft", "doubled", "refined", "video"]


def test_a_stage_that_loads_holds_back_claims_only_until_it_has_served_once(monkeypatch):
    def missing(**survey):
        monkeypatch.setattr(cluster, "survey", lambda: Survey({"miniature": "DEPLOYING"}, **survey))

        async def look():
            stages = await known.get()
            return "miniature.denoiser" in stages.missing, "miniature.denoiser" in stages.down

        return asyncio.run(look())

    cluster = ServeStandIn()
    known, denoiser = known_stages.KnownStages({"miniature": FAMILY}, cluster), frozenset({"miniature.denoiser"})
    seen = [missing(), missing(loading=denoiser), missing(serving=denoiser), missing(loading=denoiser), missing()]
    assert seen == [(True, True), (True, False), (False, False), (False, False), (True, True)]


def test_without_the_head_a_stage_that_is_scaled_to_zero_is_absent(monkeypatch):
    cluster = ServeStandIn()
    surveys = [Survey({"miniature": "RUNNING"}, {"miniature.denoiser": 1}, serving=frozenset({"miniature.denoiser", "miniature.reward"}))]
    monkeypatch.setattr(cluster, "survey", surveys.pop)  # and then it fails
    monkeypatch.setattr(known_stages, "HEAD_LOST_SECONDS", 1e-9)
    known = known_stages.KnownStages({"miniature": FAMILY}, cluster)

    async def look():
        await known.get()
        return {"miniature.denoiser", "miniature.reward"} & known.now.missing & known.now.down.keys()

    assert [asyncio.run(look()) for _ in range(2)] == [set(), {"miniature.reward"}]


def test_a_draining_dispatcher_finishes_its_job_and_claims_no_other(args, monkeypatch):
    go_on = asyncio.Event()

    async def state_becomes(dispatcher, state):
        async with asyncio.timeout(60):
            while await dispatcher.drain_state() != state:
                await asyncio.sleep(0.01)

    async def run():
        stages = Stages(lambda order, stop: go_on.wait())
        async with working(args, stages, monkeypatch) as dispatcher:
            held = ask(dispatcher, 1)
            await until(lambda: stages.runs)
            stages.cluster.draining = True
            await state_becomes(dispatcher, (True, 1))
            later = ask(dispatcher, 2, seed=4)
            go_on.set()
            await state_becomes(dispatcher, (True, 0))
            seen = [dispatcher.storage.jobs.get(each).status for each in (held, later)]
            stages.cluster.draining = False
            return seen, (await ended(dispatcher, later)).status

    assert asyncio.run(run()) == ([COMPLETED, QUEUED], COMPLETED)


def test_jobs_are_planned_and_completed_while_the_head_does_not_answer(args, monkeypatch):
    monkeypatch.setattr(known_weights, "PUBLISHED_TTL_SECONDS", 0.0)
    stages = Stages()

    async def run():
        async with working(args, stages, monkeypatch) as dispatcher:
            await ended(dispatcher, ask(dispatcher, 1))
            stages.cluster.has_head.clear()
            return [(await ended(dispatcher, ask(dispatcher, seed, seed=seed))).status for seed in range(4, 8)]

    try:
        assert asyncio.run(run()) == [COMPLETED] * 4
    finally:
        stages.cluster.has_head.set()


def test_after_the_database_was_away_others_get_time_to_renew_their_leases(args, monkeypatch):
    async def run():
        stages = Stages()
        stages.cluster.draining = True
        async with working(args, stages, monkeypatch, lease_seconds=600) as dispatcher:
            jobs, calls = dispatcher.storage.jobs, []
            reap = jobs.reap

            def away(_):
                monkeypatch.setattr(jobs, "reap", reap)
                jobs.create(new_job(1))
                jobs.claim("another dispatcher", -1, ["miniature"])
                monkeypatch.setattr(dispatcher.storage.leftovers, "read_clock", lambda: calls.append(1) or time.time())
                raise DatabaseUnavailableError("away")

            monkeypatch.setattr(jobs, "reap", away)
            await until(lambda: calls)
            await asyncio.sleep(0.2)
            return jobs.get(new_job(1).id).status

    assert asyncio.run(run()) == IN_PROGRESS
