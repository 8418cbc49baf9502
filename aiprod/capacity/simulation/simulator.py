"""Simulate how jobs flow through a server's queues, event by event, so that the capacity planner can predict latencies.

The dispatcher runs a limited number of jobs at a time, so an arriving job first waits for a free "slot". Then each of
the job's calls (a "visit" to a stage) joins that stage's queue as soon as the call's inputs are ready.

A "traffic class" is one kind of request; all jobs of a class make the same visits. `model.py` defines the inputs.
"""

from collections import defaultdict, deque
from collections.abc import Sequence
from dataclasses import dataclass, field
from heapq import heappop
from math import inf

import numpy as np

from aiprod.capacity.simulation.clock import GPU, Clock
from aiprod.capacity.simulation.model import Outcome, QueueingModel, StageQueue, StageVisit
from aiprod.capacity.simulation.rank_groups import RankGroups
from aiprod.capacity.simulation.replicas import Replicas, SimulatedCall
from aiprod.capacity.simulation.shared_replicas import SharedReplicas
from aiprod.capacity.traffic import ArrivalTable

TOLERANCE_SECONDS = 1e-9  # a wait of fewer seconds than this is a rounding error


@dataclass(slots=True, eq=False)
class Job:
    """One simulated request."""

    number: int
    class_index: int  # of the job's traffic class
    visit_seconds: list[float]
    queued_at: float = 0.0
    began_at: float = 0.0  # when the job got a slot
    seconds_left: float = 0.0  # of all unfinished visits
    missing_inputs: list[int] | None = None  # for each visit, how many inputs it still waits for; set once the job has a slot
    calls: list[SimulatedCall] = field(default_factory=list[SimulatedCall])  # the calls that are waiting or running at a stage now
    finished_visits: int = 0
    is_over: bool = False  # whether the job has completed or was cancelled


