"""The capacity planner's simulation, with replicas that take time to start, and finish their calls before they stop."""

from collections import deque
from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass, field, replace

from aiprod.capacity.simulation.replicas import SimulatedCall
from aiprod.capacity.simulation.scenario import Scenario
from aiprod.capacity.simulation.simulator import Job, Simulation
from deployments.autoscaling.demand import Rates, group, seconds_left
from deployments.autoscaling.live_work import LiveWork

TICK = 1.0


@dataclass
class Line:
    """A stage with its `ready` replicas, and the times at which the `starting` ones will be."""

    stage: str
    cold_start: float
    ready: int
    starting: list[float] = field(default_factory=list[float])
    replica_seconds: float = 0.0
    ongoing: deque[int] = field(default_factory=lambda: deque(maxlen=600))  # calls, at each tick

    @property
    def target(self) -> int:
        return self.ready + len(self.starting)

    def ongoing_of_late(self, seconds: float) -> float:
        """Return the average number of ongoing calls in the last `seconds`."""
        latest = list(self.ongoing)[-max(round(seconds / TICK), 1) :]
        return sum(latest) / len(latest) if latest else 0.0

    def scale(self, target: int, now: float) -> None:
        """Start replicas, or stop some: first those that are still starting."""
        self.starting += [now + self.cold_start] * (target - self.target)
        self.ready = min(self.ready, target)
        del self.starting[target - self.ready :]


class Elastic(Simulation):
    """Calls `every_second`, which may scale the lines."""

    def __init__(self, setting: Scenario, lines: Sequence[Line], every_second: Callable[["Elastic"], object]) -> None:
        super().__init__(
            replace(setting.model([line.ready for line in lines]), job_slots=setting.job_slots), setting.traffic.arrival_table()
        )
        self.lines, self.now = tuple(lines), 0.0
        self._graphs, self._every_second, self._rates = setting.graphs, every_second, Rates()
        self._ended: dict[Job, list[str]] = {}  # the finished steps of each job that is queued or at work
        self._left = len(self._arrival_table)
        self._clocks[0].schedule(0.0, self._tick, None)

    def live_work(self) -> LiveWork:
        """Return the remaining work as dispatchers publish it, of queued jobs and of claimed ones."""
        return group((1, self._left_of(job)) for job in self._ended)

    def _left_of(self, job: Job) -> Mapping[str, float]:
        tasks = self._graphs[job.class_index].tasks
        turns = {call: turn for call in job.calls if call.replica and (turn := call.replica.task) and call in turn.calls}
        worked = {call: call.worked_seconds + (self.now - turns[call].began_at if call in turns else 0.0) for call in job.calls}
        shares = {
            tasks[call.visit_index].step: seconds / job.visit_seconds[call.visit_index] for call, seconds in worked.items() if seconds
        }
        return seconds_left(tasks, self._rates, ended=self._ended[job], progress=shares)

    def _tick(self, _: None, now: float) -> None:
        self.now = now
        for place, line in enumerate(self.lines):
            line.ready += sum(ready_at <= now for ready_at in line.starting)
            line.starting = [ready_at for ready_at in line.starting if ready_at > now]
            line.ongoing.append(sum(call.visit.queue_index == place for job in self._ended for call in job.calls))
        self._every_second(self)
        for line, replicas in zip(self.lines, self._stage_replicas, strict=True):
            replicas.resize(line.ready, now)
            line.replica_seconds += TICK * (line.target + replicas.draining)
        if self._left:
            self._clocks[0].schedule(now + TICK, self._tick, None)

    def _wait_for_slot(self, job: Job, now: float) -> None:
        self._ended[job] = []
        super()._wait_for_slot(job, now)

    def _on_call_ended(self, call: SimulatedCall, now: float) -> None:
        task = self._graphs[call.job.class_index].tasks[call.visit_index]
        self._rates.note(task.family, task.stage, units=task.units, seconds=call.worked_seconds)
        self._ended[call.job].append(task.step)
        super()._on_call_ended(call, now)

    def _finish(self, job: Job, now: float) -> None:
        del self._ended[job]
        self._left -= 1
        super()._finish(job, now)
