"""Simulate the replicas of one stage: route each call to a replica, run it on the device, and return its result.

Routing, the order of calls and batch sizes are decided by the same code as in real replicas.
"""

from collections import deque
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field
from itertools import chain
from random import Random
from typing import Any

from aiprod.capacity.simulation.clock import GPU, Callback, Clock, GPUClock
from aiprod.capacity.simulation.model import StageQueue, StageVisit
from deployments.replica.execution.batch_sizes import BatchSizes
from deployments.scheduling.job_priority import JobPriority
from deployments.scheduling.policy import rank
from deployments.scheduling.routing import Demand, Load, routing_key
from deployments.scheduling.state import History

# Arguments for the real scheduling policy. A `History` records how much each tenant was served, and when each stage last
# computed. It can stay empty here, because simulated traffic has one tenant, and the stage's weights stay loaded.
ONE_TENANT = JobPriority()
NO_HISTORY = History()


@dataclass(slots=True, eq=False)
class SimulatedCall:
    """One call of a job to a stage, while it is simulated."""

    job: Any
    visit_index: int  # among its job's visits
    visit: StageVisit  # the queueing model's description of this call, with its mean duration and its number of steps
    steps_left: int  # sampler steps
    step_seconds: float  # the duration of each step, drawn at random for this call
    job_began_at: float = 0.0  # when a dispatcher began to run its job
    other_calls_seconds: float = 0.0  # the work in the job's other unfinished calls
    sent_at: float = 0.0  # when it reached its stage's queue
    since: float = 0.0  # when its replica accepted it
    worked_seconds: float = 0.0  # so far
    replica: "Replica | None" = None
    priority: JobPriority = ONE_TENANT

    @property
    def stage_id(self) -> str:
        """Its stage, as FAMILY.STAGE."""
        return self.visit.stage_id

    @property
    def expected_seconds(self) -> float:
        """The remaining seconds, as a real replica would estimate them: from the mean duration, not the drawn duration."""
        return self.steps_left * self.visit.mean_seconds / self.visit.steps


@dataclass(slots=True, eq=False)
class Replica:
    """Holds the state of one simulated replica."""

    number: int
    calls: list[SimulatedCall] = field(default_factory=list[SimulatedCall])  # the accepted calls that still need the device
    task: "Task | None" = None  # what the device computes now
    accepted_count: int = 0  # all accepted calls, including those that have only CPU work left


@dataclass(slots=True, eq=False)
class Task:
    """Holds a run of sampler steps that a replica computes for one batch of calls."""

    replica: Replica
    calls: list[SimulatedCall]
    steps: int
    step_seconds: float
    began_at: float  # in global time
    start_reading: float  # the reading of `clock` at which its first step begins
    clock: Clock | GPUClock

    def steps_done(self, now: float) -> int:
        done = int((self.clock.read(now) - self.start_reading) / self.step_seconds) if self.step_seconds else 0
        return min(max(done, 0), self.steps - 1)


