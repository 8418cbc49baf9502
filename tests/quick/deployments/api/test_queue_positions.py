"""How much it takes to tell clients their places in a long queue."""

import asyncio
import threading
from typing import Any

import pytest

from deployments.jobs.claims import SAMPLE_STRIDE
from deployments.service import queue_positions
from deployments.service.auth import Caller
from testbed.servers.api import Api
from tests.support.deployments.jobs.samples import create, multiply


@pytest.fixture
def counts(api: Api, monkeypatch: pytest.MonkeyPatch) -> list[int]:
    """The lengths of the queue each time that it was counted."""
    lengths, count = list[int](), api.storage.jobs.queue_order

    def counted() -> Any:
        order = count()
        lengths.append(len(order))
        return order

    monkeypatch.setattr(api.storage.jobs, "queue_order", counted)
    return lengths


def test_a_page_without_waiting_videos_counts_no_queue(api: Api, counts: list[int]) -> None:
    done = create(api.storage.jobs, "local")
    api.finish(api.claim())
    create(api.storage.jobs, "another")
    assert [video["id"] for video in api.client().get("/v1/videos").json()["data"]] == [done.id] and counts == []


def test_many_clients_share_a_count_of_a_long_queue(api: Api, counts: list[int], monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(queue_positions, "MAX_SHORT_QUEUE_JOBS", 5)
    monkeypatch.setattr(queue_positions, "REUSE_FACTOR", 1e6)
    for _ in range(6):
        create(api.storage.jobs, "another")
    mine = [create(api.storage.jobs, "local") for _ in range(3)]

    async def run() -> list[list[Any]]:
        caller: Caller = await api.service.authenticate(None, scope="read")
        await api.service.get(mine[0].id, caller=caller)
        pages = await asyncio.gather(*(api.service.list(caller=caller, order="asc") for _ in range(20)))
        mine.append(create(api.storage.jobs, "local"))
        new = await api.service.get(mine[3].id, caller=caller)
        return [[video["queue_position"] for video in (*page["data"], new)] for page in pages]

    assert asyncio.run(run()) == [[2, 4, 6, 7]] * 20 and counts == [9]


def test_a_place_behind_the_front_of_a_long_queue_is_estimated_from_samples(api: Api, counts: list[int]) -> None:
    first = create(api.storage.jobs, "local")
    multiply(api.storage.database, first, 3000)
    every = api.storage.jobs.list("local", None, 3001, "asc")[0]
    places = asyncio.run(queue_positions.QueuePositions(api.storage.jobs).find(every))
    in_order = sorted(every, key=lambda job: (job.rank, job.id))
    assert max(abs(places[job.id] - place) for place, job in enumerate(in_order, 1)) < SAMPLE_STRIDE and counts[0] < 1100


@pytest.mark.parametrize(("short", "most"), [(5, 1), (200, 2)])
def test_requests_that_come_together_to_a_new_ingress_share_a_count(
    api: Api, counts: list[int], monkeypatch: pytest.MonkeyPatch, short: int, most: int
) -> None:
    monkeypatch.setattr(queue_positions, "MAX_SHORT_QUEUE_JOBS", short)
    monkeypatch.setattr(queue_positions, "REUSE_FACTOR", 1e6)
    jobs, places = [create(api.storage.jobs) for _ in range(20)], queue_positions.QueuePositions(api.storage.jobs)

    async def run() -> list[dict[str, int]]:
        return await asyncio.gather(*(places.find([job]) for job in jobs))

    assert asyncio.run(run()) == [{job.id: place} for place, job in enumerate(jobs, 1)] and len(counts) <= most


def test_a_job_that_comes_during_a_count_of_a_short_queue_has_its_exact_place(api: Api, monkeypatch: pytest.MonkeyPatch) -> None:
    first, places, count = create(api.storage.jobs), queue_positions.QueuePositions(api.storage.jobs), api.storage.jobs.queue_order
    has_read, may_answer = threading.Event(), threading.Event()

    def slow() -> Any:
        order = count()
        has_read.set()
        may_answer.wait(60)
        return order

    monkeypatch.setattr(api.storage.jobs, "queue_order", slow)

    async def run() -> list[list[int]]:
        early = asyncio.create_task(places.find([first]))
        await asyncio.to_thread(has_read.wait, 60)
        late = asyncio.create_task(places.find([create(api.storage.jobs, "another")]))
        await asyncio.sleep(0)
        early.cancel()  # its client leaves
        may_answer.set()
        return [list((await late).values()), list((await places.find([first])).values())]

    assert asyncio.run(run()) == [[2], [1]]
