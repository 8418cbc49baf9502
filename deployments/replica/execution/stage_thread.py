"""Run all of a replica's calls in its single compute thread, interleaving them step by step.

After each whole call and each sampler step, the thread picks the next call (`task_order.py`).
Compatible requests are batched into one step if that is faster (`batch_sizes.py`) and fits in memory (`gpu/step_memory.py`).
The states of the other requests are offloaded to RAM meanwhile.
With `min_ranks`, subgroups of the replica's ranks run steps in parallel (`subgroup_tasks.py`).
"""

import threading
import time
from collections import deque
from collections.abc import Callable, Hashable, Iterator
from concurrent.futures import Future, ThreadPoolExecutor
from contextlib import contextmanager, nullcontext
from dataclasses import dataclass
from functools import partial
from typing import Any, TypeVar

import torch

from aiprod_components.devices.out_of_memory import is_out_of_memory
from aiprod_components.errors import CancelledError, NotReadyError, UnavailableError
from deployments.messages.threads import refuse
from deployments.replica.execution.batch_sizes import BatchSizes
from deployments.replica.execution.cpu_threads import CoreShare, Threads
from deployments.replica.execution.host import Host
from deployments.replica.execution.subgroup_tasks import SubgroupTurns
from deployments.replica.execution.task import Turn
from deployments.replica.execution.task_order import TurnOrder
from deployments.replica.execution.watchdog import Watchdog
from deployments.replica.gpu.lost_device import describe_loss, is_device_lost
from deployments.replica.gpu.residency import GPU
from deployments.replica.gpu.step_memory import StepMemory
from deployments.replica.health import Health
from deployments.telemetry.logs import logger

log = logger(__name__)

T = TypeVar("T")
LOOK_SECONDS = 0.01  # polling interval while the policy waits for a call that is on its way


@dataclass(frozen=True, eq=False)
class _Task:
    """Holds work that belongs to no call, such as loading weights."""

    function: Callable[[], Any]
    answer: Future[Any]


