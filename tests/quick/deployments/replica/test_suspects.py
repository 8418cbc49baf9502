"""Which calls a replica admits together once a job has lost a worker."""

import asyncio
from itertools import pairwise

import pytest

from deployments.jobs.records import Claim
from deployments.messages.orders import ForJob
from deployments.replica.execution.suspects import Isolation
from deployments.scheduling.job_priority import JobClass, JobPriority


class Calls:
    """A call is named by its job's letter and further signs.

    `?` marks a suspect, `-` the job of a batch, `!` a priority, `~` a job that has waited for hours, and `@` another tenant.
    """

    def __init__(self):
        self.isolation = Isolation()
        self.inside = []
        self.tasks = {}
        self.must_yield = {}

    async def arrive(self, *names):
        for name in names:
            self.tasks[name] = asyncio.create_task(self._call(name))
        return await self._settled()

    async def end(self, name):
        self.tasks[name].cancel()
        return await self._settled()

    async def _call(self, name):
        priority = JobPriority("@" * ("@" in name), job_class=JobClass("-" in name), head_start=3600 * ("!" in name))
        created_at = 0 if "~" in name else 7200
        job = ForJob(Claim(name[0], "owner", 1), "", "", "", "", priority=priority, is_suspect="?" in name, created_at=created_at)
        async with self.isolation.admitted(job) as self.must_yield[name]:
            self.inside.append(name)
            try:
                await asyncio.Event().wait()
            finally:
                self.inside.remove(name)

    async def _settled(self):
        for _ in range(10):
            await asyncio.sleep(0)
        return self.inside


def in_a_loop(test):
    return lambda: asyncio.run(test(Calls()))


@in_a_loop
async def test_a_suspect_waits_for_earlier_calls_and_later_ones_wait_for_it(calls):
    assert await calls.arrive("a", "b-", "c") == ["a", "b-", "c"]
    await calls.end("b-")
    assert await calls.arrive("s?", "s?2", "t?", "d") == ["a", "c"]
    assert await calls.end("a") == ["c"]
    assert await calls.end("c") == ["s?", "s?2"]
    await calls.end("s?")
    assert await calls.end("s?2") == ["t?"]
    assert await calls.end("t?") == ["d"]


@in_a_loop
async def test_a_suspect_that_is_cancelled_while_it_waits_holds_up_nobody(calls):
    await calls.arrive("a", "s?", "b")
    assert await calls.end("s?") == ["a", "b"]


@in_a_loop
async def test_the_suspect_of_a_batch_holds_up_no_interactive_call(calls):
    assert await calls.arrive("a", "s-?", "b", "c-") == ["a", "b"]


@in_a_loop
async def test_a_priority_passes_the_tenants_own_calls_and_costs_another_tenant_no_place(calls):
    await calls.arrive("a?", "b?", "o@?", "c?", "u!?")
    for ended, following in pairwise(["a?", "u!?", "o@?", "b?", "c?"]):
        assert await calls.end(ended) == [following]


@pytest.mark.parametrize(
    ("first", "second", "gives_way"),
    [
        ("s-?", "a", True),
        ("a-", "s?", True),
        ("s?", "u!", True),
        ("a", "u!?", True),
        ("s?", "a~", False),
        ("s?", "u!@", False),
        ("s?", "u!-", False),
        ("s?~", "u!", False),
    ],
)
def test_a_call_is_asked_to_give_way_only_to_one_that_outranks_it(first, second, gives_way):
    async def meet():
        calls = Calls()
        await calls.arrive(first)
        assert not calls.must_yield[first].is_set()
        assert await calls.arrive(second) == [first]
        assert calls.must_yield[first].is_set() == gives_way
        assert await calls.end(first) == [second]

    asyncio.run(meet())
