"""Define the queueing model that the simulator runs, and the outcome that it returns.

A `StageQueue` is a stage's queue with its replicas. A `StageVisit` is one call of a simulated job to a stage, and a job is a
series of visits.
"""

from collections.abc import Hashable, Iterable, Mapping
from dataclasses import dataclass, field, replace

import numpy as np
from numpy.typing import NDArray

from aiprod.capacity.timing.times import Overhead
from aiprod.capacity.traffic import Columns, Floats

UNLIMITED = 2**62  # stands for no limit on the number of replicas, or of jobs in progress
NO_OVERHEAD = Overhead()


@dataclass(frozen=True)
class Machine:
    """Describes a machine whose cores several stages share."""

    cores: float
    # How sharply work slows down when it demands more cores than there are. At 1, twice the demand halves the speed.
    exponent: float = 1.0

    def pace(self, wanted: float) -> float:
        """Return the relative speed of all work on the machine while it demands `wanted` cores."""
        return 1.0 if wanted <= self.cores else float((self.cores / wanted) ** self.exponent)


@dataclass(frozen=True)
class ReplicaGPUs:
    """Says which GPUs one replica runs on."""

    gpu_indices: tuple[int, ...]  # one for each rank
    speed: float = 1.0  # at 2.0, these GPUs compute a call in half of its `StageVisit.seconds`


@dataclass(frozen=True)
class StageQueue:
    """Describes a stage's queue and its replicas."""

    name: str
    replicas: int = UNLIMITED
    machine: int | None = None  # index into `Model.machines`, if the stage shares that machine's cores
    threads: float = 1.0  # the cores that each busy replica demands of that machine
    accepts: int = 1  # the calls that a replica accepts at once; further calls wait in the queue
    batch: int = 1  # the max batch size
    # The GPUs of each replica, or empty if they are unknown. Replicas on the same GPU get equal slices of its time.
    seats: tuple[ReplicaGPUs, ...] = ()
    is_shared: bool = False  # each replica is a shared process, which serves several stages
    # A multi-GPU replica can divide its ranks among several calls. Each call gets at least this many ranks.
    # None if the replicas do not divide their ranks.
    min_ranks: int | None = None


@dataclass(frozen=True)
class StageVisit:
    """Describes one call of a job to a stage."""

    queue_index: int  # index into `Model.queues`
    seconds: float  # its mean duration on a device of its own
    spread: float = 0.0  # the standard deviation of the logarithm of that duration
    inputs: tuple[int, ...] = ()  # indices of the job's visits that it waits for
    hop: float = 0.0  # seconds to send it to its stage
    steps: int = 1  # its sampler steps; it can be preempted between two
    kind: Hashable = None  # calls of the same kind can be batched
    shared: float = 0.0  # the fraction of a step that a batch pays only once
    host: float = 0.0  # further seconds in which it occupies the replica, but not the device
    # By number of ranks: the fraction of `seconds` that it takes.
    on_ranks: Mapping[int, float] = field(default_factory=dict[int, float], hash=False)
    stage_id: str = ""  # in a shared process: its stage, as FAMILY.STAGE
    moving: tuple[str, ...] = ()  # the networks that it needs, and that the shared process swaps between GPU and RAM
    load: float = 0.0  # seconds to bring these networks back, unless they are still on the GPU


@dataclass(frozen=True)
class Model:
    """The whole queueing model.

    `jobs` has the visits of each class of requests, in dependency order. `family` has the index of each class's model family.
    At most `slots` jobs of a family are in progress at a time.
    """

    queues: tuple[StageQueue, ...]
    jobs: tuple[tuple[StageVisit, ...], ...]
    family: tuple[int, ...]
    overhead: Overhead = NO_OVERHEAD
    machines: tuple[Machine, ...] = ()
    slots: int = UNLIMITED
    seed: int = 0

    def with_replicas(self, replicas: tuple[int, ...]) -> "Model":
        queues = tuple(replace(queue, replicas=count) for queue, count in zip(self.queues, replicas, strict=True))
        return replace(self, queues=queues)

    def service(self, columns: Columns) -> list[list[Floats]]:
        """Draw the duration of every job's visit, by class and visit. The seed is fixed, so all plans see the same draws."""
        counts = np.bincount(columns.kind, minlength=len(self.jobs))
        return [
            [_draw(visit, int(count), np.random.default_rng([self.seed, kind, index])) for index, visit in enumerate(visits)]
            for kind, (visits, count) in enumerate(zip(self.jobs, counts, strict=True))
        ]


def _draw(visit: StageVisit, count: int, rng: np.random.Generator) -> Floats:
    if not visit.spread:
        return np.full(count, visit.seconds)
    # Shifted so that the mean stays `seconds`.
    return visit.seconds * np.exp(rng.normal(-(visit.spread**2) / 2, visit.spread, size=count))


@dataclass(frozen=True)
class Outcome:
    """The result of a simulation: when each job was done (nan if it was cancelled), and how long it waited at each queue and for a slot.

    `busy` has the busy seconds of each queue's replicas, and `peak` the most jobs that were in progress at a time.
    """

    columns: Columns
    done: Floats
    waited: NDArray[np.float64]  # queues x jobs
    for_slot: Floats
    busy: Floats
    peak: int

    @property
    def completed(self) -> NDArray[np.bool_]:
        return np.isfinite(self.done)

    @property
    def latency(self) -> Floats:
        """Latencies of the completed jobs."""
        return (self.done - self.columns.at)[self.completed]

    def quantile(self, fraction: float) -> float:
        latency = self.latency
        return float(np.quantile(latency, fraction)) if len(latency) else float("nan")

    def quantiles(self, quantiles: Iterable[float]) -> dict[float, float]:
        return {each: self.quantile(each) for each in quantiles}

    def late(self, limit: float) -> NDArray[np.bool_]:
        """Select the jobs that took longer than `limit`, or all completed ones if none did."""
        late = self.completed & (self.done - self.columns.at > limit)
        return late if late.any() else self.completed
