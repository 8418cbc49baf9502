"""Simulate replicas that span several GPUs, for the capacity planner.

Such a replica computes several calls side by side, each on some of its ranks (GPUs). The simulation divides the
ranks with the server's own code, `deployments/scheduling/ranks.py`.
"""

import math
from collections.abc import Hashable
from dataclasses import dataclass
from functools import cached_property

from aiprod.capacity.simulation.replicas import NO_HISTORY, ONE_TENANT, Replica, Replicas, SimulatedCall, Task
from deployments.scheduling.job_priority import JobPriority
from deployments.scheduling.ranks import assign_ranks, divide_ranks

TOLERANCE_SECONDS = 1e-6  # two calls' sampler steps count as ending together if their ends are this close


@dataclass(slots=True, eq=False)
class SimulatedMultiGpuCall:
    """Wraps a simulated call as the `MultiGpuCall` that `scheduling/ranks.py` expects."""

    call: SimulatedCall
    job: Hashable
    stage_id: str  # FAMILY.STAGE
    since: float  # when the replica accepted the call
    min_ranks: int  # the fewest ranks that the call may run on
    expected_seconds: float = 0.0  # seconds of work left, if the call had all ranks
    ranks: range = range(0)  # the ranks of the call's latest sampler step
    task: Task | None = None  # the sampler steps that are running now, if any
    due: float = math.inf  # the deadline; simulated requests have none
    priority: JobPriority = ONE_TENANT  # equal for all calls, since the simulated traffic has a single tenant

    @property
    def is_computing(self) -> bool:
        return self.task is not None


class RankGroups(Replicas):
    """Simulates a stage's multi-GPU replicas. Unlike in `Replicas`, several calls compute at once, each on its own ranks."""

    @cached_property
    def _ranked_calls(self) -> dict[SimulatedCall, SimulatedMultiGpuCall]:
        """The wrapper of each call that still needs ranks."""
        return {}

    def _accept(self, call: SimulatedCall, replica: Replica, now: float) -> None:
        super()._accept(call, replica, now)
        min_ranks = self._stage_queue.min_ranks or 1
        self._ranked_calls[call] = SimulatedMultiGpuCall(call, call.job, call.stage_id, now, min_ranks)

    def _wake(self, replica: Replica, now: float) -> None:
        """Divide a replica's ranks again, even while the replica computes: some ranks may be free for a new call."""
        self._replicas_with_calls[replica.number] = replica
        self._start_next_steps(replica, now)

    def _interrupt(self, call: SimulatedCall, replica: Replica, now: float) -> None:
        """Stop a cancelled call, and give its ranks to the other calls."""
        if (task := self._ranked_calls[call].task) is not None:
            self._stop(task, task.steps_done(now), now)
        self._ranked_calls.pop(call, None)
        self._start_next_steps(replica, now)

    def _start_next_steps(self, replica: Replica, now: float) -> None:
        """Begin the steps that the rule allows. Once every call has its ranks, they go on until a call arrives or ends."""
        if not replica.calls:
            super()._start_next_steps(replica, now)
            return
        count = len(self._stage_queue.replica_gpus[replica.number].gpu_indices)
        calls = [self._ranked_calls[call] for call in replica.calls]
        for each in calls:
            left = each.call.steps_left - self._steps_done(each.call, now)
            each.expected_seconds = each.call.expected_seconds * left / each.call.steps_left * each.call.visit.time_fraction_by_ranks[count]
        starting, _ = assign_ranks(calls, NO_HISTORY, count=count, now=now)
        for each, ranks in starting:
            call = each.call
            each.ranks = ranks
            each.task = self._begin(
                replica, [call], call.steps_left, call.step_seconds * call.visit.time_fraction_by_ranks[len(ranks)], now, ranks
            )
        allotted = dict(divide_ranks(calls, NO_HISTORY, count=count, now=now)) if len(calls) > 1 else {calls[0]: count}
        tasks = {each: each.task for each in calls if each.task is not None}
        is_settled = allotted == {each: len(each.ranks) for each in tasks}
        if not is_settled or _may_overtake(calls):
            for task in tasks.values():
                self._shorten(task, now - TOLERANCE_SECONDS)  # videos in step with each other end their steps together

    def _steps_done(self, call: SimulatedCall, now: float) -> int:
        task = self._ranked_calls[call].task
        return task.steps_done(now) if task else 0

    def _is_under_way(self, task: Task) -> bool:
        ranked = self._ranked_calls.get(task.calls[0])
        return ranked is not None and ranked.task is task

    def _stop(self, task: Task, steps: int, now: float) -> None:
        super()._stop(task, steps, now)
        (call,) = task.calls
        self._ranked_calls[call].task = None
        if not call.steps_left:
            del self._ranked_calls[call]


def _may_overtake(calls: list[SimulatedMultiGpuCall]) -> bool:
    """Return whether a waiting call can become more urgent than one that computes. Only one with less work left can."""
    longest = max(each.expected_seconds for each in calls if each.is_computing)
    return any(each.expected_seconds < longest for each in calls if not each.is_computing)
