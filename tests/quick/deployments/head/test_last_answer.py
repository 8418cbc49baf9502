"""Callers share one question to the head, and go on with its last answer when it gives none."""

import asyncio
import operator
import threading

from ray.exceptions import ActorUnavailableError

from deployments.head import last_answer
from deployments.head.last_answer import CachedHeadQuery


def test_callers_who_ask_together_share_one_question(monkeypatch):
    monkeypatch.setattr(last_answer, "MAX_WAIT_SECONDS", 60)
    asked = []

    async def run():
        all_wait = threading.Event()
        head = CachedHeadQuery(lambda: (asked.append(1), all_wait.wait(), len(asked))[2], unknown=0)
        callers = asyncio.gather(*(head.get() for _ in range(50)))
        await asyncio.sleep(0)
        all_wait.set()
        return set(await callers), await head.get(max_age=60), await head.get(), head.silent_seconds

    assert asyncio.run(run()) == ({1}, 1, 2, 0)


def test_a_head_that_hangs_or_fails_leaves_the_last_answer_until_it_is_back(monkeypatch):
    monkeypatch.setattr(last_answer, "MAX_WAIT_SECONDS", 0.01)
    is_back = threading.Event()

    def answers():
        yield lambda: "first"
        yield lambda: (is_back.wait(), (_ for _ in ()).throw(ActorUnavailableError("gone", None)))
        yield lambda: "second"

    async def run():
        head = CachedHeadQuery(map(operator.call, answers()).__next__, unknown="unknown")
        await head.refresh()
        while_it_hangs = {await head.get() for _ in range(100)}
        await asyncio.sleep(0.02)
        was_silent, asking = head.silent_seconds > 0, head.refresh()
        is_back.set()
        await asking
        after_an_error = head.value, head.silent_seconds > 0
        await head.refresh()
        return while_it_hangs, was_silent, after_an_error, head.value, head.silent_seconds

    assert asyncio.run(run()) == ({"first"}, True, ("first", True), "second", 0)
