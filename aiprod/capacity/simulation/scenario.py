"""Build the queueing model that the capacity planner simulates, to find how many replicas each stage needs."""

import math
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field
from functools import cached_property
from typing import Any

import numpy as np

from aiprod.capacity.pools import Monolith, Pools
from aiprod.capacity.simulation.graph import plans_of, sampling_of
from aiprod.capacity.simulation.model import UNLIMITED, Machine, QueueingModel, StageQueue, StageVisit
from aiprod.capacity.timing.times import Times
from aiprod.capacity.traffic import ArrivalTable, Traffic
from aiprod_components.families.base import Family
from aiprod_components.plan import Call, Plan
from aiprod_components.stage_table import pool_of
from aiprod_components.stages import stages_of
from deployments.config.defaults import MAX_BATCH_SIZE
from deployments.jobs.work import Task, TaskGraph, task_graph_of

FamilyAndStage = tuple[str, str]  # the names of a family and of one of its stages


@dataclass(frozen=True)
class ReplicaLimits:
    """Holds a stage's limits from the serve config. None means the default."""

    max_ongoing_calls: int | None = None  # of one replica (Serve's `max_ongoing_requests`)
    max_batch_size: int | None = None


@dataclass(frozen=True)
class Scenario:
    """Holds everything that a simulation depends on, except the numbers of replicas.

    `job_slots` applies only if stages share a machine's cores. Otherwise any number of jobs may be in progress, and the
    capacity planner derives the limit from the simulation's result.
    """

    traffic: Traffic  # the expected requests, in classes; a class is one request body and the times at which it arrives
    families: Mapping[str, Family]  # the served models, by name
    times: Times  # how long each stage takes for a call
    pools: Pools  # the hardware that each stage runs on
    job_slots: int  # the config's limit on a family's jobs in progress
    limits: Mapping[FamilyAndStage, ReplicaLimits] = field(default_factory=dict[FamilyAndStage, ReplicaLimits])

    @cached_property
    def graphs(self) -> tuple[TaskGraph, ...]:
        """The graph of stage calls for each class of requests."""
        return tuple(map(task_graph_of, self._plans))

    @cached_property
    def _plans(self) -> tuple[Plan, ...]:
        """The plan of each class of requests.

        Two optional stages are left out if no pool lists them:

        - `audio_decoder`: families whose audio is optional are then planned without audio. Audio takes little time anyway.
        - `reward`: the denoiser then chooses the best draft itself, unless the config names a reward model.
        """
        named = {stage for pool in self.pools.pools for stage in pool.stages}
        families = dict(self.families)
        if "audio_decoder" not in named:
            families |= {name: family.without_audio() for name, family in families.items() if family.architecture.audio_is_optional}
        if "reward" not in named:
            families |= {name: family.without_reward() for name, family in families.items() if family.has_reward and family.reward is None}
        return plans_of(self.traffic, families)

    @cached_property
    def deployments(self) -> tuple[FamilyAndStage, ...]:
        """The deployments that the traffic needs, in the order of a video's steps."""
        needed = {(task.family, task.stage) for graph in self.graphs for task in graph.tasks}
        return tuple(sorted(needed, key=lambda each: (each[0], stages_of(self.families[each[0]]).index(each[1]))))

    @property
    def shares_cores(self) -> bool:
        """Whether stages share a machine's cores."""
        return any(self.pools.of(stage).cores for _, stage in self.deployments)

    def model(self, replicas: Sequence[int] | None = None) -> QueueingModel:
        """Return the model for these replicas of each deployment, or without limits."""
        shared = [pool for pool in self.pools.pools if pool.cores]
        machines = tuple(Machine(float(pool.cores or 0), self.times.contention.exponent) for pool in shared)
        counts = [UNLIMITED] * len(self.deployments) if replicas is None else replicas

        def make_queue(deployment: FamilyAndStage, count: int) -> StageQueue:
            pool = self.pools.of(deployment[1])
            resources = self.pools.resources_of(deployment[1])
            machine = shared.index(pool) if pool in shared else None
            limits = self.limits.get(deployment, ReplicaLimits())
            accepts = limits.max_ongoing_calls or pool_of(deployment[1]).max_ongoing
            batch = limits.max_batch_size or (MAX_BATCH_SIZE if 0 < resources.gpus <= 1 else 1)
            return StageQueue(".".join(deployment), count, machine, float(resources.threads), accepts, batch)

        queues = tuple(make_queue(deployment, count) for deployment, count in zip(self.deployments, counts, strict=True))
        jobs = tuple(
            tuple(self._visit(task, step.call) for task, step in zip(graph.tasks, plan.steps, strict=True))
            for graph, plan in zip(self.graphs, self._plans, strict=True)
        )
        slots = self.job_slots if machines else UNLIMITED
        return QueueingModel(queues, jobs, self._family_numbers, self.times.overhead, machines, slots, self.traffic.seed)

    def _visit(self, task: Task, call: Call[Any]) -> StageVisit:
        time = self.times.of(task.family, task.stage)
        seconds = time.seconds(task.units)
        steps, kind = sampling_of(call)
        shared = min(steps * time.seconds_per_batch / seconds, 1.0) if kind and seconds else 0.0
        queue_index = self.deployments.index((task.family, task.stage))
        hop = self.times.hop.of(task.input_bytes)
        speed = self.pools.of(task.stage).speed
        return StageVisit(queue_index, seconds / speed, time.spread, task.inputs, hop, steps, kind, shared, time.host_seconds(task.units))

    @property
    def _family_numbers(self) -> tuple[int, ...]:
        names = sorted({graph.family for graph in self.graphs})
        return tuple(names.index(graph.family) for graph in self.graphs)

    def monolith(self, kind: Monolith) -> QueueingModel:
        """Return the model of monoliths on the same traffic: each replica makes whole videos of all families."""

        def visit(graph: TaskGraph) -> StageVisit:
            times = [self.times.of(task.family, task.stage) for task in graph.tasks]
            takes = [time.seconds(task.units) / kind.speed for time, task in zip(times, graph.tasks, strict=True)]
            deviation = math.hypot(*(seconds * time.spread for seconds, time in zip(takes, times, strict=True)))
            host = sum(time.host_seconds(task.units) for time, task in zip(times, graph.tasks, strict=True))
            return StageVisit(0, sum(takes), deviation / sum(takes), hop_seconds=host)  # like a hop, it delays this video and no other

        jobs = tuple((visit(graph),) for graph in self.graphs)
        return QueueingModel((StageQueue("monolith"),), jobs, (0,) * len(jobs), self.times.overhead, seed=self.traffic.seed)

    @property
    def memory_gb(self) -> float:
        """Memory of the weights of all stages that the traffic needs."""
        return sum(self.pools.resources_of(stage).memory_gb for _, stage in self.deployments)


