"""the thread of a replica, with stages that count: who goes on after a step, who goes together, and who waits"""

import threading
import time
import weakref
from concurrent.futures import Future, wait
from contextvars import ContextVar
from dataclasses import replace

import pytest
import torch

from aiprod_components.calls import Guidance, Sampling
from aiprod_components.calls.skips import Skips
from aiprod_components.errors import CancelledError, NotReadyError
from aiprod_components.tensors import TensorTree
from deployments.jobs.records import Claim
from deployments.messages.orders import ForJob
from deployments.replica import sampler_checkpoints
from deployments.replica.execution import batch_sizes
from deployments.replica.execution.stage_thread import StageThread
from deployments.replica.execution.task import Task
from deployments.replica.gpu.residency import GPU
from deployments.replica.progress import CallProgress
from deployments.replica.result_cache import ResultCache
from deployments.replica.sampler_checkpoints import SamplerCheckpoint
from tests.support.components.stages.calls import some_call
from tests.support.deployments.replica.counting import STEP, Counter, Counting, Whole, answered, turn_of


def counting_steps(stage, gpu):
    """Return the card with a clock on which each of the stage's steps takes a second."""
    gpu.clock = lambda: len(stage.steps)
    return gpu


def pretend_gpu(monkeypatch, *, free, peak, release=lambda: None):
    """Stand in for a card with weights of 1000 bytes. `peak` returns what the last step took beside them."""
    functions = {
        "synchronize": lambda: None,
        "empty_cache": release,
        "reset_peak_memory_stats": lambda: None,
        "memory_allocated": lambda: 1000,
        "memory_reserved": lambda: 1050,
        "mem_get_info": lambda: (free - 50, 2000),
        "max_memory_allocated": lambda: 1000 + peak(),
    }
    for name, function in functions.items():
        monkeypatch.setattr(torch.cuda, name, function)


def test_a_short_call_overtakes_a_long_one_and_the_long_one_still_ends():
    stage, thread = Counter(), StageThread("counter")
    long, short = turn_of(stage, Counting("l", 60, "large"), cost=60), turn_of(stage, Counting("s", 5), cost=5)
    assert answered(thread, long, short) == ["l took 60", "s took 5"]
    assert "".join(stage.steps).index("s" * 4) < 20 and stage.steps[-1] == "l"


def test_an_urgent_call_overtakes_its_equal():
    stage, thread = Counter(), StageThread("counter")
    answered(thread, turn_of(stage, Counting("a", 20)), turn_of(stage, Counting("b", 20), head_start=100))
    assert "".join(stage.steps).index("b" * 19) < 3


def test_whole_calls_of_a_low_priority_wait_for_the_steps_of_an_urgent_video():
    flow = Whole()
    before_steps = []
    denoiser = Counter(lambda states: before_steps.append(flow.order))
    video = turn_of(denoiser, Counting("v", 8), stage_id="a.denoiser", head_start=3600)
    flows = [turn_of(flow, Counting("f", 1), stage_id="a.optical_flow", head_start=-3600) for _ in range(30)]
    answered(StageThread("stages"), video, *flows)
    assert before_steps == [""] * 8


def test_equal_calls_are_answered_one_after_the_other():
    stage, thread = Counter(), StageThread("counter")
    answered(thread, turn_of(stage, Counting("a", 10)), turn_of(stage, Counting("b", 10)))
    assert "".join(stage.steps) == "a" * 10 + "b" * 10


def test_calls_of_one_kind_take_steps_together_where_that_pays():
    stage = Counter()
    thread = StageThread("counter", counting_steps(stage, GPU(torch.device("cpu"))))
    thread.sizes.max_size = 4
    turns = [turn_of(stage, Counting(name, 20)) for name in "abcd"]
    large = turn_of(stage, Counting("l", 20, "large"))
    answered(thread, *turns, large)
    assert "abcd" in stage.steps and len(stage.steps) < 60
    assert max(turns[0].progress.batch_sizes) == 4 and set(large.progress.batch_sizes) == {1}
    assert turns[0].seconds < 20 * STEP  # each has its part


def test_on_a_cpu_a_batch_stays_on_though_its_steps_wait_for_the_cores():
    def work_and_wait(states):
        until = time.process_time() + 4 * STEP
        while time.process_time() < until:
            pass
        time.sleep(20 * STEP * (len(states) - 1))  # as if other stages had the cores during every batch

    stage, thread = Counter(work_and_wait), StageThread("counter")
    thread.sizes.max_size = 2
    answered(thread, *(turn_of(stage, Counting(name, 8)) for name in "ab"))
    assert stage.steps.count("ab") >= 6


