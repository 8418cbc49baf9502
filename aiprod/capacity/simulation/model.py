"""Define the queueing model that the simulator runs, and the outcome that it returns.

A `StageQueue` is a stage's queue with its replicas. A `StageVisit` is one call of a simulated job to a stage, and a job is a
series of visits.
"""

from collections.abc import Hashable, Iterable, Mapping
from dataclasses import dataclass, field, replace

import numpy as np
from numpy.typing import NDArray

from aiprod.capacity.timing.times import Overhead
from aiprod.capacity.traffic import ArrivalTable, Floats

UNLIMITED = 2**62  # stands for no limit on the number of replicas, or of jobs in progress
NO_OVERHEAD = Overhead()


@dataclass(frozen=True)
class Machine:
    """Describes a machine whose cores several stages share."""

    cores: float
    # How sharply work slows down when it demands more cores than there are. At 1, twice the demand halves the speed.
    contention_exponent: float = 1.0

    def relative_speed(self, wanted_cores: float) -> float:
        """Return the relative speed of all work on the machine while it demands `wanted_cores` cores."""
        return 1.0 if wanted_cores <= self.cores else float((self.cores / wanted_cores) ** self.contention_exponent)


@dataclass(frozen=True)
class ReplicaGPUs:
    """Says which GPUs one replica runs on."""

    gpu_indices: tuple[int, ...]  # one for each rank
    speed: float = 1.0  # at 2.0, these GPUs compute a call in half of its `StageVisit.mean_seconds`


@dataclass(frozen=True)
class StageQueue:
    """Describes a stage's queue and its replicas."""

    name: str
    replicas: int = UNLIMITED
    machine_index: int | None = None  # index into `QueueingModel.machines`, if the stage shares that machine's cores
    threads: float = 1.0  # the cores that each busy replica demands of that machine
    max_ongoing_calls: int = 1  # of one replica; further calls wait in the queue
    max_batch_size: int = 1
    # Empty if the GPUs are unknown. Replicas on the same GPU get equal slices of its time.
    replica_gpus: tuple[ReplicaGPUs, ...] = ()
    is_shared: bool = False  # each replica is a shared process, which serves several stages
    # A multi-GPU replica can divide its ranks among several calls. Each call gets at least this many ranks.
    # None if the replicas do not divide their ranks.
    min_ranks: int | None = None


@dataclass(frozen=True)
class StageVisit:
    """Describes one call of a job to a stage."""

    queue_index: int  # index into `QueueingModel.queues`
    mean_seconds: float  # on a device of its own
    spread: float = 0.0  # the standard deviation of the logarithm of that duration
    inputs: tuple[int, ...] = ()  # indices of the job's visits that it waits for
    hop_seconds: float = 0.0  # to send it to its stage
    steps: int = 1  # its sampler steps; it can be preempted between two
    batch_key: Hashable = None  # calls with the same key can be batched
    per_batch_fraction: float = 0.0  # the fraction of a step that a batch pays only once
    host_seconds: float = 0.0  # afterwards, in which it occupies the replica, but not the device
    # By number of ranks: the fraction of `mean_seconds` that it takes.
    time_fraction_by_ranks: Mapping[int, float] = field(default_factory=dict[int, float], hash=False)
    stage_id: str = ""  # in a shared process: its stage, as FAMILY.STAGE
    swapped_networks: tuple[str, ...] = ()  # those that it needs, and that a shared process swaps between GPU and RAM
    swap_in_seconds: float = 0.0  # to bring these networks back, unless they are still on the GPU


@dataclass(frozen=True)
class QueueingModel:
    """The whole queueing model."""

    queues: tuple[StageQueue, ...]
    visits_by_class: tuple[tuple[StageVisit, ...], ...]  # for each class of requests, in dependency order
    family_by_class: tuple[int, ...]  # the index of each class's model family
    overhead: Overhead = NO_OVERHEAD
    machines: tuple[Machine, ...] = ()
    job_slots: int = UNLIMITED  # the most jobs of one family that may be in progress at a time
    seed: int = 0

    def with_replicas(self, replicas: tuple[int, ...]) -> "QueueingModel":
        queues = tuple(replace(queue, replicas=count) for queue, count in zip(self.queues, replicas, strict=True))
        return replace(self, queues=queues)

    def draw_durations(self, arrival_table: ArrivalTable) -> list[list[Floats]]:
        """Draw the duration of every job's visit, by class and visit. The seed is fixed, so all plans see the same draws."""
        counts = np.bincount(arrival_table.class_index, minlength=len(self.visits_by_class))
        return [
            [_draw(visit, int(count), np.random.default_rng([self.seed, kind, index])) for index, visit in enumerate(visits)]
            for kind, (visits, count) in enumerate(zip(self.visits_by_class, counts, strict=True))
        ]


def _draw(visit: StageVisit, count: int, rng: np.random.Generator) -> Floats:
    if not visit.spread:
        return np.full(count, visit.mean_seconds)
    # Shifted so that the mean stays `mean_seconds`.
    return visit.mean_seconds * np.exp(rng.normal(-(visit.spread**2) / 2, visit.spread, size=count))


@dataclass(frozen=True)
class Outcome:
    """The result of a simulation."""

    arrival_table: ArrivalTable
    done_at: Floats  # for each job; nan if it was cancelled
    queue_wait_seconds: NDArray[np.float64]  # queues x jobs
    slot_wait_seconds: Floats  # for each job
    busy_seconds: Floats  # for each queue, summed over its replicas
    max_jobs_at_once: int

    @property
    def completed(self) -> NDArray[np.bool_]:
        return np.isfinite(self.done_at)

    @property
    def latency(self) -> Floats:
        """Latencies of the completed jobs."""
        return (self.done_at - self.arrival_table.arrived_at)[self.completed]

    def quantile(self, fraction: float) -> float:
        latency = self.latency
        return float(np.quantile(latency, fraction)) if len(latency) else float("nan")

    def quantiles(self, quantiles: Iterable[float]) -> dict[float, float]:
        return {each: self.quantile(each) for each in quantiles}

    def late(self, limit_seconds: float) -> NDArray[np.bool_]:
        """Select the jobs that took longer than `limit_seconds`, or all completed ones if none did."""
        late = self.completed & (self.done_at - self.arrival_table.arrived_at > limit_seconds)
        return late if late.any() else self.completed
