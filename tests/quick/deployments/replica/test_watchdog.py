"""What counts as hung, by a clock that the tests set, and what becomes of a hung thread's calls."""

import threading
import time
from types import SimpleNamespace

import pytest
import torch

from aiprod_components.stages import activity
from deployments.failures import Failure, failure_of
from deployments.replica.execution import watchdog
from deployments.replica.execution.stage_thread import StageThread
from deployments.replica.gpu.residency import GPU
from deployments.replica.health import State
from tests.support.deployments.replica.counting import Counter, Counting, answered, turn_of

HUNG = 660  # `hung_seconds`, and the tenth of it before the first reading
LONGEST = 7200


@pytest.fixture
def clock(monkeypatch):
    clock = SimpleNamespace(now=0.0, cpu=0.0)
    clock.monotonic = lambda: clock.now
    clock.process_time = lambda: clock.cpu
    monkeypatch.setattr(watchdog, "time", clock)
    monkeypatch.setattr(activity, "time", clock)
    return clock


@pytest.mark.parametrize(
    ("device", "signs", "hung_at"),
    [
        ("cpu", "", HUNG),
        ("cpu", "busy", LONGEST),
        ("cpu", "loading", LONGEST),
        ("cpu", "steps", None),
        ("cpu", "idle", None),
        ("cuda", "busy", HUNG),  # the wait for a stuck kernel
        ("cuda", "allocating", LONGEST),
        ("cuda", "compiling", LONGEST),
    ],
)
def test_only_real_signs_of_advance_lengthen_the_wait(device, signs, hung_at, clock, monkeypatch):
    stats = {"allocation.all.allocated": 1}
    monkeypatch.setattr(torch.cuda, "memory_stats", lambda device: stats)
    monkeypatch.setattr(torch.compiler, "is_compiling", lambda: signs == "compiling")
    watching = watchdog.Watchdog(GPU(torch.device(device)))
    watching.beat(is_loading=signs == "loading")
    if signs == "idle":
        watching.rest()
    while not (reason := watching.find_hang()) and clock.now < 2 * LONGEST:
        clock.now += 10
        clock.cpu += 10 if signs == "busy" else 0.01
        stats["allocation.all.allocated"] += signs == "allocating"
        if signs == "steps" and clock.now % 500 == 0:
            watching.beat()
    assert (reason and clock.now) == hung_at


def test_each_part_of_a_whole_call_is_an_advance(clock):
    thread = StageThread("vae_decoder")

    def run(call, progress):
        for part in range(30):
            clock.now += 500
            thread.check_for_hang()
            progress.advance(part + 1, 30)

    assert answered(thread, turn_of(SimpleNamespace(run=run), Counting("a", 1))) == [None]


def test_a_hung_thread_answers_all_calls_and_only_the_computing_one_loses_an_attempt(monkeypatch):
    clock = SimpleNamespace(**vars(time))
    monkeypatch.setattr(watchdog, "time", clock)
    entered = threading.Event()
    released = threading.Event()

    def block(states):
        entered.set()
        released.wait(60)

    stage = Counter(block)
    thread = StageThread("denoiser")
    hung = thread.submit_task(turn_of(stage, Counting("a", 5)))
    entered.wait(20)
    others = [thread.submit_task(turn_of(stage, Counting("b", 5))), thread.submit(int)]
    clock.monotonic = lambda: time.monotonic() + 100
    thread.check_for_hang()
    assert thread.health.state is State.SERVING
    clock.monotonic = lambda: time.monotonic() + 800
    thread.check_for_hang()
    assert "hung_seconds (600)" in thread.health.find_error()
    others.append(thread.submit_task(turn_of(stage, Counting("c", 5))))
    assert failure_of(hung.exception(0)) is Failure.LOSS
    assert {failure_of(each.exception(0)) for each in others} == {Failure.OUTAGE}
    released.set()
    thread.check_for_hang()
    assert thread.health.state is State.BROKEN