def test_sizes_that_do_not_pay_are_given_up():
    sizes = batch_sizes.BatchSizes(8)
    seconds, chosen = {1: 1.0, 2: 1.2, 4: 2.3}, []
    for _ in range(8):
        chosen.append(size := sizes.choose("small", 8))
        compiling = 10.0 if chosen.count(size) == 1 else 0.0
        sizes.note("small", size, compiling + seconds[size])
    assert chosen == [1, 1, 2, 2, 4, 4, 2, 2]
    sizes.limit("small", 1)
    assert sizes.choose("small", 8) == 1 == sizes.choose("unknown", 8)


def test_one_slow_step_does_not_turn_batches_off():
    sizes, chosen = batch_sizes.BatchSizes(8), []
    for _ in range(30):
        chosen.append(size := sizes.choose("small", 8))
        is_disturbed = size == 2 and chosen.count(2) == 2
        sizes.note("small", size, 10.0 if is_disturbed else 1 + size / 10)
    assert chosen[3:5] == [2, 1] and chosen[-5:] == [8] * 5


@pytest.mark.parametrize(("free", "rows", "together"), [(50, 1, 1), (450, 1, 4), (450, 2, 2)])
def test_a_batch_admits_as_many_requests_as_the_free_memory_holds(free, rows, together, monkeypatch):
    stage = Counter()
    thread = StageThread("counter", counting_steps(stage, GPU(torch.device("cuda"), has_neighbours=True)))
    released = []
    pretend_gpu(monkeypatch, free=free, peak=lambda: 100 * rows * len(stage.steps[-1]), release=lambda: released.append(len(stage.steps)))
    thread.sizes.max_size = 8
    answered(thread, turn_of(stage, Counting("a", 1, rows=rows)))
    answers = answered(thread, *(turn_of(stage, Counting(name, 2, rows=rows)) for name in "abcdefgh"))
    assert answers == [f"{name} took 2" for name in "abcdefgh"] and max(map(len, stage.steps)) == together
    thread.submit(lambda: None).result(10)
    assert len(stage.steps) in released, "an idle stage leaves what it has cached to its neighbours"


class Skipping(Counter):
    """Takes the steps of a `Denoise`. One in which all passes are skipped takes no time."""

    def start(self, call):
        return Counting("fe"[call.sampling.skips is None], call.steps)

    def step(self, states):
        if all(state.name == "f" and state.done in SKIPPED for state in states):
            self.steps.append("")
            return [replace(state, done=state.done + 1) for state in states]
        return super().step(states)


SKIPPED = (4, 5, 7, 8)
EXACT = replace(some_call(), sampling=Sampling((*(1 - step / 9 for step in range(9)), 0.0), Guidance(), 1))
FAST = replace(EXACT, sampling=replace(EXACT.sampling, skips=Skips(SKIPPED)))


def test_skipped_steps_do_not_make_other_videos_seem_short_or_small(monkeypatch):
    stage = Skipping()
    thread = StageThread("counter", counting_steps(stage, GPU(torch.device("cuda"), has_neighbours=True)))
    pretend_gpu(monkeypatch, free=250, peak=lambda: 100 * len(stage.steps[-1]))
    answered(thread, turn_of(stage, FAST))
    thread.sizes.max_size = 8
    exact = [turn_of(stage, EXACT) for _ in range(4)]
    answered(thread, *exact)
    assert max(map(len, stage.steps)) == 2
    waiting = [turn_of(stage, call) for call in (EXACT, FAST)]
    answered(thread, turn_of(stage, FAST))
    for turn in waiting:
        turn.begin(None)
    thread.order.choose(waiting)
    assert waiting[0].expected_seconds >= 9 * STEP and waiting[1].expected_seconds == pytest.approx(5 / 9 * waiting[0].expected_seconds)


def test_a_shared_step_is_charged_to_those_who_compute_in_it():
    stage = Skipping()
    thread = StageThread("counter")
    thread.sizes.choose = lambda kind, waiting: waiting
    exact, fast = turn_of(stage, EXACT), turn_of(stage, FAST)
    answered(thread, exact, fast)
    assert stage.steps == ["ef"] * 9 and exact.seconds - fast.seconds >= len(SKIPPED) * STEP


