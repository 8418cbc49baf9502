"""A replica while its config changes, and when it is broken."""

import asyncio
import threading
from dataclasses import dataclass, replace

import pytest
import torch

from aiprod_components.errors import NotReadyError
from aiprod_components.plan import Call, Work
from deployments.config.settings import FamilyArgs
from deployments.failures import Failure, failure_of
from deployments.messages.orders import Order
from deployments.replica.gpu.lost_device import is_device_lost
from deployments.replica.replica import StageReplica
from tests.support.deployments.replica.counting import Counter
from tests.support.stage_classes import stand_in

ENDLESS = 10**6  # steps
TIMEOUT = 60


@dataclass(frozen=True)
class Count(Call[str]):
    stage = "counter"
    name: str
    total: int
    done: int = 0
    rows: int = 1

    def work(self, grid):
        return Work(self.total, 1, 1)


class Stage(Counter):
    def __init__(self):
        super().__init__()
        self.has_begun = threading.Event()
        self.threads = set()

    def kind(self, state):
        return state.name

    def step(self, states):
        self.has_begun.set()
        self.threads.add(torch.get_num_threads())
        return super().step(states)


@pytest.fixture
def stage():
    return Stage()


@pytest.fixture
def replica(stage, monkeypatch):
    stand_in(monkeypatch, "counter", lambda family, *, device: stage)
    return StageReplica(FamilyArgs(name="miniature"), "counter")


def run(test):
    asyncio.run(asyncio.wait_for(test, TIMEOUT))


async def begin(replica, stage, call):
    task = asyncio.create_task(replica.run(Order("count", call)))
    await asyncio.to_thread(stage.has_begun.wait, TIMEOUT)
    return task


def test_a_config_takes_effect_within_a_long_call_and_holds_up_no_other(replica, stage):
    async def change():
        await replica.reconfigure({"threads": 1})
        long = await begin(replica, stage, Count("long", ENDLESS))
        await replica.reconfigure({"threads": 3})
        assert (await replica.run(Order("count", Count("short", 1)))).open() == "short took 1"
        assert not long.done() and stage.threads == {1, 3}
        long.cancel()
        await asyncio.wait([long])

    run(change())


def test_a_lower_limit_ends_a_hang_without_any_health_check(replica, stage):
    released = threading.Event()
    stage.fails = lambda states: released.wait(TIMEOUT) and None

    async def lower():
        hung = await begin(replica, stage, Count("hung", 1))
        await replica.reconfigure({"hung_seconds": 0.05})
        (error,) = await asyncio.gather(hung, return_exceptions=True)
        assert failure_of(error) is Failure.LOSS and "hung_seconds (0.05)" in str(error)

    run(lower())
    released.set()


def test_a_lost_device_costs_only_the_call_that_met_it(replica, stage):
    all_wait = threading.Event()
    stage.fails = lambda states: all_wait.wait(TIMEOUT) and torch.AcceleratorError("CUDA error: unspecified launch failure\nhints")

    async def lose():
        call = Count("first", 5)
        first = await begin(replica, stage, call)
        waiting = asyncio.create_task(replica.run(Order("count", replace(call, name="second"))))
        await asyncio.sleep(0)
        all_wait.set()
        errors = await asyncio.gather(first, waiting, return_exceptions=True)
        assert [failure_of(error) for error in errors] == [Failure.LOSS, Failure.OUTAGE]
        with pytest.raises(NotReadyError, match=r"lost its device \(CUDA error: unspecified launch failure\)"):
            await replica.run(Order("count", call))

    run(lose())


@pytest.mark.parametrize(
    ("error", "is_lost"),
    [
        (torch.AcceleratorError("CUDA error: device-side assert triggered"), True),
        (RuntimeError("Triton Error [CUDA]: an illegal memory access was encountered"), True),
        (RuntimeError("CUDA error: CUBLAS_STATUS_EXECUTION_FAILED when calling `cublasGemmEx(handle)`"), True),
        (RuntimeError("CUDA error: CUBLAS_STATUS_NOT_SUPPORTED when calling `cublasGemmEx(handle)`"), False),
        (torch.AcceleratorError("CUDA error: out of memory"), False),
        (ValueError("the prompt 'CUDA launch failure' is too long"), False),
    ],
)
def test_only_errors_that_last_count_as_a_lost_device(error, is_lost):
    assert is_device_lost(error) is is_lost