class Replicas:
    """The replicas of a queue. `answer` gets each finished call."""

    def __init__(self, queue: StageQueue, clock: Clock, answer: Callback, *, seed: int, gpus: Mapping[int, GPU]) -> None:
        self._gpus = gpus
        self.clock = clock
        self.busy_seconds = 0.0
        self._stage_queue = queue
        self._on_call_ended = answer
        self._random = Random(seed).random
        self._batch_sizes = BatchSizes(queue.max_batch_size)
        self._replicas_with_calls: dict[int, Replica] = {}  # by number; a queue may have no limit
        self._replica_count = queue.replicas
        self._full_replicas = 0
        self._unaccepted = deque[SimulatedCall]()

    def send(self, call: SimulatedCall, now: float) -> None:
        """Give a call to the replica that the router would choose. While all are full, calls wait in their order."""
        if self._full_replicas == self._replica_count:
            self._unaccepted.append(call)
            return
        replica = self._choose(call, now)
        self._accept(call, replica, now)
        self._wake(replica, now)

    def _wake(self, replica: Replica, now: float) -> None:
        """Let a replica choose among its calls as soon as it can."""
        if (task := replica.task) is None:
            self._replicas_with_calls[replica.number] = replica
            self._start_next_steps(replica, now)
        else:
            self._shorten(task, now)

    def _shorten(self, task: Task, now: float) -> None:
        """End a task after its current step."""
        if (steps := task.steps_done(now) + 1) < task.steps:
            task.steps = steps
            task.clock.schedule(task.start_reading + steps * task.step_seconds, self._end, task)

    def cancel(self, call: SimulatedCall, now: float) -> None:
        if (replica := call.replica) is None:
            self._unaccepted.remove(call)
            return
        if not call.steps_left:
            self._leave_host(call, replica, now)
            return
        replica.calls.remove(call)
        self._release(replica, now)
        self._interrupt(call, replica, now)

    def _interrupt(self, call: SimulatedCall, replica: Replica, now: float) -> None:
        if (task := replica.task) is not None and call in task.calls:
            self._stop(task, task.steps_done(now), now)
            self._start_next_steps(replica, now)

    def resize(self, count: int, now: float) -> None:
        """Send calls to this many replicas from now on. The others finish those that they have."""
        self._replica_count = count
        self._full_replicas = sum(
            each.accepted_count == self._stage_queue.max_ongoing_calls for each in self._replicas_with_calls.values() if each.number < count
        )
        while self._unaccepted and self._full_replicas < count:
            self.send(self._unaccepted.popleft(), now)

    @property
    def draining(self) -> int:
        return sum(number >= self._replica_count for number in self._replicas_with_calls)

    def _choose(self, call: SimulatedCall, now: float) -> Replica:
        """Return the best replica that is not full. The router's order of equal ones is arbitrary, so here it is random."""
        demand = Demand(call.stage_id)
        first = int(self._random() * self._replica_count)
        replicas = list[Replica]()
        for number in chain(range(first, self._replica_count), range(first)):
            replica = self._replicas_with_calls.get(number) or Replica(number)
            if not replica.accepted_count and not self._unloaded(replica, call):
                return replica  # none can be better
            if replica.accepted_count < self._stage_queue.max_ongoing_calls:
                replicas.append(replica)

        def key(replica: Replica) -> tuple[float, ...]:
            work = sum(each.expected_seconds * (1 - self._steps_done(each, now) / each.steps_left) for each in replica.calls)
            return routing_key(Load(replica.accepted_count, work, unloaded=self._unloaded(replica, call)), demand)

        return min(replicas, key=key)

    def _unloaded(self, replica: Replica, call: SimulatedCall) -> frozenset[str]:
        """Return the call's stage if its weights are not on the replica's GPU."""
        return frozenset()

    def _steps_done(self, call: SimulatedCall, now: float) -> int:
        """Return the steps that a call has taken in the running task."""
        task = call.replica and call.replica.task
        return task.steps_done(now) if task and call in task.calls else 0

    def _accept(self, call: SimulatedCall, replica: Replica, now: float) -> None:
        call.replica = replica
        call.since = now
        replica.calls.append(call)
        replica.accepted_count += 1
        self._full_replicas += replica.accepted_count == self._stage_queue.max_ongoing_calls

    def _release(self, replica: Replica, now: float) -> None:
        replica.accepted_count -= 1
        if replica.number < self._replica_count:
            self._full_replicas -= replica.accepted_count + 1 == self._stage_queue.max_ongoing_calls
            if self._unaccepted:
                self._accept(self._unaccepted.popleft(), replica, now)

    def _start_next_steps(self, replica: Replica, now: float) -> None:
        """Begin the next task. It has as many steps as would be chosen one by one, until another call comes."""
        if not (calls := replica.calls):
            if not replica.accepted_count:
                del self._replicas_with_calls[replica.number]
            return
        first = calls[0]
        together = [first]
        steps = first.steps_left
        seconds = first.step_seconds
        if len(calls) > 1:
            ranked = self._calls_by_priority(replica, now)
            first = ranked[0]
            alike = (
                [call for call in ranked if call.visit.batch_key == first.visit.batch_key] if first.visit.per_batch_fraction else [first]
            )
            together = alike[: self._batch_sizes.choose(first.visit.batch_key, len(alike))]
            seconds = (
                sum(call.step_seconds * (1 - call.visit.per_batch_fraction) for call in together)
                + first.step_seconds * first.visit.per_batch_fraction
            )
            # Only a call with less work left can become more urgent.
            stays_first = len(alike) == 1 and self._stays_first(first, calls)
            steps = first.steps_left if stays_first else 1
        if first.visit.per_batch_fraction:
            self._batch_sizes.note(first.visit.batch_key, len(together), seconds)
        replica.task = self._begin(replica, together, steps, seconds, now)

    def _calls_by_priority(self, replica: Replica, now: float) -> list[SimulatedCall]:
        return rank(replica.calls, NO_HISTORY, now=now)

    def _stays_first(self, first: SimulatedCall, calls: Sequence[SimulatedCall]) -> bool:
        return all(call.expected_seconds >= first.expected_seconds for call in calls)

    def _prepare(self, replica: Replica, calls: Sequence[SimulatedCall], now: float) -> float:
        """Return the seconds before the first step of a task."""
        return 0.0

    def _begin(self, replica: Replica, calls: list[SimulatedCall], steps: int, seconds: float, now: float, ranks: range = range(1)) -> Task:
        clock = self.clock
        if self._stage_queue.replica_gpus:
            seat = self._stage_queue.replica_gpus[replica.number]
            clock = GPUClock(self.clock, [self._gpus[seat.gpu_indices[each]] for each in ranks], speed=seat.speed)
        clock.add_demand(self._stage_queue.threads, now)
        task = Task(replica, calls, steps, seconds, now, clock.read(now) + self._prepare(replica, calls, now), clock)
        clock.schedule(task.start_reading + steps * seconds, self._end, task)
        return task

    def _is_under_way(self, task: Task) -> bool:
        return task.replica.task is task

    def _stop(self, task: Task, steps: int, now: float) -> None:
        task.replica.task = None
        task.clock.add_demand(-self._stage_queue.threads, now)
        self.busy_seconds += now - task.began_at
        for call in task.calls:
            call.steps_left -= steps
            call.worked_seconds += now - task.began_at

    def _end(self, task: Task, now: float) -> None:
        if not self._is_under_way(task):
            return  # it was cut short
        self._stop(task, task.steps, now)
        for call in task.calls:
            if call.steps_left:
                continue
            task.replica.calls.remove(call)
            if call.visit.host_seconds:
                call.worked_seconds += call.visit.host_seconds
                self.clock.delay(call.visit.host_seconds, now, self._finish, call)
            else:
                self._release(task.replica, now)
                self._on_call_ended(call, now)
        self._start_next_steps(task.replica, now)

    def _finish(self, call: SimulatedCall, now: float) -> None:
        if call.replica is not None:  # else it was cancelled
            self._leave_host(call, call.replica, now)
            self._on_call_ended(call, now)

    def _leave_host(self, call: SimulatedCall, replica: Replica, now: float) -> None:
        call.replica = None
        self._release(replica, now)
        self._wake(replica, now)