def test_a_batch_that_was_halved_grows_again_after_a_while(monkeypatch):
    sizes = batch_sizes.BatchSizes(4)
    for size in (1, 2, 4) * 2:
        sizes.note("small", size, STEP)
    sizes.limit("small", 2)
    assert sizes.choose("small", 8) == 2
    monkeypatch.setattr(batch_sizes, "OOM_LIMIT_SECONDS", 0.0)
    sizes.limit("small", 2)
    assert sizes.choose("small", 8) == 4


def test_a_batch_without_memory_is_halved_and_a_faulty_call_fails_alone():
    def fails(states):
        if len(states) > 2:
            return torch.OutOfMemoryError("4 are too many")
        return ValueError("x") if any(state.name == "x" and state.done == 3 for state in states) else None

    stage = Counter(fails)
    thread = StageThread("counter", counting_steps(stage, GPU(torch.device("cpu"))))
    thread.sizes.max_size = 8
    *others, faulty = answered(thread, *(turn_of(stage, Counting(name, 12)) for name in "abcx"))
    assert others == ["a took 12", "b took 12", "c took 12"] and isinstance(faulty, ValueError)
    assert max(map(len, stage.steps)) == 2


def test_a_failed_batch_has_left_the_memory_before_its_requests_go_on_alone():
    held, freed = [], []

    def fails(states):
        if len(states) > 1:
            activations = Counter()
            held.append(weakref.ref(activations))
            raise torch.OutOfMemoryError("2 are too many")
        freed.extend(activations() is None for activations in held)

    stage, thread = Counter(fails), StageThread("counter")
    thread.sizes.max_size = 2
    assert answered(thread, *(turn_of(stage, Counting(name, 6)) for name in "ab")) == ["a took 6", "b took 6"]
    assert freed and all(freed)


def test_a_cancelled_call_ends_between_two_steps_and_one_that_waits_at_once():
    stage, thread = Counter(), StageThread("counter")
    steps = CallProgress(count_step=lambda: len(stage.steps) >= 3 and steps.stop())
    waiting = CallProgress()
    waiting.stop()
    cancelled, goes_on, never = answered(
        thread,
        turn_of(stage, Counting("c", 100), progress=steps),
        turn_of(stage, Counting("g", 4)),
        turn_of(stage, Counting("n", 9), progress=waiting),
    )
    assert isinstance(cancelled, CancelledError) and isinstance(never, CancelledError) and goes_on == "g took 4"
    assert len(stage.steps) < 8 and "n" not in stage.steps


def test_a_function_waits_for_the_calls_before_it_and_those_behind_it_for_the_function():
    stage, thread, seen = Counter(), StageThread("counter"), []
    first = thread.submit_task(turn_of(stage, Counting("a", 5)))
    function = thread.submit(lambda: seen.append(len(stage.steps)))
    second = thread.submit_task(turn_of(stage, Counting("b", 5)))
    wait([first, function, second], 20)
    assert seen == [5] and stage.steps == ["a"] * 5 + ["b"] * 5


def test_a_call_that_gives_way_keeps_all_of_its_steps(tmp_path):
    job = ForJob(Claim("video_1", 1, "a"), f"file://{tmp_path}", "f", "identity", "scope")
    must_yield = threading.Event()
    cache = ResultCache()
    turn = turn_of(
        Counter(lambda states: states[0].done == 2 and must_yield.set()), Counting("a", 20), checkpoint=SamplerCheckpoint(job, cache)
    )
    turn.must_yield = must_yield
    (error,) = answered(StageThread("first"), turn)
    cache._writer.submit(int).result()  # so everything before is written
    state = SamplerCheckpoint(replace(job, is_repeated=True), ResultCache())
    state.find()
    assert isinstance(error, NotReadyError) and state.found.open(torch.device("cpu")) == 3


def test_a_long_call_goes_on_in_another_replica_from_its_kept_state(tmp_path, monkeypatch):
    monkeypatch.setattr(sampler_checkpoints, "INTERVAL_SECONDS", 4 * STEP)
    job = ForJob(Claim("video_1", 1, "a"), f"file://{tmp_path}", "f", "identity", "scope")
    stage, killed, cache = Counter(), CallProgress(count_step=lambda: len(stage.steps) == 12 and killed.stop()), ResultCache()
    answered(StageThread("first"), turn_of(stage, Counting("a", 20), progress=killed, checkpoint=SamplerCheckpoint(job, cache)))
    cache._writer.submit(int).result()  # so everything before is written
    other, state, progress = Counter(), SamplerCheckpoint(replace(job, is_repeated=True), ResultCache()), CallProgress()
    state.find()
    assert answered(StageThread("second"), turn_of(other, Counting("a", 20), progress=progress, checkpoint=state)) == ["a took 20"]
    assert progress.step_ranges[0][0] == 21 - len(other.steps), "its trace begins with the first step that this replica took"
    assert 8 <= len(other.steps) <= 13  # of the twelve at most four or five are taken again
    state.remove()
    state._cache._writer.submit(int).result()
    assert not [file for file in tmp_path.rglob("*") if file.is_file()]


