"""Tenants are queued fairly at a busy ingress. Only a flood is refused. Time is simulated."""

import asyncio
from collections import defaultdict, deque
from types import NoneType

import pytest

from aiprod_components.errors import OverloadedError
from deployments.api.front import admission
from deployments.api.front.admission import MAX_SLOTS, MAX_SLOTS_PER_TENANT, Admission

REQUEST_SECONDS = 0.025  # of the ingress's one thread, so it answers 40 a second


@pytest.fixture(autouse=True)
def turns_end_only_with_their_answers(monkeypatch):
    monkeypatch.setattr(admission, "SLOT_SECONDS", 3600)


class Server:
    """An ingress that answers one request after the other, behind the admission."""

    def __init__(self):
        self.now = 0.0
        self.admission = Admission(lambda: self.now)
        self.inside = deque()
        self.answered, self.refused = defaultdict(list), defaultdict(list)  # the seconds of each request
        self.requests = []

    def send(self, tenant, count=1):
        self.requests += [asyncio.create_task(self._request(tenant, self.now)) for _ in range(count)]

    async def _request(self, tenant, sent_at):
        try:
            self.inside.append((tenant, sent_at, await self.admission.enter(tenant)))
        except OverloadedError:
            self.refused[tenant].append(self.now - sent_at)

    async def run(self, seconds, *, rates=None, sends_again=()):
        """Let time pass. Tenants send at their `rates`, and those in `sends_again` after each answer."""
        due = defaultdict(float)
        for _ in range(round(seconds / REQUEST_SECONDS)):
            for tenant, rate in (rates or {}).items():
                count, due[tenant] = divmod(due[tenant] + rate * REQUEST_SECONDS, 1)
                self.send(tenant, int(count))
            for _ in range(3):
                await asyncio.sleep(0)
            self.now += REQUEST_SECONDS
            if self.inside:
                tenant, sent_at, turn = self.inside.popleft()
                self.answered[tenant].append(self.now - sent_at)
                turn.end()
                if tenant in sends_again:
                    self.send(tenant)


def simulated(scenario):
    server = Server()
    asyncio.run(scenario(server))
    return server


def test_a_flood_is_answered_soon_and_another_tenant_hardly_waits():
    async def scenario(server):
        await server.run(20, rates={"flood": 150, "quiet": 0.5})
        await server.run(5)

    server = simulated(scenario)
    assert len(server.answered["flood"]) + len(server.refused["flood"]) == 3000
    assert len(server.answered["flood"]) >= 780  # the ingress was never idle
    assert max(server.answered["flood"] + server.refused["flood"]) < 9
    assert not server.refused["quiet"] and max(server.answered["quiet"]) < 0.3


def test_a_burst_is_served_whole():
    async def scenario(server):
        await server.run(4, rates={"burst": 250})
        await server.run(26, rates={"burst": 2})

    server = simulated(scenario)
    assert len(server.answered["burst"]) >= 1000 and not server.refused


def test_clients_that_wait_for_their_answers_are_never_refused():
    async def scenario(server):
        server.send("pollers", 1000)
        await server.run(60, sends_again=["pollers"])

    assert not simulated(scenario).refused


def test_a_burst_beside_a_tenants_steady_clients_is_served_whole():
    async def scenario(server):
        server.send("a", 10)
        await server.run(10, sends_again=["a"])
        server.send("a", 1000)
        await server.run(25, rates={"a": 5})

    assert not simulated(scenario).refused


def test_a_tenant_may_burst_again_after_its_flood():
    async def scenario(server):
        await server.run(10, rates={"a": 150})
        await server.run(5)
        assert server.refused.pop("a")
        server.send("a", 400)
        await server.run(11)

    assert not simulated(scenario).refused


def test_floods_get_equal_shares_whatever_their_rates():
    rates = {"a": 50, "b": 100, "c": 400}
    server = simulated(lambda server: server.run(15, rates=rates))
    assert [len(server.answered[tenant]) for tenant in rates] == pytest.approx([200] * 3, abs=MAX_SLOTS)


def test_a_backlog_has_a_limit_from_its_first_moment():
    async def scenario(server):
        server.send("a", admission.MAX_WAITING + MAX_SLOTS_PER_TENANT + 7)
        await server.run(0.05)

    assert len(simulated(scenario).refused["a"]) == 7


