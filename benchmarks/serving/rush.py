"""Videos of three lengths, asked for faster than one process makes them: how many an hour, and how late the short ones are.

The server's two forms alternate with the whole pipeline behind FastAPI, on the same cores, and are suspended while it runs.
Replicas of the whole pipeline on Ray Serve are measured after them.
`--seconds 0` leaves out the traffic at random times, and `--whole 0` the replicas. Writes results/rush.json.

python -m benchmarks.serving.rush [--each 8 --seconds 25 --rounds 5 --forms pools,shared --whole 1]
"""

import asyncio
import json
import random
import statistics
import sys
import time
from collections.abc import Awaitable, Callable, Sequence
from contextlib import ExitStack
from dataclasses import dataclass
from functools import partial
from itertools import count
from typing import Any

import numpy as np
from ray import serve

from aiprod.cli.serving.local_server import Server, free_port
from aiprod_components.devices.cores import usable_cores
from benchmarks.measuring import read_options, save, serve_running
from benchmarks.serving.forms import BOTH, compare, distilled, post
from benchmarks.serving.whole_pipeline import WholePipeline, behind_fastapi
from testbed.servers.programs import Running

PIPELINES = {33: "ti2vid_two_stages", 17: "distilled", 9: "distilled"}  # by frames
FRAMES = tuple(PIPELINES)  # long ones first, as it is worst for the short ones
CORES = usable_cores()
ONE_PROCESS, WHOLE = "one process behind FastAPI", "whole pipelines on Ray Serve"

Ask = Callable[[dict[str, Any]], Awaitable[object]]


@dataclass(frozen=True)
class Asked:
    """A video, and when it is asked for."""

    at: float
    frames: int


class Rush:
    """Asks for so many videos of `each` length at once, and at random times within `seconds`. The one process ends with `held`."""

    def __init__(self, held: ExitStack, *, each: int, seconds: float, side: int = 128) -> None:
        chance, lengths = random.Random(1), FRAMES * each
        self._traffics = {"all at once": [Asked(0.0, frames) for frames in lengths]}
        if seconds:
            spread = [Asked(chance.uniform(0, seconds), frames) for frames in lengths]
            self._traffics[f"at random times within {seconds:g} s"] = sorted(spread, key=lambda asked: asked.at)
        self._each, self._seconds, self._side, self._numbers = each, seconds, side, count()
        self._url = held.enter_context(behind_fastapi(free_port()))
        self._ends: dict[str, dict[str, list[list[float]]]] = {}  # by way and traffic, for each round
        self._ratios: dict[str, dict[str, list[float]]] = {}  # the same, of the videos an hour to those of one process

    def alone(self) -> None:
        """Do nothing, since the one process takes turns with each server."""

    def on(self, server: Server, *, form: str, rounds: int) -> None:
        running = Running(server.url, server.process.pid)
        ratios = self._ratios.setdefault(form, {name: [] for name in self._traffics})
        try:
            for _ in range(rounds):
                running.suspend()
                self._measure(ONE_PROCESS, partial(post, self._url), rounds=1)
                with running.awake():
                    self._measure(form, partial(post, server.url), rounds=1)
                for name, pairs in ratios.items():
                    pairs.append(max(self._ends[ONE_PROCESS][name][-1]) / max(self._ends[form][name][-1]))
                    sys.stdout.write(f"{form}, {name}: {pairs[-1]:.2f} of one process\n")
        finally:
            running.resume()

    def on_whole_pipelines(self, *, rounds: int) -> None:
        """Run a replica for each core. They are called by a handle, which spares them HTTP."""
        with serve_running(cpus=CORES):
            deploy = serve.deployment(num_replicas=CORES, max_ongoing_requests=1, ray_actor_options={"num_cpus": 1})
            handle: Any = serve.run(deploy(WholePipeline).bind(threads=1), route_prefix=None)
            self._measure(WHOLE, handle.remote, rounds=rounds, replicas=CORES)

    def _measure(self, way: str, ask: Ask, *, rounds: int, replicas: int = 1) -> None:
        def video(frames: int) -> Awaitable[object]:
            return ask(distilled(next(self._numbers), frames=frames, side=self._side) | {"pipeline": PIPELINES[frames]})

        if way not in self._ends:  # a video of each kind for each replica, so that it has loaded all of its networks
            asyncio.run(_answer([Asked(0.0, frames) for frames in FRAMES for _ in range(replicas)], video))
        ends = self._ends.setdefault(way, {name: [] for name in self._traffics})
        for name in list(self._traffics) * rounds:
            ends[name].append(asyncio.run(_answer(self._traffics[name], video)))

    def save(self) -> None:
        figures = {way: {name: _figures(self._traffics[name], each) for name, each in ends.items()} for way, ends in self._ends.items()}
        for form, traffics in self._ratios.items():
            for name, pairs in traffics.items():
                figures[form][name]["relative"] = round(statistics.median(pairs), 3)
                figures[form][name]["relative_by_round"] = [round(ratio, 3) for ratio in pairs]
        rounds = min(len(ends["all at once"]) for ends in self._ends.values())
        asked = {"each": self._each, "seconds": self._seconds, "rounds": rounds, "frames": FRAMES, "side": self._side}
        save("rush", {**asked, "ways": figures}, packages=("ray", "torch", "fastapi"))
        sys.stdout.write(json.dumps(figures, indent=2) + "\n")


def main() -> None:
    options = read_options(__doc__, each=8, seconds=25.0, rounds=5, forms=BOTH, whole=1)
    with ExitStack() as held:
        rush = Rush(held, each=options.each, seconds=options.seconds)
        compare([rush], forms=options.forms, rounds=options.rounds)
    if options.whole:
        rush.on_whole_pipelines(rounds=options.rounds)
    rush.save()


async def _answer(traffic: Sequence[Asked], video: Callable[[int], Awaitable[object]]) -> list[float]:
    """Return when each video was there, in seconds from the beginning."""
    began = time.perf_counter()

    async def one(asked: Asked) -> float:
        await asyncio.sleep(max(asked.at - (time.perf_counter() - began), 0))
        await video(asked.frames)
        return time.perf_counter() - began

    return list(await asyncio.gather(*(one(asked) for asked in traffic)))


def _figures(traffic: Sequence[Asked], rounds: Sequence[Sequence[float]]) -> dict[str, Any]:
    """Return the videos an hour, and by the videos' frames the seconds that their clients waited: medians of the rounds."""
    waits, lengths = np.array(rounds) - [asked.at for asked in traffic], np.array([asked.frames for asked in traffic])

    def waited(frames: int, rank: int) -> float:
        return round(float(np.median(np.percentile(waits[:, lengths == frames], rank, axis=1))), 2)

    return {
        "videos_an_hour": round(float(np.median([3600 * len(ends) / max(ends) for ends in rounds])), 1),
        "videos_an_hour_by_round": [round(3600 * len(ends) / max(ends), 1) for ends in rounds],
        "mean_seconds": round(float(np.median(waits.mean(axis=1))), 2),
        "seconds": {frames: {f"p{rank}": waited(frames, rank) for rank in (50, 95, 100)} for frames in FRAMES},
    }


if __name__ == "__main__":
    main()
