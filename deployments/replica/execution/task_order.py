"""Choose the compute thread's next tasks (calls): describe them and the device to the scheduling policy, and apply its decision."""

import time
from collections import defaultdict
from collections.abc import Hashable, Iterator, Sequence
from contextlib import contextmanager

from deployments.replica.execution.batch_sizes import StepTimes
from deployments.replica.execution.task import Turn
from deployments.replica.gpu.residency import GPU
from deployments.scheduling.policy import charge, choose, family_of
from deployments.scheduling.ranks import assign_ranks
from deployments.scheduling.state import JOBS_PER_ROUND, Device, History, WholeJob

UNTIMED_RATE = 0.001  # seconds per unit of cost; low, so that a new kind of call is timed soon


class TurnOrder:
    """Keeps the policy's history for one thread, and times calls and steps to rank them together."""

    def __init__(self, gpu: GPU) -> None:
        self.jobs_per_round = JOBS_PER_ROUND
        self._gpu = gpu
        self._history = History()
        self._move_seconds = 0.0
        self._preparing = list[Hashable]()
        self._steps = StepTimes()  # by workload, as a client sees them
        self._rates = StepTimes()  # seconds per unit of cost, by stage and type of call
        self._family_seconds = defaultdict[str, float](float)  # total seconds of finished calls, by family
        self._family_costs = defaultdict[str, float](float)

    def choose(self, turns: Sequence[Turn]) -> list[Turn]:
        """Return the task that goes next, then those that may be batched with it. An empty list means wait."""
        for turn in turns:
            turn.expected = self._estimate(turn)
        places = {turn.place for turn in turns}
        self._gpu.order.waiting = places
        device = Device(
            is_shared=self._gpu.is_shared,
            unloaded=frozenset(place for place in places if not self._gpu.is_ready(place)),
            moved_at=self._gpu.moved_at,
            move_seconds=self._move_seconds,
            jobs_per_round=self.jobs_per_round,
            preparing=tuple(self._preparing),
            jobs=self._estimate_jobs(turns) if self._gpu.is_shared else {},
        )
        chosen, self._history = choose(turns, self._history, device, now=time.monotonic())
        return chosen

    def assign(self, turns: Sequence[Turn], *, count: int) -> list[tuple[Turn, range]]:
        """Return the tasks that run a step now, each with its range of the `count` ranks."""
        for turn in turns:
            turn.expected = max(self._estimate(turn), _left_at_own_pace(turn))
            # The job's other steps are counted as on one GPU.
            turn.due = turn.deadline - turn.other_cost * self._family_rate(turn) * count
        chosen, self._history = assign_ranks(turns, self._history, count=count, now=time.monotonic())
        return chosen

    @contextmanager
    def preparing(self, turn: Turn) -> Iterator[None]:
        """Surround the host's work before a task, in any thread."""
        self._preparing.append(turn.job)
        try:
            yield
        finally:
            self._preparing.remove(turn.job)

    @contextmanager
    def charging(self, turns: Sequence[Turn]) -> Iterator[None]:
        """Surround work for tasks, and charge each tenant its part."""
        before = [(turn, turn.seconds) for turn in turns]
        moving = self._gpu.moving_seconds
        yield
        now = time.monotonic()
        self._move_seconds = (self._gpu.moving_seconds - moving) or self._move_seconds
        for turn, seconds in reversed(before):  # so that the first counts as served last
            self._history = charge(self._history, turn, seconds=turn.seconds - seconds, now=now)
            if turn.answer.done() and turn.answer.exception() is None:
                self._rates.note((turn.place, type(turn.call)), turn.seconds / turn.cost)
                self._family_seconds[family_of(turn.place)] += turn.seconds
                self._family_costs[family_of(turn.place)] += turn.cost

    def note_step(self, turn: Turn, seconds: float) -> None:
        """Note the time of a step that a task has taken alone, before its state advances. One with skipped passes tells nothing."""
        if not turn.skipped_in(1):
            self._steps.note(turn.workload, seconds)

    def _estimate_jobs(self, turns: Sequence[Turn]) -> dict[Hashable, WholeJob]:
        """Estimate each job by its family's mean rate, and by the task that knows of the most progress."""
        jobs = dict[Hashable, WholeJob]()
        for turn in sorted(turns, key=lambda turn: turn.job_cost):
            jobs.setdefault(turn.job, WholeJob(turn.job_since, turn.job_cost * self._family_rate(turn)))
        return jobs

    def _family_rate(self, turn: Turn) -> float:
        family = family_of(turn.place)
        timed_cost = self._family_costs[family]
        return self._family_seconds[family] / timed_cost if timed_cost else UNTIMED_RATE

    def _estimate(self, turn: Turn) -> float:
        """Return the seconds that a task has left: by its steps once they are timed, else by its cost."""
        rate = self._rates.shortest((turn.place, type(turn.call))) or UNTIMED_RATE
        if turn.state is None:
            return turn.cost * rate
        left = turn.steps - turn.state.done
        if step_seconds := self._steps.shortest(turn.workload):
            return (left - turn.skipped_in(left) / turn.state.rows) * step_seconds
        return left * turn.cost * rate / turn.steps


def _left_at_own_pace(turn: Turn) -> float:
    """Return the seconds that a task has left by its mean step. The shortest would miss a deadline where passes are skipped."""
    taken = len(turn.progress.batches)
    return (turn.steps - turn.state.done) * turn.seconds / taken if taken else 0.0