def work_of(model: QueueingModel, arrival_table: ArrivalTable) -> list[float]:
    """Return the seconds of work for each queue. Cancelled jobs count up to their cancellation, as if they never waited.

    Steps count as in the largest batch, so no fewer replicas can do this work.
    The host's seconds count where they occupy all calls that a replica accepts at once.
    """
    work = [0.0] * len(model.queues)
    occupancy = [0.0] * len(model.queues)
    for kind, visits in enumerate(model.visits_by_class):
        here = arrival_table.class_index == kind
        left = (arrival_table.cancelled_at - arrival_table.arrived_at)[here] - model.overhead.before - model.overhead.held
        cancelled = left[np.isfinite(left)]
        whole = len(left) - len(cancelled)
        ends: list[float] = []
        for visit in visits:
            begin = max((ends[source] for source in visit.inputs), default=0.0) + visit.hop_seconds
            ends.append(begin + visit.mean_seconds + visit.host_seconds)
            queue = model.queues[visit.queue_index]
            alone = whole * visit.mean_seconds + float(np.clip(cancelled - begin, 0.0, visit.mean_seconds).sum())
            work[visit.queue_index] += alone * (
                1 - visit.per_batch_fraction + visit.per_batch_fraction / min(queue.max_batch_size, queue.max_ongoing_calls)
            )
            occupancy[visit.queue_index] += whole * (visit.mean_seconds + visit.host_seconds) / queue.max_ongoing_calls
    return list(map(max, work, occupancy, strict=True))
