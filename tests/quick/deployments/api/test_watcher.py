"""One watcher serves the clients that wait for one video and those that follow many."""

import asyncio

import pytest

from aiprod_components.errors import DatabaseUnavailableError
from deployments.service import watcher
from deployments.service.auth import Caller
from tests.support.deployments.api.asking import made

LOCAL = Caller("local", frozenset())


@pytest.fixture(autouse=True)
def brisk(monkeypatch):
    monkeypatch.setattr(watcher, "POLL_SECONDS", 0.01)
    monkeypatch.setattr(watcher, "RETRY_SECONDS", 0.01)


@pytest.mark.parametrize("is_notified", [True, False], ids=["notified", "polled in turns"])
def test_each_follower_learns_of_an_end_and_of_a_deletion(api, is_notified, monkeypatch):
    monkeypatch.setattr(watcher, "MAX_FOLLOWED_PER_POLL", 0 if is_notified else 1)
    ids = [made(api)["id"] for _ in range(4)]

    async def next_result(followed):
        await followed.has_due_ids.wait()
        found = await followed.take()
        return [video["id"] for video in found["ended"]], found["missing"]

    async def follow():
        with api.service.follow(LOCAL) as staying:
            with api.service.follow(LOCAL) as leaving:
                for followed in (staying, leaving):
                    followed.add(ids)
                    assert await next_result(followed) == ([], [])
                await api.service.cancel(ids[1], caller=LOCAL)
                api.service.look_at_jobs(ids if is_notified else [])
                assert await next_result(staying) == await next_result(leaving) == ([ids[1]], [])
            await api.service.delete(ids[2], caller=LOCAL)
            api.service.look_at_jobs(ids if is_notified else [])
            assert await next_result(staying) == ([], [ids[2]])

    asyncio.run(asyncio.wait_for(follow(), 60))


@pytest.mark.parametrize("error", [DatabaseUnavailableError("away"), ValueError("a fault")], ids=repr)
def test_nobody_waits_for_ever_for_jobs_that_cannot_be_read(api, error, monkeypatch):
    monkeypatch.setattr(watcher, "TIMEOUT_SECONDS", 0.03)
    video_id = made(api)["id"]

    def fail(*arguments):
        raise error

    async def wait():
        with api.service.follow(LOCAL) as followed:
            followed.add([video_id])
            await followed.take()
            monkeypatch.setattr(api.storage.jobs, "changed", fail)
            with pytest.raises(DatabaseUnavailableError):
                await api.service.ended(video_id, caller=LOCAL)
            assert followed.has_due_ids.is_set()

    asyncio.run(asyncio.wait_for(wait(), 60))
