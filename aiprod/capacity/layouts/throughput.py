"""processes on cards -> the seconds from one video to the next, while the queue is never empty

A call goes to the replica with the least work, whatever its neighbours on the card do. So a
deployment's work is taken to spread evenly, by the speed of its cards. Processes on one card get
equal slices of its time: while one computes for a second, each neighbour takes a second at most.
"""

import math
from collections import defaultdict
from collections.abc import Mapping, Sequence
from dataclasses import dataclass

from aiprod.capacity.gpus import GPUKind
from aiprod.capacity.layouts.processes import Process, Time, divide_room
from aiprod.capacity.pools import Pool

MIN_SECONDS = 1e-9  # of a stage without work


@dataclass(frozen=True, eq=False)
class Supply:
    """The cards of a given pool. `speed` is the videos a second of one that never lacks memory."""

    pool: Pool
    card: GPUKind
    count: int
    speed: float


@dataclass(frozen=True)
class Load:
    """So many cards that each run these processes. `pool` is the name of their planned pool.

    Where a node has a group of ranks, these cards are at some of its `positions`.
    """

    supply: Supply
    count: int
    processes: tuple[Process, ...]
    pool: str = ""
    positions: tuple[int, ...] = ()


@dataclass(frozen=True)
class Flow:
    """How work flows through some loads.

    rooms      the bytes beside its weights that a process has on each of its cards
    seconds    what each replica of a process takes of its card in one `period`
    computing  the speeds of all cards, each times the share of the time for which it computes
    """

    loads: Sequence[Load]
    rooms: Mapping[Process, float]
    seconds: Mapping[Process, float]
    period: float
    bottleneck: Process
    computing: float

    def replicas(self, process: Process) -> int:
        return sum(load.count for load in self.loads if process in load.processes)


def find_flow(loads: Sequence[Load], rooms: Mapping[Process, float] | None = None) -> Flow:
    """Compute the flow. By default the processes of each card divide its room."""
    rooms = rooms or _min_rooms(loads)
    times: dict[tuple[Process, Supply], Time] = {}
    rates = defaultdict[Process, list[tuple[Load, float]]](list)
    for load in loads:
        for process in load.processes:
            time = times[process, load.supply] = process.time_on(load.supply.card, rooms[process])
            rates[process].append((load, load.count / max(time.total, MIN_SECONDS)))
    seconds = {process: 1 / sum(rate for _, rate in own) for process, own in rates.items()}

    periods = defaultdict[Process, float](float)
    computed = 0.0
    for process, own in rates.items():
        for load, rate in own:
            share = rate * seconds[process]  # of the process's work, which these cards do
            slices = sum(min(seconds[each], seconds[process]) for each in load.processes)
            periods[process] += share * slices
            computed += share * times[process, load.supply].computing * load.supply.speed
    bottleneck = max(periods, key=periods.__getitem__)
    period = max(periods[bottleneck], computed / sum(load.count * load.supply.speed for load in loads))
    return Flow(loads, rooms, seconds, period, bottleneck, computed / period)


def _min_rooms(loads: Sequence[Load]) -> dict[Process, float]:
    """Return the room of each process on its fullest card, since its replicas have one config."""
    rooms: dict[Process, float] = {}
    for load in loads:
        for process, room in divide_room(load.processes, load.supply.card).items():
            rooms[process] = min(room, rooms.get(process, math.inf))
    return rooms
