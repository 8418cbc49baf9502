"""A replica prepares and finishes calls beside the thread that computes."""

import asyncio
import os
import sys
import threading
import time
from collections import Counter
from dataclasses import dataclass

import pytest
import torch

from aiprod_components.errors import NotReadyError, UnavailableError
from aiprod_components.plan import Call, Work
from aiprod_components.stages.base import UnfinishedResult
from deployments.config.settings import FamilyArgs
from deployments.messages.orders import Order
from deployments.replica.execution import host
from deployments.replica.execution.host_threads import plain_threads
from deployments.replica.execution.output_queue import OutputFinishers
from deployments.replica.execution.stage_thread import StageThread
from deployments.replica.replica import StageReplica
from deployments.scheduling.job_priority import JobClass, JobPriority
from testbed.servers.serve_stand_in import ServeStandIn
from tests.support.deployments.replica.counting import Counting, Whole, answered, turn_of
from tests.support.stage_classes import stand_in

PHASES = ("prepare", "compute", "finish")
PIECE = 100  # bytes
TIMEOUT = 60


@dataclass(frozen=True)
class Film(Call[str]):
    stage = "phased"
    name: str
    pieces: int = 3
    upload: int = 1

    def work(self, grid):
        return Work(1, 1, 1)


def piece(number):
    return torch.full((PIECE,), number, dtype=torch.uint8)


def join(pieces):
    return "".join(str(each[0].item()) for each in pieces)


class Phased:
    """A stage that waits in each (name, phase) that is `held`, gives no sign of life where it is `hung`, and fails where it is `faulty`."""

    def __init__(self):
        self.held = set()
        self.hung = set()
        self.faulty = set()
        self.threads = {}
        self.computed = Counter()
        self.ended = threading.Event()

    def prepared_bytes(self, call):
        return call.upload

    def prepare(self, call, progress):
        self._enter(call, "prepare", progress)
        return call

    def compute(self, call, progress):
        def pieces():
            self._enter(call, "compute", progress)
            for number in range(call.pieces):
                self.computed[call.name] += 1
                yield piece(number)

        def finish(pieces):
            self._enter(call, "finish", progress)
            return join(pieces)

        return UnfinishedResult(pieces(), finish, PIECE * call.pieces)

    def _enter(self, call, phase, progress):
        here = call.name, phase
        self.threads[here] = threading.current_thread()
        if here in self.faulty:
            raise ValueError(phase)
        if here in self.hung:
            self.ended.wait()
        while here in self.held and not self.ended.wait(0.002):
            progress.advance(0, 1)


@pytest.fixture
def stage():
    made = Phased()
    yield made
    made.ended.set()


@pytest.fixture
def replica(stage, monkeypatch):
    class Given:
        def __new__(cls, family, *, device):
            return stage

    monkeypatch.setattr(host, "SMALL_BYTES", 0)
    stand_in(monkeypatch, "phased", Given)
    made = StageReplica(FamilyArgs(name="miniature"), "phased", ServeStandIn())
    asyncio.run(made.reconfigure({"host_bytes": 4 * PIECE}))
    return made


@pytest.fixture
def run(stage):
    """Run a coroutine. After too long, let the stage go on, so that the test fails and does not hang."""

    async def limited(work):
        asyncio.get_running_loop().call_later(TIMEOUT, stage.ended.set)
        await asyncio.wait_for(work, TIMEOUT)

    return lambda work: asyncio.run(limited(work))


def send(replica, name, **fields):
    return asyncio.ensure_future(replica.run(Order(name, Film(name, **fields))))


async def until(condition):
    while not condition():
        await asyncio.sleep(0.002)


@pytest.mark.parametrize("phase", ["prepare", "finish"])
def test_the_device_works_for_others_while_a_call_is_on_the_host(phase, replica, stage, run):
    async def overtake():
        stage.held.add(("slow", phase))
        slow = send(replica, "slow")
        await until(lambda: ("slow", phase) in stage.threads)
        assert (await send(replica, "next")).open() == "012"
        began = time.time()
        await asyncio.sleep(0.02)
        held = time.time() - began
        stage.held.clear()
        assert (await slow).open() == "012"
        assert slow.result().receipts[0]["host_seconds"] >= round(held, 4)

    run(overtake())


def test_small_calls_on_a_cpu_stay_in_one_thread(replica, stage, run, monkeypatch):
    monkeypatch.setattr(host, "SMALL_BYTES", 10 * PIECE)
    run(replica.run(Order("a", Film("a"))))
    assert len(set(stage.threads.values())) == 1


def test_a_call_larger_than_the_limit_passes_while_the_device_waits_for_the_host(replica, stage, run):
    async def fill():
        stage.held.add(("long", "finish"))
        long = send(replica, "long", pieces=9, upload=9 * PIECE)
        await until(lambda: stage.computed["long"] >= 5)
        behind = send(replica, "behind", upload=PIECE)
        await asyncio.sleep(0.02)
        assert stage.computed["long"] == 5, "four wait, and one has no room"
        assert ("behind", "prepare") not in stage.threads
        stage.held.clear()
        assert [(await each).open() for each in (long, behind)] == ["012345678", "012"]

    run(fill())


