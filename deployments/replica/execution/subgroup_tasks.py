"""Run the sampler steps of several calls in parallel, each on a subgroup of the replica's ranks.

For example, a replica with four ranks can run one call on ranks 0-1 and another on ranks 2-3. The option `min_ranks`
enables this. A `Task` is one call.

This code runs in the process of rank 0. The replica's GPU thread (the "compute thread") chooses the next steps with
`scheduling/ranks.py`, and charges their time to the tenants. It hands each step to a helper thread. There is one
helper thread for each rank, and a step goes to the thread of its subgroup's first rank. The helper thread of rank 0
computes on this process's GPU. The other helper threads only wait for the processes of their ranks.
"""

import time
from collections.abc import Callable, Collection, Hashable, Sequence
from concurrent.futures import Future, ThreadPoolExecutor, wait
from dataclasses import dataclass, field
from functools import partial

import torch

from aiprod_components.devices.out_of_memory import is_out_of_memory
from aiprod_components.errors import AiprodError
from aiprod_components.stages.distributed.rank_group import RankGroup
from aiprod_components.stages.distributed.subgroup_steps import SteppedState
from aiprod_components.stages.offloaded_state import OffloadedState
from deployments.config.settings import StageConfig
from deployments.replica.execution.batch_sizes import OOM_LIMIT_SECONDS
from deployments.replica.execution.task import Task
from deployments.replica.execution.task_order import TaskOrder
from deployments.replica.execution.watchdog import Watchdog
from deployments.replica.gpu.residency import GPU
from deployments.telemetry.logs import logger

log = logger(__name__)

TimedResult = tuple[SteppedState, float]  # a step's result, and its duration in seconds


@dataclass(frozen=True)
class _RankThread:
    """The helper thread of one rank, and the watchdog that notices if a step in that thread hangs."""

    watchdog: Watchdog
    pool: ThreadPoolExecutor = field(default_factory=partial(ThreadPoolExecutor, 1, "rank"))  # one thread, named "rank"


@dataclass(frozen=True)
class _StateHolder:
    """Records which subgroup holds a call's sampler state between two steps."""

    ranks: range
    # Whether this process has a complete copy of the state too. If not, the subgroup must send the state back before
    # the call can move to other ranks.
    is_whole: bool


@dataclass(frozen=True)
class _MemoryShortage:
    """Records that a kind of step ran out of memory on a subgroup of some size."""

    ranks: int  # the size of that subgroup
    # When this record expires, by `time.monotonic`. The shortage may pass, because another process may have caused it.
    until: float


