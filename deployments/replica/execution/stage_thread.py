"""Run all of a replica's calls in its single compute thread, interleaving them step by step.

A `Task` is one call (`task.py`). The thread picks the next task (`task_order.py`) after each sampler step. A call without
sampler steps, such as encoding a prompt, runs whole.

Compatible requests are batched into one step if that is faster (`batch_sizes.py`) and fits in memory (`gpu/step_memory.py`).
Meanwhile, the sampler states of the other requests, such as their latents, are offloaded to RAM.

A replica with several ranks (GPUs) can run the steps of different calls in parallel, each on some of its ranks. The
config option `min_ranks` turns this on (`subgroup_tasks.py`).
"""

import threading
import time
from collections import deque
from collections.abc import Callable, Hashable, Iterator
from concurrent.futures import Future, ThreadPoolExecutor
from contextlib import contextmanager, nullcontext
from dataclasses import dataclass
from functools import partial
from typing import Any

import torch

from aiprod_components.devices.out_of_memory import is_out_of_memory
from aiprod_components.errors import CancelledError, NotReadyError, UnavailableError
from deployments.messages.threads import fail_if_pending
from deployments.replica.execution.batch_sizes import BatchSizes
from deployments.replica.execution.cpu_threads import CpuThreads, Threads
from deployments.replica.execution.host import Host
from deployments.replica.execution.subgroup_tasks import SubgroupTasks
from deployments.replica.execution.task import Task
from deployments.replica.execution.task_order import TaskOrder
from deployments.replica.execution.watchdog import Watchdog
from deployments.replica.gpu.lost_device import describe_device_loss, is_device_lost
from deployments.replica.gpu.residency import GPU
from deployments.replica.gpu.step_memory import StepMemory
from deployments.replica.health import Health
from deployments.telemetry.logs import logger

log = logger(__name__)

POLL_SECONDS = 0.01  # polling interval while the scheduling policy keeps the device idle for a call that is about to arrive


@dataclass(frozen=True, eq=False)
class _ControlWork:
    """Holds work that belongs to no call, such as loading weights."""

    function: Callable[[], Any]
    future: Future[Any]


