"""Videos of three lengths, asked for faster than one process makes them: how many an hour, and how late the short ones are.

The server is compared with the whole pipeline behind FastAPI, and with replicas of it on Ray Serve, on the same cores. Each round starts
every way anew, and the next one takes them in the opposite order, since the machine's speed drifts. Writes results/rush.json.

python -m benchmarks.rush [--each 3 --seconds 20 --rounds 1]
"""

import asyncio
import json
import os
import random
import sys
import tempfile
import time
from collections.abc import Awaitable, Callable, Iterator, Sequence
from contextlib import AbstractContextManager, contextmanager
from dataclasses import dataclass
from functools import partial
from pathlib import Path
from typing import Any

import httpx2
import numpy as np
import yaml
from ray import serve

from aiprod_cli.local_server import free_port, running_server
from benchmarks.measuring import ROOT, read_options, save, serve_running
from benchmarks.whole_pipeline import ROUTE, WholePipeline, behind_fastapi

FRAMES = (97, 33, 9)  # long ones first, as it is worst for the short ones
CORES = len(os.sched_getaffinity(0))
# Stages that work side by side need no second thread. The decoder has the most work, and the last of it alone.
TUNED = {"denoiser": {"threads": 1, "batch": 8}, "refiner": {"threads": 1, "batch": 8}, "vae_decoder": {"threads": CORES}}
WARM = 1_000_000  # first number of the videos that are not counted

Ask = Callable[[dict[str, Any]], Awaitable[object]]


@dataclass(frozen=True)
class Asked:
    """A video, and when it is asked for."""

    at: float
    frames: int
    number: int

    @property
    def fields(self) -> dict[str, Any]:
        """Each of its own, since the server caches results."""
        prompt = f"a red ball moves right {self.number}"
        return {"prompt": prompt, "seed": self.number, "width": 128, "height": 128, "num_frames": self.frames, "pipeline": "distilled"}


def main() -> None:
    options = read_options(__doc__, each=8, seconds=25.0, rounds=2)
    chance, lengths = random.Random(1), FRAMES * options.each
    spread = [Asked(chance.uniform(0, options.seconds), frames, 1000 + number) for number, frames in enumerate(lengths)]
    traffics = {
        "all at once": [Asked(0.0, frames, number) for number, frames in enumerate(lengths)],
        f"at random times within {options.seconds:g} s": sorted(spread, key=lambda asked: asked.at),
    }
    ends = {way: {name: list[list[float]]() for name in traffics} for way in WAYS}
    for number in range(options.rounds):
        for way in reversed(WAYS) if number % 2 else WAYS:
            with WAYS[way]() as ask:
                # Two chunks and a short video for each core, so that every replica has loaded all of its networks.
                asyncio.run(_answer([Asked(0.0, frames, WARM + core) for frames in (45, 9) for core in range(CORES)], ask))
                for name, traffic in traffics.items():
                    ends[way][name].append(asyncio.run(_answer(traffic, ask)))
    figures = {way: {name: _figures(traffics[name], rounds) for name, rounds in ends[way].items()} for way in WAYS}
    save("rush", {**vars(options), "frames": FRAMES, "ways": figures}, packages=("ray", "torch", "fastapi"))
    sys.stdout.write(json.dumps(figures, indent=2) + "\n")


@contextmanager
def _one_process() -> Iterator[Ask]:
    with behind_fastapi(free_port()) as url:
        yield partial(_post, url)


@contextmanager
def _whole_pipelines() -> Iterator[Ask]:
    """Run a replica for each core. They are called by a handle, which spares them HTTP."""
    with serve_running(cpus=CORES):
        deploy = serve.deployment(num_replicas=CORES, max_ongoing_requests=1, ray_actor_options={"num_cpus": 1})
        handle: Any = serve.run(deploy(WholePipeline).bind(threads=1), route_prefix=None)
        yield handle.remote


@contextmanager
def _graph(*, is_tuned: bool) -> Iterator[Ask]:
    """Run serve_config.yaml, on all cores or tuned for many videos as in docs/performance.md."""
    config = yaml.safe_load((ROOT / "serve_config.yaml").read_text(encoding="utf-8"))
    for deployment in config["applications"][0]["deployments"]:
        if "user_config" in deployment:
            deployment["user_config"] |= TUNED.get(deployment["name"], {"threads": 1}) if is_tuned else {"threads": CORES}
    with tempfile.TemporaryDirectory() as folder:
        (path := Path(folder) / "serve_config.yaml").write_text(yaml.safe_dump(config), encoding="utf-8")
        with running_server(path, port=free_port(), data=Path(folder) / "data") as server:
            yield partial(_post, server.url)


WAYS: dict[str, Callable[[], AbstractContextManager[Ask]]] = {
    "one process behind FastAPI": _one_process,
    "the graph": partial(_graph, is_tuned=False),
    "the graph, tuned": partial(_graph, is_tuned=True),
    "whole pipelines on Ray Serve": _whole_pipelines,
}


async def _post(url: str, fields: dict[str, Any]) -> None:
    async with httpx2.AsyncClient(timeout=None, trust_env=False, verify=False) as client:  # no TLS, so no certificates to load each time
        (await client.post(url + ROUTE, json=fields)).raise_for_status()


async def _answer(traffic: Sequence[Asked], ask: Ask) -> list[float]:
    """Return when each video was there, in seconds from the beginning."""
    began = time.perf_counter()

    async def one(asked: Asked) -> float:
        await asyncio.sleep(max(asked.at - (time.perf_counter() - began), 0))
        await ask(asked.fields)
        return time.perf_counter() - began

    return list(await asyncio.gather(*(one(asked) for asked in traffic)))


def _figures(traffic: Sequence[Asked], rounds: Sequence[Sequence[float]]) -> dict[str, Any]:
    """Return the videos an hour, and by the videos' frames the seconds that their clients waited."""
    waits, lengths = np.array(rounds) - [asked.at for asked in traffic], np.array([asked.frames for asked in traffic])
    return {
        "videos_an_hour": round(3600 * waits.size / sum(map(max, rounds)), 1),
        "videos_an_hour_by_round": [round(3600 * len(ends) / max(ends), 1) for ends in rounds],
        "mean_seconds": round(float(waits.mean()), 2),
        "seconds": {
            frames: {f"p{rank}": round(float(np.percentile(waits[:, lengths == frames], rank)), 2) for rank in (50, 95, 100)}
            for frames in FRAMES
        },
    }


if __name__ == "__main__":
    main()