def test_a_kept_state_stays_until_the_result_is_written(tmp_path):
    job = ForJob(Claim("video_1", 1, "a"), f"file://{tmp_path}", "f", "identity", "scope")
    cache, written, files = ResultCache(), Future(), []
    state = SamplerCheckpoint(job, cache)
    state.write(TensorTree("[]", torch.zeros(1, dtype=torch.uint8)), seconds=10.0)
    for act in (lambda: state.remove(after=written), lambda: written.set_result(1)):
        act()
        cache._writer.submit(int).result()
        files.append(sum(file.is_file() for file in tmp_path.rglob("*")))
    assert files == [1, 0]


def test_a_stage_that_cannot_tell_its_kinds_apart_leaves_nobody_waiting(monkeypatch):
    stage, thread = Counter(), StageThread("counter")
    with monkeypatch.context() as broken:
        broken.setattr(stage, "kind", lambda state: 1 / 0)
        assert isinstance(answered(thread, turn_of(stage, Counting("a", 5)))[0], ZeroDivisionError)
    assert answered(thread, turn_of(stage, Counting("b", 5))) == ["b took 5"]


def test_whole_calls_are_answered_in_the_order_of_arrival_and_urgent_ones_before_their_time():
    stage, thread = Whole(), StageThread("whole")
    head_starts = {"a": 0, "b": 0, "u": 100, "v": 200, "l": -100}
    answered(thread, *(turn_of(stage, Counting(name, 1), head_start=seconds) for name, seconds in head_starts.items()))
    assert stage.order == "vuabl"


def test_a_cheap_whole_call_overtakes_a_costly_one_unless_that_has_waited_long():
    stage, thread = Whole(), StageThread("whole")
    calls = {"l": (200, 10), "s": (100, 1), "o": (2000, 10)}  # seconds waited, and cost
    answered(thread, *(turn_of(stage, Counting(name, 1), head_start=waited, cost=cost) for name, (waited, cost) in calls.items()))
    assert stage.order == "osl"


def test_an_urgent_call_does_not_overtake_a_function():
    """Such as an exchange of weights."""
    stage, thread, gate = Whole(), StageThread("whole"), threading.Event()
    thread.submit(gate.wait)
    first = thread.submit_task(turn_of(stage, Counting("a", 1)))
    function = thread.submit(lambda: stage.order)
    urgent = thread.submit_task(turn_of(stage, Counting("u", 1), head_start=100))
    gate.set()
    wait([first, urgent], 20)
    assert (function.result(20), stage.order) == ("a", "au")


def test_an_error_reaches_its_caller_and_the_thread_goes_on():
    thread = StageThread("counter")
    with pytest.raises(ZeroDivisionError):
        thread.submit(lambda: 1 / 0).result(10)
    assert thread.submit(lambda: 1).result(10) == 1


def test_a_call_is_answered_in_the_context_of_its_request():
    request, seen = ContextVar("request", default=""), []

    def begin():
        seen.append(request.get())
        return Counter()

    request.set("mine")
    turn = Task(Counting("a", 1), begin, progress=CallProgress())
    request.set("another")
    assert answered(StageThread("counter"), turn) == ["a took 1"] and seen == ["mine"]


@pytest.mark.parametrize("head_start", [0, 3600])
def test_no_priority_of_another_tenant_overtakes_a_running_video(head_start, monkeypatch):
    def arrive(states):
        if len(stage.steps) == 4:
            theirs = [turn_of(stage, Counting("b", 12), tenant="b", head_start=head_start) for _ in range(6)]
            answers.extend(map(thread.submit_task, theirs))

    answers = []
    stage = Counter(arrive)
    thread = StageThread("counter")
    monkeypatch.setattr(time, "perf_counter", lambda: len(stage.steps))  # a step takes a second
    answered(thread, turn_of(stage, Counting("a", 12), tenant="a"))
    wait(answers, 20)
    assert stage.steps[:20].count("a") == 12 and "b" in stage.steps[:8]
