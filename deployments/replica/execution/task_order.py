"""Choose which task a replica's compute thread runs next. A task is a call that the replica has accepted.

The scheduling policy (`deployments/scheduling/`) decides. This module tells the policy about the tasks and the GPU.
"""

import time
from collections import defaultdict
from collections.abc import Hashable, Iterator, Sequence
from contextlib import contextmanager

from deployments.replica.execution.batch_sizes import StepTimes
from deployments.replica.execution.task import Task
from deployments.replica.gpu.residency import GPU
from deployments.scheduling.policy import charge, choose, family_of
from deployments.scheduling.ranks import assign_ranks
from deployments.scheduling.state import JOBS_PER_ROUND, Device, History, WholeJob

# A call's cost is its estimated work, and timings convert cost to seconds. This rate is assumed for a kind of call that
# has not been timed yet. It is low, so that such a call runs soon and gets timed.
UNTIMED_SECONDS_PER_COST = 0.001


class TaskOrder:
    """Keeps the scheduling policy's history for one compute thread, and estimates each task's remaining seconds from timings."""

    def __init__(self, gpu: GPU) -> None:
        self.jobs_per_round = JOBS_PER_ROUND  # how many jobs a family may run before a waiting family gets the GPU
        self._gpu = gpu
        self._history = History()
        self._move_seconds = 0.0  # duration of the last move of weights between RAM and GPU
        self._preparing = list[Hashable]()  # the jobs that have a call which a host thread is preparing
        self._steps = StepTimes()  # seconds of a sampler step, for each group of equally slow calls (`Task.workload`)
        self._rates = StepTimes()  # seconds per unit of cost, by stage and type of call
        self._family_seconds = defaultdict[str, float](float)  # total seconds of finished calls, by family
        self._family_costs = defaultdict[str, float](float)  # total cost of the same calls

    def choose(self, tasks: Sequence[Task]) -> list[Task]:
        """Return the task that goes next, then those that may be batched with it. An empty list means wait."""
        for task in tasks:
            task.expected_seconds = self._estimate(task)
        stage_ids = {task.stage_id for task in tasks}  # the stages with waiting calls, as FAMILY.STAGE
        self._gpu.order.waiting = stage_ids  # the weights of these stages are offloaded last
        device = Device(
            is_shared=self._gpu.is_shared,
            unloaded=frozenset(stage_id for stage_id in stage_ids if not self._gpu.is_ready(stage_id)),
            moved_at=self._gpu.moved_at,
            move_seconds=self._move_seconds,
            jobs_per_round=self.jobs_per_round,
            preparing=tuple(self._preparing),
            jobs=self._estimate_jobs(tasks) if self._gpu.is_shared else {},
        )
        chosen, self._history = choose(tasks, self._history, device, now=time.monotonic())  # the policy's function, not this method
        return chosen

    def assign(self, tasks: Sequence[Task], *, count: int) -> list[tuple[Task, range]]:
        """In a replica with `count` ranks (GPUs), return the tasks that take a step now, and the ranks that each gets."""
        for task in tasks:
            task.expected_seconds = max(self._estimate(task), _left_at_own_pace(task))
            # The call is due before the job's deadline, to leave time for the job's other steps. Their time is
            # estimated as if they ran on one GPU.
            task.due = task.deadline - task.other_cost * self._family_rate(task) * count
        chosen, self._history = assign_ranks(tasks, self._history, count=count, now=time.monotonic())
        return chosen

    @contextmanager
    def preparing(self, task: Task) -> Iterator[None]:
        """Surround the host's work before a task, in any thread."""
        self._preparing.append(task.job)
        try:
            yield
        finally:
            self._preparing.remove(task.job)

    @contextmanager
    def charging(self, tasks: Sequence[Task]) -> Iterator[None]:
        """Surround work for tasks, and charge each tenant its part."""
        before = [(task, task.seconds) for task in tasks]
        moving = self._gpu.moving_seconds
        yield
        now = time.monotonic()
        self._move_seconds = (self._gpu.moving_seconds - moving) or self._move_seconds
        for task, seconds in reversed(before):  # so that the first counts as served last
            self._history = charge(self._history, task, seconds=task.seconds - seconds, now=now)
            if task.future.done() and task.future.exception() is None:
                self._rates.note((task.stage_id, type(task.call)), task.seconds / task.cost)
                self._family_seconds[family_of(task.stage_id)] += task.seconds
                self._family_costs[family_of(task.stage_id)] += task.cost

    def note_step(self, task: Task, seconds: float) -> None:
        """Note the time of a step that a task has taken alone, before its state advances. One with skipped passes tells nothing."""
        if not task.skipped_in(1):
            self._steps.note(task.workload, seconds)

    def _estimate_jobs(self, tasks: Sequence[Task]) -> dict[Hashable, WholeJob]:
        """Estimate each job by its family's mean rate, and by the task that knows of the most progress."""
        jobs = dict[Hashable, WholeJob]()
        for task in sorted(tasks, key=lambda task: task.job_cost):
            jobs.setdefault(task.job, WholeJob(task.job_since, task.job_cost * self._family_rate(task)))
        return jobs

    def _family_rate(self, task: Task) -> float:
        family = family_of(task.stage_id)
        timed_cost = self._family_costs[family]
        return self._family_seconds[family] / timed_cost if timed_cost else UNTIMED_SECONDS_PER_COST

    def _estimate(self, task: Task) -> float:
        """Return the seconds that a task has left: by its steps once they are timed, else by its cost."""
        rate = self._rates.shortest((task.stage_id, type(task.call))) or UNTIMED_SECONDS_PER_COST
        if task.state is None:
            return task.cost * rate
        left = task.steps - task.state.done
        if step_seconds := self._steps.shortest(task.workload):
            return (left - task.skipped_in(left) / task.state.rows) * step_seconds
        return left * task.cost * rate / task.steps


def _left_at_own_pace(task: Task) -> float:
    """Return the seconds that a task has left by its mean step. The shortest would miss a deadline where passes are skipped."""
    taken = len(task.progress.batch_sizes)
    return (task.steps - task.state.done) * task.seconds / taken if taken else 0.0
