"""The router chooses an idle replica, else the one with the least work left. The replicas are stand-ins; Serve's loop is real."""

import asyncio
from types import SimpleNamespace

import pytest
from ray.exceptions import ActorUnavailableError
from ray.serve._private.common import DeploymentHandleSource, DeploymentID, RequestMetadata
from ray.serve.request_router import PendingRequest, ReplicaID

from deployments.head import stage_router
from deployments.head.stage_router import StageRouter
from deployments.scheduling.routing import Demand, Load, divide_replicas

DENOISER = DeploymentID("denoiser", "wan")
PLAIN = Demand("wan.denoiser")


class Replica:
    max_ongoing_requests = 4

    def __init__(self, number, load=None):
        self.replica_id = ReplicaID(f"{number:04}", DENOISER)
        self.number = number
        self.calls = load.calls if load else 0
        self.routing_stats = load.to_stats() if load else {}
        self.asked = 0
        self.is_lost = False

    async def get_queue_len(self, *, deadline_s):
        self.asked += 1
        await asyncio.sleep(0)
        if self.is_lost:
            raise ActorUnavailableError("lost", None)
        return self.calls


async def router_of(replicas):
    router = StageRouter(DENOISER, DeploymentHandleSource.REPLICA, use_replica_queue_len_cache=True)
    router.initialize_state()
    router.update_replicas(replicas)
    await asyncio.sleep(0.01)  # Serve asks each new replica once
    return router


async def send(router, demand=PLAIN, *, arrives=True):
    """Route a call as Serve does, and return the number of its replica. All calls have one id, as those of one request have."""
    request = PendingRequest([SimpleNamespace(demand=demand)], {}, RequestMetadata("id", "id", call_method="run"))
    replica = await router._choose_replica_for_request(request)
    if arrives:
        replica.calls += 1
        router.on_new_queue_len_info(replica.replica_id, replica.calls)
    return replica.number


def chosen(loads, demand=PLAIN):
    async def run():
        return await send(await router_of([Replica(number, load) for number, load in enumerate(loads)]), demand)

    return asyncio.run(run())


def test_simultaneous_calls_take_a_replica_each_before_any_has_arrived():
    async def run():
        router = await router_of([Replica(number) for number in range(8)])
        return await asyncio.gather(*(send(router, arrives=False) for _ in range(8)))

    assert sorted(asyncio.run(run())) == list(range(8))


@pytest.mark.parametrize("calls", [(4, 4), (6, 2), (1, 7), (3, 3, 2)])
def test_dispatchers_that_do_not_see_each_others_calls_take_different_replicas(calls, monkeypatch):
    async def run():
        replicas = [Replica(number) for number in range(8)]
        taken = []
        for rank, count in enumerate(calls):
            monkeypatch.setattr(stage_router, "replica_rank", lambda rank=rank: (rank, len(calls)))
            router = await router_of(replicas[::-1] if rank else replicas)
            taken += [await send(router, arrives=False) for _ in range(count)]
        return taken

    assert sorted(asyncio.run(run())) == list(range(8))


def test_every_caller_reaches_all_replicas():
    for caller in range(5):
        own, others = divide_replicas(range(3), caller=caller, callers=5)
        assert sorted(own + others) == [0, 1, 2]


def test_without_an_idle_replica_the_least_work_wins_over_the_fewest_calls():
    assert chosen([Load(1, 90.0), Load(3, 20.0), Load(2, 50.0)]) == 1


def test_a_full_replica_is_passed_over():
    assert chosen([Load(4, 1.0), Load(1, 90.0)]) == 1


def test_among_idle_replicas_the_loaded_lora_or_model_wins():
    ink = frozenset(["ink"])
    assert chosen([Load(), Load(loras=ink), Load()], Demand("wan.denoiser", ink)) == 1
    assert chosen([Load(unloaded=frozenset(["wan.denoiser"])), Load(unloaded=frozenset(["flux.denoiser"]))]) == 1


def test_an_idle_replica_wins_over_a_loaded_lora():
    ink = frozenset(["ink"])
    assert chosen([Load(1, 0.0, ink), Load()], Demand("wan.denoiser", ink)) == 1


@pytest.mark.parametrize("published", [Load(), Load(1, 5.0)])
def test_without_the_head_the_one_idle_replica_is_found_by_asking(published):
    async def run():
        replicas = [Replica(number, published) for number in range(8)]
        router = await router_of(replicas)
        for replica in replicas:
            replica.calls = int(replica.number != 6)
        return await send(router)

    assert asyncio.run(run()) == 6


def test_a_refused_call_does_not_keep_its_replica_busy():
    async def run():
        replicas = [Replica(0), Replica(1, Load(1, 0.0))]
        router = await router_of(replicas)
        refused = replicas[await send(router, arrives=False)]
        router.on_new_queue_len_info(refused.replica_id, refused.max_ongoing_requests)
        router.on_request_completed(refused.replica_id, "id")
        return await send(router)

    assert asyncio.run(run()) == 0


def test_a_replica_that_does_not_answer_gets_no_call():
    async def run():
        replicas = [Replica(0), Replica(1, Load(1, 5.0))]
        router = await router_of(replicas)
        replicas[0].is_lost = True
        return await send(router)

    assert asyncio.run(run()) == 1


def test_a_call_waits_while_all_are_full_and_takes_the_first_with_room():
    async def run():
        replicas = [Replica(number, Load(4, 9.0)) for number in range(3)]
        sending = asyncio.create_task(send(await router_of(replicas)))
        await asyncio.sleep(0.1)
        assert not sending.done()
        replicas[2].calls = 3
        return await sending

    assert asyncio.run(run()) == 2


def test_a_large_busy_pool_is_not_asked_whole():
    async def run():
        replicas = [Replica(number, Load(2, 10.0 + number)) for number in range(1000)]
        router = await router_of(replicas)
        before = sum(replica.asked for replica in replicas)
        assert await send(router) == 0
        return sum(replica.asked for replica in replicas) - before

    assert asyncio.run(run()) <= 2 * stage_router.MAX_PARALLEL_PROBES


def test_a_choice_ends_though_the_replicas_publish_their_loads_all_the_time():
    class Publishing(Replica):
        async def get_queue_len(self, *, deadline_s):
            for other in replicas if self.asked < 50 else ():
                other.routing_stats = Load(1, other.number + self.asked / 100).to_stats()
            for router in routers:
                asyncio.get_running_loop().call_later(0, router.update_replicas, replicas)
            self.asked += 1
            return self.calls

    async def run():
        routers.append(await router_of(replicas))
        return await routers[0].choose_for(PLAIN, sent_at=0.0)

    routers, replicas = [], [Publishing(number, Load(1, 5.0)) for number in range(3)]
    assert asyncio.run(run()).number == 0
    assert replicas[0].asked == 2  # by Serve, and for this choice
