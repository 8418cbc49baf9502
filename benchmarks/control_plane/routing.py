"""Measure whether videos wait beside idle GPUs: eight simulated denoisers and two dispatchers on Ray Serve. About 6 minutes a database.

python -m benchmarks.control_plane routing [--rounds 20 --videos 60 --databases sqlite,postgresql]

Writes results/control_plane_routing.json.
"""

import asyncio
import json
import random
import statistics
import sys
import time
from typing import Any

from benchmarks.control_plane.simulated import DATABASES, Simulated, server_with_keys
from benchmarks.measuring import read_options, save
from loadtests.flood import Clients, bearer, connected, new_video

DENOISERS = 8
SLOTS = 6  # of each dispatcher, so that both have a part of each round
LONG = {"pipeline": "distilled", "size": "1280x704", "num_frames": 137}
GAPS = {"spaced": 0.1, "simultaneous": 0.0}  # seconds between the videos of a round
LOAD = 0.3


def main() -> None:
    options = read_options(__doc__, rounds=20, videos=60, databases=",".join(DATABASES))
    cases: dict[str, Any] = {}
    for database in options.databases.split(","):
        with server_with_keys(database, denoisers=DENOISERS, dispatchers=2, slots=SLOTS) as simulated:
            cases[database] = asyncio.run(_measure(simulated, rounds=options.rounds, videos=options.videos))
        sys.stdout.write(f"{database}: {json.dumps(cases[database])}\n")
    save("control_plane_routing", {"rounds": options.rounds, "videos": options.videos, "cases": cases}, packages=("ray",))


async def _measure(simulated: Simulated, *, rounds: int, videos: int) -> dict[str, float]:
    key = simulated.key("a")
    async with connected(simulated.server.url, simulated.server.grpc or "") as clients:

        async def make_at(times: list[float]) -> list[tuple[dict[str, Any], float]]:
            return await asyncio.gather(*(_make(clients, key, after=each) for each in times))

        await make_at([0.0] * 2 * DENOISERS)  # the first call of a process is slower
        figures: dict[str, float] = {}
        for name, gap in GAPS.items():
            made = [await make_at([gap * number for number in range(DENOISERS)]) for _ in range(rounds)]
            figures[f"idle when {name}"] = statistics.mean(DENOISERS - len({step["replica"] for step, _ in each}) for each in made)
        alone = [(await make_at([0.0]))[0] for _ in range(5)]
        figures["denoising seconds"] = statistics.median(step["run_seconds"] for step, _ in alone)
        figures["lone seconds"] = statistics.median(seconds for _, seconds in alone)
        chance = random.Random(0)
        span = videos * figures["denoising seconds"] / (LOAD * DENOISERS)
        loaded = await make_at([chance.uniform(0, span) for _ in range(videos)])
        figures["p95 seconds"] = statistics.quantiles([seconds for _, seconds in loaded], n=20, method="inclusive")[-1]
    return figures


async def _make(clients: Clients, key: str, *, after: float) -> tuple[dict[str, Any], float]:
    """Make a video, and return its denoiser's receipt and the seconds until it was complete."""
    await asyncio.sleep(after)
    began = time.monotonic()
    async with clients.http.post("/v1/videos", json=new_video(LONG), headers=bearer(key), raise_for_status=True) as answer:
        video_id = (await answer.json())["id"]
    _, body = await clients.get(f"/v1/videos/{video_id}?wait=200", key)
    receipt = next(each for each in json.loads(body)["stages"] if each["stage"] == "denoiser")
    return receipt, time.monotonic() - began