def test_many_calls_pass_a_limit_below_one_piece(replica, run):
    async def crowd():
        await replica.reconfigure({"host_bytes": 1})
        answers = await asyncio.gather(*(send(replica, str(number), upload=number % 3) for number in range(20)))
        assert {each.open() for each in answers} == {"012"}

    run(crowd())


@pytest.mark.parametrize("pieces", [3, 9])
@pytest.mark.parametrize("phase", PHASES)
def test_a_call_that_is_cancelled_or_fails_frees_its_memory(phase, pieces, replica, stage, run):
    async def disturb():
        stage.held.add(("cancelled", phase))
        cancelled = send(replica, "cancelled", pieces=pieces)
        await until(lambda: ("cancelled", phase) in stage.threads)
        cancelled.cancel()
        with pytest.raises(asyncio.CancelledError):
            await cancelled
        stage.faulty.add(("faulty", phase))
        with pytest.raises(ValueError, match=phase):
            await send(replica, "faulty", pieces=pieces)
        await replica.reconfigure({"host_bytes": 1})  # which admits nothing beside a byte that is still held
        assert (await send(replica, "next")).open() == "012"

    run(disturb())


@pytest.mark.parametrize(("phase", "pieces"), [("prepare", 3), ("compute", 3), ("finish", 3), ("finish", 9)])
def test_a_hang_in_any_phase_ends_the_replica_and_counts_against_its_call(phase, pieces, replica, stage, run):
    async def keep_checking():
        while True:
            await replica.check_health()
            await asyncio.sleep(0.01)

    async def hang():
        await replica.reconfigure({"host_bytes": 4 * PIECE, "hung_seconds": 0.05})
        stage.hung.add(("hung", phase))
        hung = send(replica, "hung", pieces=pieces)
        await until(lambda: ("hung", phase) in stage.threads)
        with pytest.raises(RuntimeError, match="hung_seconds"):
            await keep_checking()
        errors = await asyncio.gather(hung, send(replica, "next"), return_exceptions=True)
        assert list(map(type, errors)) == [UnavailableError, NotReadyError]

    run(hang())


def test_the_device_shows_life_while_it_waits_for_the_host():
    finishers = OutputFinishers()
    finishers.max_bytes = PIECE
    alive = threading.Event()
    made = UnfinishedResult(map(piece, range(3)), lambda pieces: alive.wait(TIMEOUT) and join(pieces), 3 * PIECE)
    assert finishers.hand_over(made, beat=alive.set).result(TIMEOUT) == "012"


def test_a_call_that_is_repeated_after_running_out_of_memory_has_each_piece_once():
    def too_large():
        yield piece(0)
        raise torch.OutOfMemoryError

    finishers = OutputFinishers()
    finishers.max_bytes = PIECE
    finished = []
    with pytest.raises(torch.OutOfMemoryError):
        finishers.hand_over(UnfinishedResult(too_large(), lambda pieces: finished.append(join(pieces)), PIECE))
    assert finishers.hand_over(UnfinishedResult(map(piece, range(3)), join, PIECE)).result(TIMEOUT) == "012"
    assert not finished


def test_other_stages_go_first_while_the_host_is_behind(stage, monkeypatch):
    monkeypatch.setattr(host, "SMALL_BYTES", 0)
    thread = StageThread("stages")
    thread.host.limit(4 * PIECE)
    stage.held.add(("first", "finish"))
    answered(thread, turn_of(stage, Film("first"), host=thread.host))
    urgent = turn_of(stage, Film("second"), host=thread.host, head_start=3600)
    other = turn_of(Whole(), Counting("a", 1))
    seen = []
    other.future.add_done_callback(lambda _: (seen.append(stage.computed["second"]), stage.held.clear()))
    answered(thread, urgent, other)
    assert seen == [0]


def test_a_prepared_call_holds_up_no_other_stage_or_class_and_no_photo(run):
    async def reserve():
        beside = host.Host(is_cpu=False)
        for stage_id, job_class in (("a", JobClass.BATCH), ("a", JobClass.INTERACTIVE), ("b", JobClass.INTERACTIVE)):
            await beside.reserve(10**12, stage_id=stage_id, priority=JobPriority(job_class=job_class))
        await beside.reserve(36_000_000, stage_id="a", priority=JobPriority())

    run(reserve())


@pytest.mark.skipif(sys.platform != "linux", reason="only Linux has a niceness for each thread")
@pytest.mark.parametrize(("is_cpu", "added"), [(True, 0), (False, 10)])
def test_host_threads_give_way_to_the_thread_that_feeds_a_gpu(is_cpu, added):
    own = os.nice(0)
    beside = host.Host(is_cpu=is_cpu)
    for threads in (beside.threads, beside.finishers.threads):
        assert threads.submit(lambda: os.nice(0)).result(TIMEOUT) == min(own + added, 19)
    assert os.nice(0) == own


def test_host_threads_take_one_core_and_leave_other_threads_theirs():
    before = torch.get_num_threads()
    torch.set_num_threads(3)
    try:
        assert plain_threads("host", 1).submit(torch.get_num_threads).result(TIMEOUT) == 1
        assert StageThread("new").submit(torch.get_num_threads).result(TIMEOUT) == 3
    finally:
        torch.set_num_threads(before)
