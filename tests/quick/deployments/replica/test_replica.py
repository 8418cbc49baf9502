"""one replica, without a cluster: its thread, its cancellation, its health"""

import asyncio
import gc
import threading
import time
from dataclasses import dataclass

import pytest
import torch

from aiprod_components.errors import UnavailableError
from aiprod_components.plan import Call, Work
from deployments.config.settings import FamilyArgs
from deployments.messages.envelope import Envelope
from deployments.messages.orders import Order
from deployments.replica.replica import StageReplica
from tests.support.stage_classes import stand_in

STEP = 0.05  # seconds


@dataclass(frozen=True)
class Count(Call[Envelope]):
    """Work of so many steps."""

    stage = "counter"
    steps: int

    def work(self, grid):
        return Work(1, 1, 1)


@dataclass(frozen=True)
class Counted:
    built_in: str
    thread: str
    threads: int


class Counter:
    """A stage that counts to the call's number and says where it did."""

    done: int = 0
    fails: type[Exception] | None = None

    def __init__(self, family, *, device):
        Counter.done = 0
        self.built_in = threading.current_thread().name

    def run(self, call, progress):
        for step in range(call.steps):
            time.sleep(STEP)
            Counter.done = step + 1
            if Counter.fails is not None:
                raise Counter.fails("device lost")
            progress.advance(step + 1, call.steps)
        return Counted(self.built_in, threading.current_thread().name, torch.get_num_threads())


@pytest.fixture
def replica(monkeypatch):
    stand_in(monkeypatch, "counter", Counter)
    monkeypatch.setattr(Counter, "fails", None)
    return StageReplica(FamilyArgs(name="miniature"), "counter")


def test_a_receipt_names_the_replica_and_its_times(replica):
    (receipt,) = asyncio.run(replica.run(Order("count", Count(2), sent_at=time.time() - 1))).receipts
    assert (receipt["step"], receipt["stage"]) == ("count", "counter") and receipt["replica"].startswith("process-")
    assert receipt["run_seconds"] >= 2 * STEP and 1 <= receipt["queued_seconds"] < 1 + 2 * STEP + 10


def test_a_result_has_the_receipts_of_its_inputs(replica):
    async def two():
        first = await replica.run(Order("first", Count(1)))
        return await replica.run(Order("second", Count(1)), first=first)

    assert [receipt["step"] for receipt in asyncio.run(two()).receipts] == ["first", "second"]


def test_threads_take_effect_in_the_thread_that_runs_the_stage(replica):
    async def counted(threads):
        await replica.reconfigure({"threads": threads})
        return (await replica.run(Order("count", Count(1)))).open()

    before = torch.get_num_threads()
    for threads in (3, 1, 2):
        result = asyncio.run(counted(threads))
        assert result.threads == threads and result.thread == result.built_in != threading.current_thread().name
    assert torch.get_num_threads() == before


def test_a_cancelled_request_frees_its_replica_within_one_step(replica):
    async def cancel_then_run():
        long = asyncio.ensure_future(replica.run(Order("count", Count(1000))))
        while Counter.done < 2:
            await asyncio.sleep(STEP / 10)
        long.cancel()
        at_most = Counter.done + 1
        with pytest.raises(asyncio.CancelledError):
            await long
        stopped = Counter.done
        assert stopped <= at_most + 1
        await asyncio.sleep(3 * STEP)
        assert Counter.done == stopped  # the slot is free when it says so
        await replica.run(Order("count", Count(1)))

    asyncio.run(cancel_then_run())


def test_a_second_cancellation_does_not_return_early(replica, caplog):
    async def cancel_twice():
        long = asyncio.ensure_future(replica.run(Order("count", Count(1000))))
        while Counter.done < 2:
            await asyncio.sleep(STEP / 10)
        for _ in range(2):
            long.cancel()
            await asyncio.sleep(0)
        with pytest.raises(asyncio.CancelledError):
            await long
        stopped = Counter.done
        await asyncio.sleep(3 * STEP)
        assert Counter.done == stopped

    asyncio.run(cancel_twice())
    gc.collect()  # a future whose exception nobody read complains when it goes
    assert not [record for record in caplog.records if record.name == "asyncio"]  # Ray may still write of earlier clusters


def test_a_call_cancelled_in_the_queue_never_runs(replica):
    async def cancel_the_waiting():
        first = asyncio.ensure_future(replica.run(Order("first", Count(4))))
        second = asyncio.ensure_future(replica.run(Order("second", Count(1000))))
        await asyncio.sleep(STEP)
        second.cancel()
        with pytest.raises(asyncio.CancelledError):
            await second
        assert (await first).open().thread.startswith("counter")

    asyncio.run(cancel_the_waiting())
    assert Counter.done == 4


def test_health_is_answered_while_the_stage_works(replica):
    async def check():
        work = asyncio.ensure_future(replica.run(Order("count", Count(20))))
        while Counter.done < 1:
            await asyncio.sleep(STEP / 10)
        await replica.check_health()
        done = Counter.done
        work.cancel()
        await asyncio.wait([work])
        return done

    assert asyncio.run(check()) < 20


def test_a_replica_that_lost_its_device_is_unhealthy(replica, monkeypatch):
    monkeypatch.setattr(Counter, "fails", torch.AcceleratorError)
    with pytest.raises(UnavailableError, match="try again"):
        asyncio.run(replica.run(Order("count", Count(1))))
    with pytest.raises(RuntimeError, match="has lost its device"):
        asyncio.run(replica.check_health())
