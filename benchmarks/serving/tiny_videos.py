"""The CPU time of many tiny videos in all of the server's processes, against one process that makes them one by one on one thread.

The two take turns, and the server is suspended meanwhile. The idle server is measured after each round, and is not subtracted.
Writes results/tiny_videos.json.

python -m benchmarks.serving.tiny_videos [--videos 96 --alone 32 --idle 4 --rounds 5 --forms pools,shared]
"""

import asyncio
import json
import sys
import time
from collections import defaultdict
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from dataclasses import dataclass, field
from itertools import count
from statistics import median
from typing import Any

import psutil

from aiprod.cli.serving.local_server import Server
from benchmarks.measuring import read_options, save
from benchmarks.serving.forms import BOTH, compare, distilled, post
from benchmarks.serving.whole_pipeline import WholePipeline
from testbed.servers.programs import Running

FRAMES, SIDE = 5, 64
AT_ONCE = 16  # clients: as many as the dispatcher has slots
LATE_SECONDS = 1.0  # after the last answer, in which results are still written


@dataclass
class Used:
    """The time that has passed, and the CPU seconds of a server's processes by their names."""

    seconds: float = 0.0
    cpu: defaultdict[str, float] = field(default_factory=lambda: defaultdict(float))

    @property
    def total(self) -> float:
        return sum(self.cpu.values())


class TinyVideos:
    """Each round has so many `videos` on a server, so many `alone` in one process, and `idle` seconds without any."""

    def __init__(self, *, videos: int, alone: int, idle: float) -> None:
        self._videos, self._alone, self._idle = videos, alone, idle
        self._make, self._numbers = WholePipeline(threads=1), count(2_000_000)
        self._one_process: dict[str, list[float]] = {}  # CPU seconds of a video, by the form with which it took turns
        self._rounds: dict[str, list[tuple[Used, Used]]] = {}  # busy and idle, by form

    def alone(self) -> None:
        """Do nothing, since the one process takes turns with each server."""

    def on(self, server: Server, *, form: str, rounds: int) -> None:
        self._ask(server, min(self._videos, AT_ONCE))
        self._rounds[form] = []
        self._one_process[form] = []
        running = Running(server.url, server.process.pid)
        try:
            for _ in range(rounds):
                running.suspend()
                self._one_process[form].append(self._measure_one_process())
                with running.awake():
                    with _counting(server) as busy:
                        self._ask(server, self._videos)
                    with _counting(server) as idle:
                        time.sleep(self._idle)
                self._rounds[form].append((busy, idle))
        finally:
            running.resume()

    def _measure_one_process(self) -> float:
        self._make(*self._requests(1))  # loads the stages
        began = time.process_time()
        for fields in self._requests(self._alone):
            self._make(fields)
        return (time.process_time() - began) / self._alone

    def save(self) -> None:
        figures = {"forms": {form: self._figures(rounds, alone=self._one_process[form]) for form, rounds in self._rounds.items()}}
        asked = {"videos": self._videos, "videos_alone": self._alone, "frames": FRAMES, "side": SIDE, "at_once": AT_ONCE}
        save("tiny_videos", asked | figures, packages=("ray", "torch"))
        sys.stdout.write(json.dumps(figures, indent=2) + "\n")

    def _figures(self, rounds: list[tuple[Used, Used]], *, alone: list[float]) -> dict[str, Any]:
        busy, idle = zip(*rounds, strict=True)
        costs = [each.total / self._videos for each in busy]
        return {
            "cpu_seconds_a_video": round(median(costs), 4),
            "by_round": [round(each, 4) for each in costs],
            "one_process_by_round": [round(each, 4) for each in alone],
            "of_one_process": round(median(cost / own for cost, own in zip(costs, alone, strict=True)), 3),
            "seconds": round(median(each.seconds for each in busy) - LATE_SECONDS, 2),
            # Of all rounds together, since some of Ray's timers are rarer than a round.
            "idle_cores": round(sum(each.total for each in idle) / sum(each.seconds for each in idle), 3),
            "by_process": {name: round(median(each.cpu[name] for each in busy) / self._videos, 4) for name in sorted(busy[-1].cpu)},
        }

    def _requests(self, videos: int) -> list[dict[str, Any]]:
        return [distilled(next(self._numbers), frames=FRAMES, side=SIDE) for _ in range(videos)]

    def _ask(self, server: Server, videos: int) -> None:
        left = iter(self._requests(videos))

        async def client() -> None:
            for fields in left:
                await post(server.url, fields)

        async def clients() -> None:
            await asyncio.gather(*(client() for _ in range(AT_ONCE)))

        asyncio.run(clients())
        time.sleep(LATE_SECONDS)


@contextmanager
def _counting(server: Server) -> Iterator[Used]:
    """Give what the server uses during the block; it is filled in at the block's end."""
    used, before, began = Used(), _cpu_seconds(server), time.perf_counter()
    yield used
    used.seconds = time.perf_counter() - began
    for process, seconds in _cpu_seconds(server).items():
        with suppress(psutil.NoSuchProcess):
            title = process.cmdline()[0]
            name = title.split()[0].partition(".")[0].rpartition(":")[2] if title.startswith("ray::") else process.name()
            used.cpu[name] += seconds - before.get(process, 0.0)


def _cpu_seconds(server: Server) -> dict[psutil.Process, float]:
    root, found = psutil.Process(server.process.pid), dict[psutil.Process, float]()
    for process in (root, *root.children(recursive=True)):
        with suppress(psutil.NoSuchProcess):
            times = process.cpu_times()
            found[process] = times.user + times.system
    return found


def main() -> None:
    options = read_options(__doc__, videos=96, alone=32, idle=4.0, rounds=5, forms=BOTH)
    tiny = TinyVideos(videos=options.videos, alone=options.alone, idle=options.idle)
    compare([tiny], forms=options.forms, rounds=options.rounds)
    tiny.save()


if __name__ == "__main__":
    main()