class StageThread:
    """Runs a replica's networks in one thread: each thread would start its own OpenMP pool, and these would compete for the cores."""

    def __init__(self, name: str, gpu: GPU | None = None, *, ranks: int = 1) -> None:
        self._pool = ThreadPoolExecutor(max_workers=1, thread_name_prefix=name)
        self._lock = threading.Lock()
        self._arrived = deque[Turn | _Task]()
        self._between_steps = deque[_Task]()
        self._stepped: list[Turn] = []
        self._is_working = False
        self._woken = threading.Event()  # by an arrival, or the end of a subgroup's step
        self._gpu = gpu or GPU(torch.device("cpu"))
        self._memory = StepMemory(self._gpu)
        self._cores = CoreShare()
        self._computing: list[Turn] = []
        self._task: _Task | None = None  # the one that is running now
        self._refusal: str | None = None
        self.sizes = BatchSizes()
        self.order = TurnOrder(self._gpu)
        self.subgroups = SubgroupTurns(self._gpu, self.order, count=ranks, wake=self._woken.set)
        self.watchdog = Watchdog(self._gpu)
        self.host = Host(is_cpu=self._gpu.is_cpu)
        self.health = Health(name, look_for_hang=self.look_for_hang, refuse_work=self._refuse_all)

    def submit(self, function: Callable[..., T], *arguments: Any) -> Future[T]:
        """Run a function when all calls before it have been answered. Those after it wait for it."""
        future = Future[T]()
        self._arrive(_Task(partial(function, *arguments), future), queue=self._arrived)
        return future

    def submit_between_steps(self, function: Callable[[], T]) -> Future[T]:
        """Run a short function after the step or the whole call that is under way."""
        future = Future[T]()

        def run() -> T:
            for turn in self._stepped:  # the function may move weights
                turn.park()
            return function()

        self._arrive(_Task(run, future), queue=self._between_steps)
        return future

    def set_threads(self, threads: Threads) -> None:
        """Use this many threads from the next step on. With `auto`, use a fraction of the cores that is recomputed for each step."""
        self._cores.wanted = threads

    def answer(self, turn: Turn) -> Future[Any]:
        self._arrive(turn, queue=self._arrived)
        return turn.answer

    def look_for_hang(self) -> None:
        """Make the replica broken if this thread or one of the host's hangs. Call it regularly."""
        config = self.watchdog.config
        if reason := self.watchdog.find_hang() or self.subgroups.find_hang(config) or self.host.find_hang(config):
            self.health.break_down(f"is hung: {reason}")

    def _refuse_all(self, message: str) -> None:
        """Answer all work with errors: its jobs go on elsewhere, and Serve has no call to wait for.

        Only the calls that are being computed may be at fault, so only these lose an attempt.
        """
        with self._lock:
            self._refusal = message
            waiting = [*self._arrived, *self._between_steps, *self._stepped]
            self._arrived.clear()
            self._between_steps.clear()
        for turn in [] if self.host.hangs_for_another else [*self._computing, *self.subgroups.computing]:
            refuse(turn.answer, UnavailableError(message))
        for work in filter(None, (self._task, *waiting)):
            refuse(work.answer, NotReadyError(message))
        self.host.give_up(message)
        self._woken.set()

    def _arrive(self, work: Turn | _Task, *, queue: deque[Any]) -> None:
        with self._lock:
            if self._refusal is not None:
                refuse(work.answer, NotReadyError(self._refusal))
                return
            queue.append(work)
            self._woken.set()
            if not self._is_working:
                self._is_working = True
                self._pool.submit(self._work)

    def _work(self) -> None:
        """Work until nothing is left."""
        while True:
            self.watchdog.beat()
            try:
                self._cores.follow()
                self._go_on()
                self._drop_answered()
                if not self._stepped and not self._arrived and self._refusal is None:
                    self._gpu.rest()
            except Exception as error:  # else these calls would wait for ever, and all that follow
                failed = [turn for turn in self._stepped if not turn.answer.done()] or list(filter(self._take, self._waiting_calls()))
                log.exception("%d calls of a stage fail", len(failed))
                self.subgroups.wait()  # the policy will not see these calls any more, and would give their ranks away
                for turn in failed:
                    turn.fail(error)
                self._stepped = []
            with self._lock:
                if not self._arrived and not self._stepped and not self._between_steps:
                    self._cores.release()
                    self.watchdog.rest()
                    self._is_working = False
                    return

    def _go_on(self) -> None:
        """Begin a call or take a step, as the policy says. A function waits until no call is left, and those behind it wait for it."""
        self._woken.clear()
        self.subgroups.collect()
        for turn in [turn for turn in self._stepped if not turn.is_computing]:
            try:
                turn.progress.check()
            except CancelledError as error:
                turn.fail(error)
        self._drop_answered()
        self._run_between_steps()
        calls = self._waiting_calls()
        if not calls and not self._stepped:
            if self._arrived and isinstance(task := self._arrived[0], _Task) and self._take(task):
                self._run_task(task)
            return
        if self.subgroups.is_in_use:
            self._divide_ranks([*self._stepped, *calls])
            return
        chosen = self.order.choose(self._without_held_up([*self._stepped, *calls]))
        self._cores.adjust()
        if not chosen:
            time.sleep(LOOK_SECONDS)
        elif chosen[0].state is None:
            self._begin(chosen[0])
        else:
            self._step(chosen)

    def _divide_ranks(self, turns: list[Turn]) -> None:
        """Begin the calls and the steps that have their ranks now. A step of the whole group is taken in this thread."""
        chosen = self.subgroups.choose(turns)
        self._cores.adjust()
        # Steps first, since a call that resumes may wait for all ranks.
        for turn, ranks in sorted(chosen.items(), key=lambda each: each[0].state is None):
            if turn.state is None:
                self._begin(turn)
            elif len(ranks) < self.subgroups.count:
                self.subgroups.start(turn, ranks)
            else:
                self._step([turn])
        if not chosen and self.subgroups.computing:
            self.watchdog.rest()  # each subgroup has its own
            self._woken.wait()

    def _without_held_up(self, turns: list[Turn]) -> list[Turn]:
        """Leave out the calls that would wait for the host on the device, if others of the first class can use it as it is."""
        if not self.host.finishers.is_behind:
            return turns
        first_class = min(turn.standing.job_class for turn in turns)
        others = [turn for turn in turns if turn.host is None and turn.standing.job_class == first_class]
        return [turn for turn in others if self._gpu.is_ready(turn.place)] or turns

    def _run_between_steps(self) -> None:
        with self._lock:
            task = self._between_steps.popleft() if self._between_steps else None
        if task is not None and task.answer.set_running_or_notify_cancel():
            self._run_task(task)
            self.watchdog.beat()

    def _run_task(self, task: _Task) -> None:
        self._task = task
        self.watchdog.beat(is_loading=True)
        try:
            task.answer.set_result(task.function())
        except Exception as error:  # noqa: BLE001 - it is raised where the answer is awaited
            refuse(task.answer, error)
        self._task = None

    def _waiting_calls(self) -> list[Turn]:
        """Return the calls that have arrived before the next function. No weights are moved for those that are cancelled."""
        with self._lock:
            arrived = list(self._arrived)
        calls = list[Turn]()
        for work in arrived:
            if not isinstance(work, Turn):
                break
            if work.answer.cancelled():
                self._take(work)
            else:
                calls.append(work)
        return calls

    def _take(self, work: Turn | _Task) -> bool:
        """Take work from those that have arrived. False: it was cancelled or refused."""
        with self._lock:
            if self._refusal is not None:
                return False
            self._arrived.remove(work)
        return work.answer.set_running_or_notify_cancel()

    def _begin(self, turn: Turn) -> None:
        if not self._take(turn):
            return
        self._stepped.append(turn)
        for other in self._stepped:
            if other.place != turn.place:  # before any weights leave, of which a state may hold views
                other.park()
        with self._working_for([turn]):
            # A GPU that is full drops its LoRAs, which a subgroup's step may be using.
            turn.begin(None if self.subgroups.uses_first_rank else self._gpu, between=self._between_parts)

    def _between_parts(self) -> None:
        self.watchdog.beat()
        self._cores.adjust()

    def _step(self, chosen: list[Turn]) -> None:
        """Take a step for the first of these calls, together with others of its kind."""
        first = chosen[0]
        # Others join once the weights are there, and the memory that is free beside them is known.
        alike = self._gather_alike(chosen) if self._gpu.is_ready(first.place) else [first]
        admitted = self._memory.admit(first.kind, [turn.state.rows for turn in alike])
        turns = alike[: self.sizes.choose(self._measured_as(first), admitted)]
        with self._working_for(turns):
            self._advance(turns)

    def _gather_alike(self, chosen: list[Turn]) -> list[Turn]:
        """Return the calls of the first one's kind. Begin new ones, whose state alone tells their kind."""
        first = chosen[0]
        for turn in chosen:
            if turn.state is None and turn.place == first.place and turn.can_step:
                self._begin(turn)
                self._drop_answered()
        return [turn for turn in chosen if turn.state is not None and turn.kind == first.kind]

    @contextmanager
    def _working_for(self, turns: list[Turn]) -> Iterator[None]:
        self._computing = turns
        self.watchdog.beat()
        try:
            with self.order.charging(turns):
                yield
        finally:
            self._computing = []

    def _measured_as(self, turn: Turn) -> Hashable:
        """Return what steps have in common whose times can be compared: on a CPU, more threads take more time for the same work."""
        return turn.workload, self._cores.threads if self._gpu.is_cpu else 0

    def _advance(self, turns: list[Turn]) -> None:
        first = turns[0]
        rows = sum(turn.state.rows for turn in turns)
        computed = [turn.state.rows - turn.skipped_in(1) for turn in turns]
        is_whole = sum(computed) == rows  # else its time and memory say nothing of other steps
        for turn in self._stepped:
            if turn not in turns and not turn.answer.done():
                turn.park()

        def step() -> tuple[list[Any], float, float]:
            started = time.perf_counter()
            used = self._gpu.clock()
            with self._memory.measure(first.kind, rows=rows) if is_whole else nullcontext():
                states = first.stage.step([turn.unpark() for turn in turns])
            self._gpu.synchronize()  # else steps would count that have only been sent to the device
            return states, time.perf_counter() - started, (self._gpu.clock() - used) / rows

        made = None
        is_full = False
        try:
            # A batch takes the memory that is free, and moves no weights.
            made = self._gpu.run(first.place, step, call=first.call, is_step=True) if len(turns) == 1 else step()
        except Exception as error:  # noqa: BLE001 - the others' requests go on
            if len(turns) == 1 or is_device_lost(error):
                for turn in turns:
                    turn.fail(error)
                return
            log.info("%d requests take a step one by one after a %s", len(turns), type(error).__name__)
            is_full = is_out_of_memory(error)
        if made is None:  # outside of the `except`: until its end the error holds what the step had on the device
            if is_full:
                self.sizes.limit(self._measured_as(first), len(turns) // 2)
                self._gpu.recover()
            for turn in turns:  # their states are as before the step: only a faulty one fails
                self._advance([turn])
            return
        states, seconds, row_used = made
        if is_whole:
            self.sizes.note(self._measured_as(first), len(turns), row_used * first.state.rows * len(turns))  # as if all were like the first
        if len(turns) == 1:
            self.order.note_step(first, seconds)
        shares = computed if any(computed) else [1] * len(turns)
        for turn, state, share in zip(turns, states, shares, strict=True):
            if self.subgroups.count > 1:
                turn.ranks = range(self.subgroups.count)
            turn.advance(state, seconds=seconds * share / sum(shares), together=len(turns))

    def _drop_answered(self) -> None:
        answered = [turn for turn in self._stepped if turn.answer.done()]
        self._stepped = [turn for turn in self._stepped if turn not in answered]
        errors = [turn.answer.exception() for turn in answered]
        for error in filter(is_device_lost, errors):  # before another call meets it, and is blamed
            self.health.break_down(describe_loss(error))
        if self.health.find_error() is not None:
            return
        self.subgroups.release_answered()
        if any(map(is_out_of_memory, errors)) and not self.subgroups.uses_first_rank:
            self._gpu.recover()