class Simulation:
    """Runs a queueing model once. `arrival_table` describes the arriving jobs, with arrays of arrival times and traffic classes."""

    def __init__(self, model: QueueingModel, arrival_table: ArrivalTable) -> None:
        self._model = model
        self._arrival_table = arrival_table
        # Work is timed by virtual clocks. Clock 0 runs at constant speed. Clock i + 1 belongs to `model.machines[i]`, whose
        # cores several stages share. That clock slows down while the stages want more cores than the machine has.
        self._clocks = [Clock(None), *map(Clock, model.machines)]
        self._api_clock = self._clocks[1 if model.machines else 0]  # the API runs on the first shared machine
        clocks = [
            self._clocks[0 if queue.machine_index is None else queue.machine_index + 1] for queue in model.queues
        ]  # each queue's clock
        gpus = defaultdict[int, GPU](list)  # by GPU index, the work that is running on that GPU; all stages share this dict
        # One object for each queue simulates that queue's replicas. Each gets its own seed, and calls `_on_call_ended` when a call ends.
        self._stage_replicas = [
            _replicas_class_of(queue)(queue, clock, self._on_call_ended, seed=model.seed * len(clocks) + number, gpus=gpus)
            for number, (queue, clock) in enumerate(zip(model.queues, clocks, strict=True))
        ]
        # `_dependants[class_index][visit]` lists the visits that need this visit's result.
        self._dependants = [[_dependants_of(source, visits) for source in range(len(visits))] for visits in model.visits_by_class]
        self._free_slots = dict.fromkeys(model.family_by_class, model.job_slots)  # by family
        self._unclaimed = {family: deque[Job]() for family in model.family_by_class}  # the jobs that wait for a slot
        self._jobs_in_progress = self._max_jobs_at_once = 0
        # The results for each job: when it was done, how long it waited for a slot, and how long at each queue.
        self._done_at = [float("nan")] * len(arrival_table)
        self._slot_waits = [0.0] * len(arrival_table)
        self._queue_waits = [[0.0] * len(arrival_table) for _ in model.queues]

    def run(self) -> Outcome:
        arrival_table = self._arrival_table
        drawn = [iter(np.column_stack(visits)) for visits in self._model.draw_durations(arrival_table)]
        arrivals = zip(
            arrival_table.arrived_at.tolist(), arrival_table.class_index.tolist(), arrival_table.cancelled_at.tolist(), strict=True
        )
        for number, (at, class_index, cancelled_at) in enumerate(arrivals):
            self._run_until(at)
            job = Job(number, class_index, next(drawn[class_index]).tolist())
            self._api_clock.delay(self._model.overhead.before, at, self._wait_for_slot, job)
            if cancelled_at < inf:
                self._clocks[0].schedule(cancelled_at, self._cancel, job)
        self._run_until(inf)
        busy = np.array([replicas.busy_seconds for replicas in self._stage_replicas])
        return Outcome(
            arrival_table, np.array(self._done_at), np.array(self._queue_waits), np.array(self._slot_waits), busy, self._max_jobs_at_once
        )

    def _run_until(self, until: float) -> None:
        if len(self._clocks) == 1:  # the usual case, in a faster loop
            events = self._clocks[0].events
            while events and events[0][0] <= until:
                now, _, happen, subject = heappop(events)
                happen(subject, now)
            return
        while (clock := min(self._clocks, key=Clock.next_event_time)).events and (now := clock.next_event_time()) <= until:
            _, _, happen, subject = heappop(clock.events)
            happen(subject, now)

    def _wait_for_slot(self, job: Job, now: float) -> None:
        job.queued_at = now
        family = self._model.family_by_class[job.class_index]
        self._unclaimed[family].append(job)
        self._claim(family, now)

    def _claim(self, family: int, now: float) -> None:
        """Start waiting jobs in order of arrival, while there are slots."""
        waiting = self._unclaimed[family]
        while waiting and self._free_slots[family]:
            if (job := waiting.popleft()).is_over:
                continue
            self._free_slots[family] -= 1
            self._jobs_in_progress += 1
            self._max_jobs_at_once = max(self._max_jobs_at_once, self._jobs_in_progress)
            self._slot_waits[job.number] = now - job.queued_at
            job.began_at = now
            job.seconds_left = sum(visit.mean_seconds for visit in self._model.visits_by_class[job.class_index])
            job.missing_inputs = [len(visit.inputs) for visit in self._model.visits_by_class[job.class_index]]
            self._api_clock.delay(self._model.overhead.held, now, self._begin, job)

    def _begin(self, job: Job, now: float) -> None:
        for number, visit in enumerate(self._model.visits_by_class[job.class_index]):
            if not visit.inputs:
                self._send(job, number, now)

    def _send(self, job: Job, number: int, now: float) -> None:
        visit = self._model.visits_by_class[job.class_index][number]
        call = SimulatedCall(
            job,
            number,
            visit,
            visit.steps,
            job.visit_seconds[number] / visit.steps,
            job.began_at,
            max(job.seconds_left - visit.mean_seconds, 0.0),
        )
        self._stage_replicas[visit.queue_index].clock.delay(visit.hop_seconds, now, self._reach, call)

    def _reach(self, call: SimulatedCall, now: float) -> None:
        if not call.job.is_over:
            call.sent_at = now
            call.job.calls.append(call)
            self._stage_replicas[call.visit.queue_index].send(call, now)

    def _on_call_ended(self, call: SimulatedCall, now: float) -> None:
        job: Job = call.job
        assert job.missing_inputs is not None
        self._leave(call, now)
        job.seconds_left -= call.visit.mean_seconds
        for index in self._dependants[job.class_index][call.visit_index]:
            job.missing_inputs[index] -= 1
            if not job.missing_inputs[index]:
                self._send(job, index, now)
        job.finished_visits += 1
        if job.finished_visits == len(job.missing_inputs):
            self._done_at[job.number] = now + self._model.overhead.after
            self._finish(job, now)

    def _cancel(self, job: Job, now: float) -> None:
        if not job.is_over:
            for call in job.calls[::-1]:
                self._stage_replicas[call.visit.queue_index].cancel(call, now)
                self._leave(call, now)
            self._finish(job, now)

    def _leave(self, call: SimulatedCall, now: float) -> None:
        call.job.calls.remove(call)
        if (waited := now - call.sent_at - call.worked_seconds) > TOLERANCE_SECONDS:
            self._queue_waits[call.visit.queue_index][call.job.number] += waited

    def _finish(self, job: Job, now: float) -> None:
        """End a job, and give its slot to the next one."""
        job.is_over = True
        family = self._model.family_by_class[job.class_index]
        if job.missing_inputs is not None:
            self._free_slots[family] += 1
            self._jobs_in_progress -= 1
            self._claim(family, now)


def _dependants_of(source: int, visits: Sequence[StageVisit]) -> list[int]:
    """Return the indices of the visits that need the result of visit `source`, once for each time they list it as an input."""
    return [index for index, visit in enumerate(visits) for each in visit.inputs if each == source]


def _replicas_class_of(queue: StageQueue) -> type[Replicas]:
    if queue.min_ranks is not None:
        return RankGroups
    return SharedReplicas if queue.is_shared else Replicas


def simulate(model: QueueingModel, arrival_table: ArrivalTable) -> Outcome:
    return Simulation(model, arrival_table).run()