@pytest.mark.parametrize("just_admitted", [False, True])
def test_a_request_whose_client_has_left_takes_no_turn(just_admitted):
    async def scenario(server):
        server.send("a", 2 * MAX_SLOTS_PER_TENANT)
        await asyncio.sleep(0)
        turns = [turn for *_, turn in server.inside]
        for turn in turns if just_admitted else ():
            turn.end()
        for request in server.requests:
            request.cancel()
        for turn in turns:
            turn.end()
        server.inside.clear()
        server.send("a", MAX_SLOTS_PER_TENANT)
        await asyncio.sleep(0.01)

    assert len(simulated(scenario).inside) == MAX_SLOTS_PER_TENANT


@pytest.mark.parametrize(("answer_seconds", "slot_seconds"), [(0.0, 0.03), (0.05, 0.1), (0.6, 0.25)])
def test_a_request_that_waits_for_its_video_keeps_its_turn_only_while_the_ingress_is_slow(answer_seconds, slot_seconds, monkeypatch):
    async def run(server):
        for _ in range(100):
            turn = await server.admission.enter("a")
            server.now += answer_seconds
            turn.end()
        monkeypatch.setattr(admission, "Slot", lambda leave, seconds, ended: seconds)
        assert await server.admission.enter("a", may_wait=True) == pytest.approx(slot_seconds, rel=0.01)

    simulated(run)


def test_requests_that_wait_for_their_videos_give_their_turns_back():
    async def run():
        turns = Admission()
        return await asyncio.wait_for(asyncio.gather(*(turns.enter("a", may_wait=True) for _ in range(20))), 60)

    assert len(asyncio.run(run())) == 20


def test_a_burst_may_grow_for_five_seconds_and_then_stay_as_long_as_it_is():
    async def scenario(server):
        await server.run(4, rates={"burst": 250})
        await server.run(10, rates={"burst": 40})

    assert not simulated(scenario).refused


def test_a_flood_keeps_as_many_waiting_as_are_answered_in_two_seconds():
    async def scenario(server):
        await server.run(20, rates={"flood": 150})

    assert simulated(scenario).answered["flood"][-1] == pytest.approx(2 + MAX_SLOTS_PER_TENANT * REQUEST_SECONDS, abs=0.1)


def test_a_turn_that_has_timed_out_frees_no_second_place_when_it_ends(monkeypatch):
    async def run():
        turns = Admission()
        monkeypatch.setattr(admission, "SLOT_SECONDS", 0)
        slow = await turns.enter("a")
        await asyncio.sleep(0.001)
        monkeypatch.setattr(admission, "SLOT_SECONDS", 3600)
        for _ in range(MAX_SLOTS_PER_TENANT):
            await turns.enter("a")
        slow.end()
        return turns.has_free_slot("a")

    assert not asyncio.run(run())


def test_a_request_whose_client_has_left_frees_its_place_in_the_backlog(monkeypatch):
    monkeypatch.setattr(admission, "MAX_WAITING", 2)

    async def scenario(server):
        server.send("a", MAX_SLOTS_PER_TENANT + 2)
        await asyncio.sleep(0)
        server.requests[-1].cancel()
        await asyncio.wait([server.requests[-1]])
        server.send("a")
        await server.run(1)

    server = simulated(scenario)
    assert len(server.answered["a"]) == MAX_SLOTS_PER_TENANT + 2 and not server.refused


def test_a_free_turn_goes_to_the_tenant_with_the_fewest_requests_under_way():
    async def scenario(server):
        for tenant, count in (("many", 7), ("few", 2), ("other", MAX_SLOTS - 9), ("many", 1), ("few", 1)):
            server.send(tenant, count)
        await asyncio.sleep(0)
        assert len(server.inside) == MAX_SLOTS
        server.inside[-1][2].end()
        await asyncio.sleep(0)

    assert [tenant for tenant, *_ in simulated(scenario).inside][MAX_SLOTS:] == ["few"]


def test_one_tenants_waiting_uploads_leave_room_for_anothers():
    async def scenario(server):
        server.send("a", MAX_SLOTS_PER_TENANT)
        server.send("b", MAX_SLOTS_PER_TENANT)
        uploads = [asyncio.create_task(server.admission.enter(tenant, nbytes=admission.MAX_WAITING_BYTES)) for tenant in "aab"]
        await server.run(1)
        assert [type(each.exception()) for each in uploads] == [NoneType, OverloadedError, NoneType]

    simulated(scenario)
