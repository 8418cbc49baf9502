"""Gates admit a number of tasks at a time, in the order of the policy."""

import asyncio

import pytest

from deployments.scheduling import batch_gates
from deployments.scheduling.gate import Gate
from deployments.scheduling.job_priority import JobClass, JobPriority


def test_tenants_take_turns_a_priority_counts_within_one_and_batches_come_last():
    gate = Gate(0)
    order = []
    standings = {
        "batch": JobPriority("c", job_class=JobClass.BATCH),
        "a1": JobPriority("a"),
        "a2": JobPriority("a"),
        "b": JobPriority("b"),
        "urgent b": JobPriority("b", head_start=3600),
    }

    async def work(name):
        async with gate.turn(standings[name]):
            order.append(name)

    async def run():
        all_done = asyncio.gather(*map(work, standings))
        await asyncio.sleep(0)
        gate.resize(1)
        await all_done

    asyncio.run(run())
    assert order == ["a1", "urgent b", "a2", "b", "batch"]


@pytest.mark.parametrize("is_admitted", [False, True])
def test_a_cancelled_task_leaves_its_turn_to_exactly_one_other(is_admitted):
    async def run():
        gate = Gate(0)
        first, second, third = (asyncio.create_task(gate.enter(JobPriority())) for _ in range(3))
        await asyncio.sleep(0)
        gate.resize(int(is_admitted))
        first.cancel()
        await asyncio.wait([first])
        gate.resize(1)
        await asyncio.wait_for(second, 20)
        assert not third.done()

    asyncio.run(run())


def test_a_waiting_call_of_a_batch_finds_a_new_replica(monkeypatch):
    monkeypatch.setattr(batch_gates, "POLL_SECONDS", 0.001)
    sizes = {"x.denoiser": 1}

    async def run():
        gates = batch_gates.BatchGates(sizes.get)
        await gates.enter(JobPriority(), "x.denoiser", 1)
        second = asyncio.create_task(gates.enter(JobPriority(), "x.denoiser", 1))
        await asyncio.sleep(0.01)
        assert not second.done()
        sizes["x.denoiser"] = 2
        await asyncio.wait_for(second, 20)

    asyncio.run(run())


def test_the_batches_of_all_models_share_the_gate_of_a_shared_pool():
    async def run():
        gates = batch_gates.BatchGates(lambda stage_id: 1, shared_app_of=lambda stage_id: "decoders")
        leave = await gates.enter(JobPriority(), "a.vae_decoder", 1)
        second = asyncio.create_task(gates.enter(JobPriority(), "b.vae_decoder", 1))
        await asyncio.sleep(0.01)
        assert not second.done()
        leave()
        await asyncio.wait_for(second, 20)

    asyncio.run(run())


def test_batches_share_a_gate_by_the_cost_of_their_calls():
    gates = batch_gates.BatchGates(lambda stage_id: 1)
    order = []

    async def call(tenant):
        leave = await gates.enter(JobPriority(tenant), "x.denoiser", {"a": 35, "b": 10}[tenant])
        order.append(tenant)
        await asyncio.sleep(0)
        leave()

    async def run():
        await asyncio.gather(*map(call, "aabbbbb"))

    asyncio.run(run())
    assert "".join(order) == "abbbbab"


@pytest.mark.parametrize(("sizes", "admitted"), [((6, 4, 1), 2), ((6, 5), 1), ((11, 1), 1)])
def test_tasks_fill_a_gate_exactly_and_a_larger_one_passes_alone(sizes, admitted):
    async def run():
        gate = Gate(10)
        tasks = [asyncio.create_task(gate.enter(JobPriority(), size=size)) for size in sizes]
        await asyncio.sleep(0)
        assert [task for task in tasks if task.done()] == tasks[:admitted]
        gate.leave(sizes[0])
        await asyncio.wait_for(tasks[-1], 20)

    asyncio.run(run())