class SubgroupTasks:
    """Runs steps on subgroups of the replica's `count` ranks. Use it in the compute thread.

    `wake` is called when a step ends.
    """

    def __init__(self, gpu: GPU, order: TaskOrder, *, count: int, wake: Callable[[], None]) -> None:
        self.count = count
        self.min_ranks = count  # the size of the smallest subgroup; the replica sets it from the option `min_ranks`
        self._gpu = gpu
        self._order = order
        self._wake = wake
        self._threads = [_RankThread(Watchdog(gpu)) for _ in range(count)]
        self._steps: dict[Task, Future[TimedResult | None]] = {}  # the steps that are running
        self._state_holders: dict[Task, _StateHolder] = {}
        self._memory_shortages: dict[Hashable, _MemoryShortage] = {}  # by `Task.workload`

    @property
    def is_in_use(self) -> bool:
        return self.min_ranks < self.count or bool(self._steps or self._state_holders)

    @property
    def computing(self) -> list[Task]:
        """The tasks whose steps are under way. Ask from any thread."""
        return list(self._steps.copy())

    @property
    def uses_first_rank(self) -> bool:
        """Whether another thread computes on this process's device."""
        return any(0 in task.ranks for task in self._steps)

    def find_hang(self, config: StageConfig) -> str | None:
        """Return why a subgroup counts as hung, or None. Its first rank's activity counts, which soon waits for any other that hangs."""
        for rank, thread in enumerate(self._threads):
            thread.watchdog.config = config
            if reason := thread.watchdog.find_hang():
                return f"on rank {rank}, {reason}"
        return None

    def choose(self, tasks: Sequence[Task]) -> dict[Task, range]:
        """Return the tasks that go on now, with their ranks. The states of the others leave the GPUs."""
        now = time.monotonic()
        self._memory_shortages = {workload: lack for workload, lack in self._memory_shortages.items() if now < lack.until}
        for task in tasks:
            task.min_ranks = max(self.min_ranks, self._ranks_too_few(task) + 1) if task.can_step else self.count
        chosen = dict(self._order.assign(tasks, count=self.count))
        self._release([task for task, held in self._state_holders.items() if not task.is_computing and chosen.get(task) != held.ranks])
        for task in tasks:
            if task.state is not None and len(chosen.get(task, ())) < self.count:
                task.park()
        return {task: ranks for task, ranks in chosen.items() if not task.future.done()}

    def start(self, task: Task, ranks: range) -> None:
        """Begin a step of a task that has begun."""
        thread = self._threads[ranks[0]]
        state = None if task in self._state_holders else task.park()
        task.ranks = ranks
        task.is_computing = True
        step = partial(self._step, task.stage.rank_group, ranks, state, needs_values=task.needs_next_values)
        self._steps[task] = thread.pool.submit(step, threads=torch.get_num_threads())
        self._steps[task].add_done_callback(lambda _: self._wake())

    def collect(self) -> None:
        """Book the steps that have ended."""
        for task in [task for task, step in self._steps.items() if step.done()]:
            task.is_computing = False
            try:
                self._book(task, self._steps[task].result())
            except Exception as error:  # noqa: BLE001 - the others' requests go on
                task.fail(error)
            del self._steps[task]

    def wait(self) -> None:
        """Wait until no step is under way."""
        wait(self._steps.values())

    def release_answered(self) -> None:
        self._release([task for task in self._state_holders if task.future.done() and not task.is_computing])

    def _ranks_too_few(self, task: Task) -> int:
        lack = None if task.state is None else self._memory_shortages.get(task.workload)
        return 0 if lack is None else lack.ranks

    def _step(
        self, group: RankGroup, ranks: range, state: OffloadedState | None, *, needs_values: bool, threads: int
    ) -> TimedResult | None:
        """Take a step in the thread of its first rank. None: these ranks have too little memory for it."""
        watchdog = self._threads[ranks[0]].watchdog
        watchdog.beat(read_remote_activity=None if 0 in ranks else partial(group.activity_of, ranks[0]))
        if 0 in ranks and threads != torch.get_num_threads():  # each thread has its own number
            torch.set_num_threads(threads)
        started = time.perf_counter()
        try:
            return group.step_on(ranks, state, needs_values=needs_values), time.perf_counter() - started
        except RuntimeError as error:
            if not is_out_of_memory(error):
                raise
        finally:
            watchdog.rest()
        if 0 in ranks:  # outside of the `except`: until its end the error holds what the step had on the device
            self._gpu.recover()
        return None

    def _book(self, task: Task, timed: TimedResult | None) -> None:
        if task.future.done():  # it was given up meanwhile
            return
        if timed is None:
            log.info("a step ran out of memory on %d ranks; videos of its kind get more for %g s", len(task.ranks), OOM_LIMIT_SECONDS)
            self._memory_shortages[task.workload] = _MemoryShortage(
                max(len(task.ranks), self._ranks_too_few(task)), time.monotonic() + OOM_LIMIT_SECONDS
            )
            return
        stepped, seconds = timed
        part = seconds * len(task.ranks) / self.count  # its part of the replica's time, as in a batch
        self._state_holders[task] = _StateHolder(task.ranks, stepped.is_whole)
        self._order.note_step(task, part)
        with self._order.charging([task]):
            task.advance_parked(stepped.state, seconds=seconds, charged=part)

    def _release(self, tasks: Collection[Task]) -> None:
        """Take these tasks' states from their subgroups, which are idle."""
        for task in tasks:
            held = self._state_holders.pop(task)
            try:
                whole = task.stage.rank_group.release(held.ranks, is_wanted=not held.is_whole and not task.future.done())
            except AiprodError as error:
                task.fail(error)
            else:
                if whole is not None:
                    task.take_parked(whole)
