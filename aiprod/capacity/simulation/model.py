"""Define the queueing model that the simulator runs, and the outcome that it returns.

A job is a series of `Visit`s, each to one `Line`: a stage's queue with its replicas.
"""

from collections.abc import Hashable, Iterable, Mapping
from dataclasses import dataclass, field, replace

import numpy as np
from numpy.typing import NDArray

from aiprod.capacity.timing.times import Overhead
from aiprod.capacity.traffic import Columns, Floats

UNLIMITED = 2**62
NO_OVERHEAD = Overhead()


@dataclass(frozen=True)
class Machine:
    """The cores that several stages share."""

    cores: float
    exponent: float = 1.0

    def pace(self, wanted: float) -> float:
        """Return the relative speed of all work on the machine while it demands `wanted` cores."""
        return 1.0 if wanted <= self.cores else float((self.cores / wanted) ** self.exponent)


@dataclass(frozen=True)
class Seat:
    """The GPUs of one replica, one for each rank, and their speed relative to the GPU that the visits were timed on."""

    gpu_indices: tuple[int, ...]
    speed: float = 1.0


@dataclass(frozen=True)
class Line:
    """A stage's queue and replicas. A replica `accepts` this many calls at once, and batches up to `batch`; further calls wait.

    With `machine` (an index), each busy replica demands `threads` of that machine's cores.
    With `seats`, one for each replica, replicas on the same GPU get equal slices of its time.
    A line that `is_shared` serves several stages. One with `min_ranks` has multi-GPU replicas, and gives no call fewer ranks.
    """

    name: str
    replicas: int = UNLIMITED
    machine: int | None = None
    threads: float = 1.0
    accepts: int = 1
    batch: int = 1
    seats: tuple[Seat, ...] = ()
    is_shared: bool = False
    min_ranks: int | None = None


@dataclass(frozen=True)
class Visit:
    """A step of a job: the index of its line, its seconds on a device of its own, the visits that it waits for, and its send time.

    It can be preempted between its sampler `steps`. Calls of one `kind` can be batched, and then pay the fraction `shared` of a step
    once.
    For `host` more seconds, the call occupies the replica but not the device.
    `on_ranks` has the fraction of its seconds that it takes on each number of ranks.
    In a shared process it is for the stage `place`, and first takes `load` seconds unless its `moving` networks are still on the GPU.
    """

    line: int
    seconds: float
    spread: float = 0.0
    inputs: tuple[int, ...] = ()
    hop: float = 0.0
    steps: int = 1
    kind: Hashable = None
    shared: float = 0.0
    host: float = 0.0
    on_ranks: Mapping[int, float] = field(default_factory=dict[int, float], hash=False)
    place: str = ""
    moving: tuple[str, ...] = ()
    load: float = 0.0


@dataclass(frozen=True)
class Model:
    """`jobs` has the visits of each class of requests, each after its inputs. `family` has the index of each class's family.

    At most `slots` jobs of a family are in progress at a time.
    """

    lines: tuple[Line, ...]
    jobs: tuple[tuple[Visit, ...], ...]
    family: tuple[int, ...]
    overhead: Overhead = NO_OVERHEAD
    machines: tuple[Machine, ...] = ()
    slots: int = UNLIMITED
    seed: int = 0

    def with_replicas(self, replicas: tuple[int, ...]) -> "Model":
        lines = tuple(replace(line, replicas=count) for line, count in zip(self.lines, replicas, strict=True))
        return replace(self, lines=lines)

    def service(self, columns: Columns) -> list[list[Floats]]:
        """Draw the duration of every job's visit, by class and visit. The seed is fixed, so all plans see the same draws."""
        counts = np.bincount(columns.kind, minlength=len(self.jobs))
        return [
            [_draw(visit, int(count), np.random.default_rng([self.seed, kind, index])) for index, visit in enumerate(visits)]
            for kind, (visits, count) in enumerate(zip(self.jobs, counts, strict=True))
        ]


def _draw(visit: Visit, count: int, rng: np.random.Generator) -> Floats:
    if not visit.spread:
        return np.full(count, visit.seconds)
    # Shifted so that the mean stays `seconds`.
    return visit.seconds * np.exp(rng.normal(-(visit.spread**2) / 2, visit.spread, size=count))


@dataclass(frozen=True)
class Outcome:
    """The result of a simulation: when each job was done (nan if it was cancelled), and how long it waited at each line and for a slot.

    `busy` has the busy seconds of each line's replicas, and `peak` the most jobs that were in progress at a time.
    """

    columns: Columns
    done: Floats
    waited: NDArray[np.float64]  # lines x jobs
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
