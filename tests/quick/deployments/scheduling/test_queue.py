"""How one look at the queue divides a dispatcher's free slots."""

import pytest

from deployments.scheduling.job_priority import JobClass
from deployments.scheduling.queue import Candidate, ClassQueue, TenantState, choose_turns


def backlog(tenant, families="xxxxxxxx", *, weight=1, tag=0, may_start=99, cost=1, since=0):
    """Give a tenant a waiting job for each letter, which names its family."""
    jobs = [Candidate(0, at, at, family, cost) for at, family in enumerate(families, since)]
    return {TenantState(tenant, weight, tag, may_start): jobs}


def turns_of(interactive, batch=(), *, free=4, max_jobs=16, virtual_time=0):
    queues = {
        job_class: ClassQueue(sum(map(len, jobs.values())), virtual_time, 50, jobs)
        for job_class, jobs in zip(JobClass, (interactive, dict(batch)), strict=True)
    }
    return choose_turns(queues, {each: {"x": free, "y": free} for each in JobClass}, max_jobs=max_jobs)


CASES = {
    "by weight": (backlog("a") | backlog("b", weight=3), {}, "a:x b:xxx"),
    "by cost": (backlog("a", cost=3) | backlog("b"), {}, "a:x b:xxx"),
    "by earlier work": (backlog("a", tag=2) | backlog("b"), {}, "b:xxx a:x"),
    "with no credit for absence": (backlog("a", tag=9) | backlog("b"), {"virtual_time": 9}, "a:xx b:xx"),
    "among equals by age": (backlog("a", since=1) | backlog("b"), {"free": 1}, "b:x"),
    "within max_running": (backlog("a", may_start=1) | backlog("b"), {}, "a:x b:xxx"),
    "within max_running over both classes": (
        backlog("a", "xx", may_start=3),
        {"batch": backlog("a", may_start=3) | backlog("b")},
        "a:xx a:x b:xxx",
    ),
    "past a job whose family is full": (backlog("a", "xxy"), {"free": 1}, "a:xy"),
    "to batches of families with room": (backlog("a"), {"batch": backlog("b", "xy")}, "a:xxxx b:y"),
    "up to a limit for both classes": (backlog("a", "xx"), {"batch": backlog("b"), "max_jobs": 3}, "a:xx b:x"),
}


@pytest.mark.parametrize("case", CASES)
def test_slots_are_given(case):
    waiting, options, expected = CASES[case]
    turns = turns_of(waiting, **options)
    assert [f"{turn.tenant}:{''.join(turn.families)}" for turn in turns] == expected.split()


VIRTUAL_TIMES = {
    "is the start tag of the last job": (backlog("a"), [3]),
    "passes no turn that may commit later": (backlog("a") | backlog("b", tag=1), [1, 0]),
    "stays for jobs that were charged before": (backlog("a", tag=7, cost=0), [0]),
    "passes all tenants when the queue is empty": (backlog("a", "x"), [50]),
    "does not while all slots are taken": (backlog("a", "xxxxyyyy"), [7]),
}


@pytest.mark.parametrize("case", VIRTUAL_TIMES)
def test_the_virtual_time(case):
    waiting, expected = VIRTUAL_TIMES[case]
    assert [turn.virtual_time for turn in turns_of(waiting)] == expected