class StageThread:
    """Runs all of a replica's networks in one thread.

    With several threads, each would start its own OpenMP pool, and the pools would compete for the cores.
    """

    def __init__(self, name: str, gpu: GPU | None = None, *, ranks: int = 1) -> None:
        self._pool = ThreadPoolExecutor(max_workers=1, thread_name_prefix=name)
        self._lock = threading.Lock()
        self._arrived = deque[Task | _ControlWork]()  # work that has not begun, in the order of arrival
        self._between_steps = deque[_ControlWork]()  # short work that need not wait for the running calls to end
        self._begun_tasks: list[Task] = []  # the calls that have begun and are not answered yet
        self._is_working = False  # whether the thread's loop (`_work`) is running
        self._woken = threading.Event()  # set when work arrives, or a subgroup's step ends
        self._gpu = gpu or GPU(torch.device("cpu"))
        self._memory = StepMemory(self._gpu)  # knows how much GPU memory a step needs
        self._cores = CpuThreads()  # sets PyTorch's thread count
        self._computing: list[Task] = []  # the calls that the thread computes right now
        self._running_control_work: _ControlWork | None = None
        self._broken_message: str | None = None  # once the replica is broken: the error message for all work
        self.sizes = BatchSizes()  # learns the best batch size from the durations of steps
        self.order = TaskOrder(self._gpu)
        self.subgroups = SubgroupTasks(self._gpu, self.order, count=ranks, wake=self._woken.set)
        self.watchdog = Watchdog(self._gpu)  # detects when this thread hangs
        self.host = Host(is_cpu=self._gpu.is_cpu)  # the CPU threads that prepare calls and finish their output
        self.health = Health(name, check_for_hang=self.check_for_hang, refuse_work=self._refuse_all)

    def submit[T](self, function: Callable[..., T], *arguments: Any) -> Future[T]:
        """Run a function in this thread once all earlier calls are answered. Calls that arrive later wait for the function."""
        future = Future[T]()
        self._arrive(_ControlWork(partial(function, *arguments), future), queue=self._arrived)
        return future

    def submit_between_steps[T](self, function: Callable[[], T]) -> Future[T]:
        """Run a short function after the step or the whole call that is under way."""
        future = Future[T]()

        def run() -> T:
            for task in self._begun_tasks:  # the function may move weights
                task.park()  # offloads its sampler state to RAM
            return function()

        self._arrive(_ControlWork(run, future), queue=self._between_steps)
        return future

    def set_threads(self, threads: Threads) -> None:
        """Use this many threads from the next step on. With `auto`, use a fraction of the cores that is recomputed for each step."""
        self._cores.wanted = threads

    def submit_task(self, task: Task) -> Future[Any]:
        """Queue a call, and return the future of its result."""
        self._arrive(task, queue=self._arrived)
        return task.future

    def check_for_hang(self) -> None:
        """Make the replica broken if this thread or one of the host's hangs. Call it regularly."""
        config = self.watchdog.config
        if reason := self.watchdog.find_hang() or self.subgroups.find_hang(config) or self.host.find_hang(config):
            self.health.mark_broken(f"is hung: {reason}")

    def _refuse_all(self, message: str) -> None:
        """Answer all work with errors: its jobs go on elsewhere, and Serve has no call to wait for.

        Only the calls that are being computed may be at fault, so only these lose an attempt.
        """
        with self._lock:
            self._broken_message = message
            waiting = [*self._arrived, *self._between_steps, *self._begun_tasks]
            self._arrived.clear()
            self._between_steps.clear()
        for task in [] if self.host.is_hung_for_other_call else [*self._computing, *self.subgroups.computing]:
            fail_if_pending(task.future, UnavailableError(message))
        for work in filter(None, (self._running_control_work, *waiting)):
            fail_if_pending(work.future, NotReadyError(message))
        self.host.refuse_all_work(message)
        self._woken.set()

    def _arrive(self, work: Task | _ControlWork, *, queue: deque[Any]) -> None:
        with self._lock:
            if self._broken_message is not None:
                fail_if_pending(work.future, NotReadyError(self._broken_message))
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
                self._cores.apply_wanted()
                self._go_on()
                self._drop_answered()
                if not self._begun_tasks and not self._arrived and self._broken_message is None:
                    self._gpu.rest()
            except Exception as error:  # else these calls would wait for ever, and all that follow
                failed = [task for task in self._begun_tasks if not task.future.done()] or list(filter(self._take, self._waiting_calls()))
                log.exception("%d calls of a stage fail", len(failed))
                self.subgroups.wait()  # the policy will not see these calls any more, and would give their ranks away
                for task in failed:
                    task.fail(error)
                self._begun_tasks = []
            with self._lock:
                if not self._arrived and not self._begun_tasks and not self._between_steps:
                    self._cores.release()
                    self.watchdog.rest()
                    self._is_working = False
                    return

    def _go_on(self) -> None:
        """Begin a call or take a step, as the policy says. A function waits until no call is left, and those behind it wait for it."""
        self._woken.clear()
        self.subgroups.collect()
        for task in [task for task in self._begun_tasks if not task.is_computing]:
            try:
                task.progress.check()
            except CancelledError as error:
                task.fail(error)
        self._drop_answered()
        self._run_between_steps()
        calls = self._waiting_calls()
        if not calls and not self._begun_tasks:
            if self._arrived and isinstance(chore := self._arrived[0], _ControlWork) and self._take(chore):
                self._run_chore(chore)
            return
        if self.subgroups.is_in_use:
            self._divide_ranks([*self._begun_tasks, *calls])
            return
        chosen = self.order.choose(self._without_held_up([*self._begun_tasks, *calls]))
        self._cores.adjust()
        if not chosen:
            time.sleep(POLL_SECONDS)
        elif chosen[0].state is None:
            self._begin(chosen[0])
        else:
            self._step(chosen)

    def _divide_ranks(self, tasks: list[Task]) -> None:
        """Begin the calls and the steps that have their ranks now. A step of the whole group is taken in this thread."""
        chosen = self.subgroups.choose(tasks)
        self._cores.adjust()
        # Steps first, since a call that resumes may wait for all ranks.
        for task, ranks in sorted(chosen.items(), key=lambda each: each[0].state is None):
            if task.state is None:
                self._begin(task)
            elif len(ranks) < self.subgroups.count:
                self.subgroups.start(task, ranks)
            else:
                self._step([task])
        if not chosen and self.subgroups.computing:
            self.watchdog.rest()  # each subgroup has its own
            self._woken.wait()

    def _without_held_up(self, tasks: list[Task]) -> list[Task]:
        """Leave out the calls that would wait for the host on the device, if others of the first class can use it as it is."""
        if not self.host.finishers.is_over_half_full:
            return tasks
        first_class = min(task.priority.job_class for task in tasks)
        others = [task for task in tasks if task.host is None and task.priority.job_class == first_class]
        return [task for task in others if self._gpu.is_ready(task.stage_id)] or tasks

    def _run_between_steps(self) -> None:
        with self._lock:
            chore = self._between_steps.popleft() if self._between_steps else None
        if chore is not None and chore.future.set_running_or_notify_cancel():
            self._run_chore(chore)
            self.watchdog.beat()

    def _run_chore(self, chore: _ControlWork) -> None:
        self._running_control_work = chore
        self.watchdog.beat(is_loading=True)
        try:
            chore.future.set_result(chore.function())
        except Exception as error:  # noqa: BLE001 - it is raised where the future is awaited
            fail_if_pending(chore.future, error)
        self._running_control_work = None

    def _waiting_calls(self) -> list[Task]:
        """Return the calls that have arrived before the next function. No weights are moved for those that are cancelled."""
        with self._lock:
            arrived = list(self._arrived)
        calls = list[Task]()
        for work in arrived:
            if not isinstance(work, Task):
                break
            if work.future.cancelled():
                self._take(work)
            else:
                calls.append(work)
        return calls

    def _take(self, work: Task | _ControlWork) -> bool:
        """Take work from those that have arrived. False: it was cancelled or refused."""
        with self._lock:
            if self._broken_message is not None:
                return False
            self._arrived.remove(work)
        return work.future.set_running_or_notify_cancel()

    def _begin(self, task: Task) -> None:
        if not self._take(task):
            return
        self._begun_tasks.append(task)
        for other in self._begun_tasks:
            if other.stage_id != task.stage_id:  # before any weights leave, of which a state may hold views
                other.park()
        with self._working_for([task]):
            # A GPU that is full drops its LoRAs, which a subgroup's step may be using.
            task.begin(None if self.subgroups.uses_first_rank else self._gpu, between=self._between_parts)

    def _between_parts(self) -> None:
        self.watchdog.beat()
        self._cores.adjust()

    def _step(self, chosen: list[Task]) -> None:
        """Take a step for the first of these calls, together with others of its kind."""
        first = chosen[0]
        # Others join once the weights are there, and the memory that is free beside them is known.
        alike = self._gather_alike(chosen) if self._gpu.is_ready(first.stage_id) else [first]
        admitted = self._memory.admit(first.kind, [task.state.rows for task in alike])
        tasks = alike[: self.sizes.choose(self._measured_as(first), admitted)]
        with self._working_for(tasks):
            self._advance(tasks)

    def _gather_alike(self, chosen: list[Task]) -> list[Task]:
        """Return the calls of the first one's kind. Begin new ones, whose state alone tells their kind."""
        first = chosen[0]
        for task in chosen:
            if task.state is None and task.stage_id == first.stage_id and task.can_step:
                self._begin(task)
                self._drop_answered()
        return [task for task in chosen if task.state is not None and task.kind == first.kind]

    @contextmanager
    def _working_for(self, tasks: list[Task]) -> Iterator[None]:
        self._computing = tasks
        self.watchdog.beat()
        try:
            with self.order.charging(tasks):
                yield
        finally:
            self._computing = []

    def _measured_as(self, task: Task) -> Hashable:
        """Return what steps have in common whose times can be compared: on a CPU, more threads take more time for the same work."""
        return task.workload, self._cores.threads if self._gpu.is_cpu else 0

    def _advance(self, tasks: list[Task]) -> None:
        first = tasks[0]
        rows = sum(task.state.rows for task in tasks)
        computed = [task.state.rows - task.skipped_in(1) for task in tasks]
        is_whole = sum(computed) == rows  # else its time and memory say nothing of other steps
        for task in self._begun_tasks:
            if task not in tasks and not task.future.done():
                task.park()

        def step() -> tuple[list[Any], float, float]:
            started = time.perf_counter()
            used = self._gpu.clock()
            with self._memory.measure(first.kind, rows=rows) if is_whole else nullcontext():
                states = first.stage.step([task.unpark() for task in tasks])
            self._gpu.synchronize()  # else steps would count that have only been sent to the device
            return states, time.perf_counter() - started, (self._gpu.clock() - used) / rows

        made = None
        is_full = False
        try:
            # A batch takes the memory that is free, and moves no weights.
            made = self._gpu.run(first.stage_id, step, call=first.call, is_step=True) if len(tasks) == 1 else step()
        except Exception as error:  # noqa: BLE001 - the others' requests go on
            if len(tasks) == 1 or is_device_lost(error):
                for task in tasks:
                    task.fail(error)
                return
            log.info("%d requests take a step one by one after a %s", len(tasks), type(error).__name__)
            is_full = is_out_of_memory(error)
        if made is None:  # outside of the `except`: until its end the error holds what the step had on the device
            if is_full:
                self.sizes.limit(self._measured_as(first), len(tasks) // 2)
                self._gpu.recover()
            for task in tasks:  # their states are as before the step: only a faulty one fails
                self._advance([task])
            return
        states, seconds, row_used = made
        if is_whole:
            self.sizes.note(self._measured_as(first), len(tasks), row_used * first.state.rows * len(tasks))  # as if all were like the first
        if len(tasks) == 1:
            self.order.note_step(first, seconds)
        costs = computed if any(computed) else [1] * len(tasks)
        for task, state, cost in zip(tasks, states, costs, strict=True):
            if self.subgroups.count > 1:
                task.ranks = range(self.subgroups.count)
            task.advance(state, seconds=seconds * cost / sum(costs), together=len(tasks))

    def _drop_answered(self) -> None:
        answered = [task for task in self._begun_tasks if task.future.done()]
        self._begun_tasks = [task for task in self._begun_tasks if task not in answered]
        errors = [task.future.exception() for task in answered]
        for error in filter(is_device_lost, errors):  # before another call meets it, and is blamed
            self.health.mark_broken(describe_device_loss(error))
        if self.health.find_error() is not None:
            return
        self.subgroups.release_answered()
        if any(map(is_out_of_memory, errors)) and not self.subgroups.uses_first_rank:
            self._gpu.recover()
