"""Check which job is charged for a lost replica, with the real API, dispatchers and replicas, on the stand-in for Serve."""

import asyncio
import threading
import time

import pytest
import torch

from deployments.jobs.records import COMPLETED
from deployments.replica.replica import Replica
from tests.support.bodies import image_url, picture
from tests.support.state_machine.server import traced_server
from tests.support.state_machine.traced import SamplerStandIn, StageStandIn

DEADLY = "a request that harms its replica"
VIDEO = {"pipeline": "ti2vid_one_stage", "size": "64x64", "num_frames": 13, "num_inference_steps": 20}


def kill(server, sampler):
    server.samplers()[sampler].kill()


def lose_device(server, sampler):
    sampler.has_lost_device = True


def preempt(server, sampler):
    server.samplers()[sampler].kill(is_preempted=True)


HARMS = [(kill, {"shared": True}), (kill, {"copies": 2}), (lose_device, {"shared": True})]


def run_jobs(folder, monkeypatch, prompts, harm, *, times=100, **settings):
    """Return the ended job of each tenant and prompt. A step of a DEADLY prompt does `harm` to its process, so many `times` in all."""
    step = SamplerStandIn.step
    harmed = set()

    async def run():
        async with traced_server(folder, dispatcher={"slots": 16, "max_attempts": 3}, **settings) as server:

            def harmful(sampler, states):
                if any(state.trace.prompt == DEADLY for state in states) and sampler not in harmed and len(harmed) < times:
                    harmed.add(sampler)
                    harm(server, sampler)
                return step(sampler, states)

            monkeypatch.setattr(SamplerStandIn, "step", harmful)
            bodies = [(tenant, VIDEO | {"prompt": prompt, "seed": seed}) for seed, (tenant, prompt) in enumerate(prompts)]
            answers = await asyncio.gather(*(server.http[tenant].post("/v1/videos", json=body) for tenant, body in bodies))
            deadline = time.monotonic() + 120
            while True:
                jobs = [server.storage.jobs.get(answer.json()["id"]) for answer in answers]
                if all(job.completed_at for job in jobs):
                    return jobs
                assert time.monotonic() < deadline, jobs
                await asyncio.to_thread(server.check_replicas)
                await asyncio.sleep(0.05)

    return asyncio.run(run())


@pytest.mark.parametrize(("harm", "settings"), [HARMS[0], *(pytest.param(*each, marks=pytest.mark.slow) for each in HARMS[1:])])
def test_requests_that_always_harm_their_replica_fail_alone(harm, settings, tmp_path, monkeypatch):
    jobs = run_jobs(tmp_path, monkeypatch, [("alice", "a red ball")] * 10 + [("bob", DEADLY)] * 3, harm, **settings)
    assert [job.status for job in jobs[:10]] == [COMPLETED] * 10
    assert max(job.workers_lost for job in jobs[:10]) <= 1
    assert [job.error["code"] for job in jobs[10:]] == ["worker_lost"] * 3


def test_a_job_is_not_charged_when_the_next_suspect_kills_the_replica_before_its_answer_is_sent(tmp_path, monkeypatch):
    """The first death makes both jobs suspects. Then the harmless one runs, and its answer waits."""
    run = Replica.run
    has_arrived = threading.Event()
    has_answer = threading.Event()

    async def run_in_order(replica, order, /, **inputs):
        if order.call.stage != "denoiser" or has_answer.is_set():
            return await run(replica, order, **inputs)
        if order.job.priority.tenant == "bob":
            await asyncio.to_thread((has_answer if order.job.is_suspect else has_arrived).wait, 60)
            return await run(replica, order, **inputs)
        has_arrived.set()
        if order.job.is_suspect:
            await run(replica, order, **inputs)
            has_answer.set()
        return await asyncio.Future()  # until the replica is killed

    monkeypatch.setattr(Replica, "run", run_in_order)
    harmless, harmful = run_jobs(tmp_path, monkeypatch, [("alice", "a red ball"), ("bob", DEADLY)], kill)
    assert has_answer.is_set()
    assert (harmless.status, harmless.workers_lost) == (COMPLETED, 1)
    assert harmful.error["code"] == "worker_lost"


def test_a_job_is_charged_also_when_the_replica_that_it_broke_refuses_its_other_step(tmp_path, monkeypatch):
    """The refused step comes first among the inputs of the next."""
    run = StageStandIn.run
    images = []

    def lose_at_an_image(stage, call, progress):
        if call.stage == "vae_encoder":
            images.append(call)
            raise torch.AcceleratorError("CUDA error: an illegal memory access was encountered")
        return run(stage, call, progress)

    monkeypatch.setattr(StageStandIn, "run", lose_at_an_image)
    monkeypatch.setitem(VIDEO, "input_reference", image_url(picture()))
    (job,) = run_jobs(tmp_path, monkeypatch, [("bob", "a red ball")], None, shared=True)
    assert (job.error["code"], len(images)) == ("worker_lost", 3)


def test_one_lost_device_costs_each_job_one_attempt_at_most(tmp_path, monkeypatch):
    jobs = run_jobs(tmp_path, monkeypatch, [("alice", "a red ball")] * 4 + [("bob", DEADLY)], lose_device, times=1)
    assert {job.status for job in jobs} == {COMPLETED}
    assert max(job.workers_lost for job in jobs) == 1


def test_a_node_that_is_reclaimed_costs_no_attempt(tmp_path, monkeypatch):
    jobs = run_jobs(tmp_path, monkeypatch, [("alice", "a red ball"), ("bob", DEADLY)], preempt, times=4)
    assert [(job.status, job.workers_lost) for job in jobs] == [(COMPLETED, 0)] * 2
