"""Measure what one tenant's flood or paused downloads cost the others, on Ray Serve with one simulated GPU. About 5 minutes a database.

python -m benchmarks.control_plane overload [--databases sqlite,postgresql]

Writes results/control_plane_overload.json. Linux only.
"""

import asyncio
import json
import os
import random
import secrets
import statistics
import sys
import time
from collections import Counter
from collections.abc import Awaitable, Callable
from contextlib import AsyncExitStack
from dataclasses import asdict
from functools import partial
from typing import Any

import grpc

from aiprod_client import video_pb2 as pb
from aiprod_client.video_pb2_grpc import VideoServiceStub
from benchmarks.control_plane.simulated import DATABASES, Simulated, server_with_keys
from benchmarks.measuring import read_options, save
from benchmarks.scaling.simulated_gpus import take_waits
from loadtests.flood import ACCEPTED, REFUSED, Clients, bearer, beside, connected, count_outcomes, metadata, new_video

SMALL = {"pipeline": "distilled", "size": "128x128", "num_frames": 9}
USUAL = {"pipeline": "distilled", "size": "768x512", "num_frames": 57}  # of which the GPU makes 1.5 a second
RATE, SECONDS, SETTLING_SECONDS = 150, 20, 5
IDLE_SECONDS = 5
POLLERS, BURST = 1000, 1000
PAUSED, FILE_BYTES = 200, 30_000_000


def main() -> None:
    options = read_options(__doc__, databases=",".join(DATABASES))
    cases: dict[str, Any] = {}
    for database in options.databases.split(","):
        with server_with_keys(database, denoisers=1, dispatchers=1, slots=16) as simulated:
            cases[database] = asyncio.run(_measure(simulated))
    save("control_plane_overload", {"cases": cases}, packages=("ray",))


async def _measure(simulated: Simulated) -> dict[str, Any]:
    figures: dict[str, Any] = {}
    async with connected(simulated.server.url, simulated.server.grpc or "") as clients:
        bench = _Bench(simulated, clients)
        await bench.make_large_file()
        cases = {
            "download CPU": bench.download_cpu,
            "paused http": partial(bench.paused, bench.pause_over_http),
            "paused grpc": partial(bench.paused, bench.pause_over_grpc),
            "flood http": partial(bench.flood, "http"),
            "flood grpc": partial(bench.flood, "grpc"),
            "flood of 50 keys": partial(bench.flood, "http", keys=50),
            "flood of wrong keys": partial(bench.flood, "http", keys=0),
            "pollers": bench.pollers,
            "burst": bench.burst,
        }
        for name, case in cases.items():
            figures[name] = await case()
            sys.stdout.write(f"{name}: {json.dumps(figures[name])}\n")
    return figures


class _Bench:
    def __init__(self, simulated: Simulated, clients: Clients) -> None:
        self._simulated = simulated
        self._clients = clients
        self._other = simulated.key("other")
        self._owner = simulated.key("owner")  # of the large file
        self._large = ""

    async def make_large_file(self) -> None:
        async with self._clients.http.post("/v1/videos/sync", json=new_video(SMALL), headers=bearer(self._owner)) as answer:
            self._large = answer.headers["x-aiprod-video-id"]
        next(self._simulated.folder.rglob(f"{self._large}/*/video")).write_bytes(os.urandom(FILE_BYTES))

    async def flood(self, face: str, *, keys: int = 1) -> dict[str, Any]:
        """Flood with so many keys of one tenant, or else with a new wrong key each time."""
        tenant = f"flood-{face}-{keys}"
        own = [self._simulated.key(tenant, max_queued=10) for _ in range(keys)]
        create = self._clients.creator(face)
        began = time.time() + SETTLING_SECONDS
        flood = count_outcomes(lambda: create(random.choice(own or [f"ap_{secrets.token_urlsafe(32)}"]), USUAL), rate=RATE, seconds=SECONDS)
        outcome = await beside(flood, self._clients, create=partial(create, self._other, SMALL), seconds=SECONDS)
        ended = began + SECONDS - SETTLING_SECONDS
        waits = [wait for wait in take_waits(self._simulated.folder) if wait.stage == "denoiser"]
        busy = sum(max(min(wait.ended, ended) - max(wait.began, began), 0.0) for wait in waits) / (ended - began)
        await self._clients.cancel_all()
        return {**asdict(outcome), "busy": busy}

    async def pollers(self) -> dict[str, Any]:
        """Let clients poll a held video, each with a pause of a second."""
        key = self._simulated.key("pollers", max_running=0)
        await self._clients.create_over_http(key, SMALL)
        _, video = self._clients.created[-1]
        until = time.monotonic() + SECONDS
        outcomes = Counter[str]()

        async def poll() -> None:
            await asyncio.sleep(3 * random.random())
            while time.monotonic() < until:
                status, _ = await self._clients.get(f"/v1/videos/{video}", key)
                outcomes[{200: ACCEPTED, 429: REFUSED}.get(status, str(status))] += 1
                await asyncio.sleep(1)

        async def poll_all() -> Counter[str]:
            await asyncio.gather(*(poll() for _ in range(POLLERS)))
            return outcomes

        create = partial(self._clients.create_over_http, self._other, SMALL)
        return asdict(await beside(poll_all(), self._clients, create=create, seconds=SECONDS))

    async def burst(self) -> dict[str, int]:
        """Create as many videos at once as a tenant may queue, for patient clients."""
        key = self._simulated.key("burst", max_running=0)

        async def create() -> str:
            async with self._clients.http.post("/v1/videos", json=new_video(SMALL), headers=bearer(key)) as answer:
                return str(answer.status)

        return dict(Counter(await asyncio.gather(*(create() for _ in range(BURST)))))

    async def download_cpu(self) -> dict[str, float]:
        """Return the server's median CPU milliseconds for a download, in turns, less what it uses idle."""
        before = self._simulated.cpu_seconds()
        await asyncio.sleep(IDLE_SECONDS)
        idle = (self._simulated.cpu_seconds() - before) / IDLE_SECONDS
        used: dict[str, list[float]] = {"http": [], "grpc": []}
        for _ in range(5):
            for face, download in (("http", self._download_over_http), ("grpc", self._download_over_grpc)):
                before, began = self._simulated.cpu_seconds(), time.monotonic()
                for _ in range(4):
                    assert await download() == FILE_BYTES
                seconds = self._simulated.cpu_seconds() - before - idle * (time.monotonic() - began)
                used[face].append(seconds * 1000 / 4)
        return {face: statistics.median(each) for face, each in used.items()}

    async def _download_over_http(self) -> int:
        return len((await self._clients.get(f"/v1/videos/{self._large}/content", self._owner))[1])

    async def _download_over_grpc(self) -> int:
        call = self._clients.stub.DownloadVideo(pb.DownloadVideoRequest(id=self._large), metadata=metadata(self._owner))
        return sum([len(chunk.data) async for chunk in call])

    async def paused(self, pause: Callable[[AsyncExitStack], Awaitable[None]]) -> dict[str, float]:
        """Return by how much the server grows, its object store included, and the seconds of one more download meanwhile."""
        before = self._megabytes()
        async with AsyncExitStack() as held:
            await pause(held)
            await asyncio.sleep(10)
            grown = self._megabytes() - before
            began = time.monotonic()
            assert await self._download_over_http() == FILE_BYTES
            return {"megabytes": grown, "download seconds": time.monotonic() - began}

    async def pause_over_http(self, held: AsyncExitStack) -> None:
        for _ in range(PAUSED):
            asking = self._clients.http.get(f"/v1/videos/{self._large}/content", headers=bearer(self._owner), raise_for_status=True)
            await held.enter_async_context(asking)

    async def pause_over_grpc(self, held: AsyncExitStack) -> None:
        # Without the probe, the client's window stays small, and it does not read the files ahead.
        options = [("grpc.http2.bdp_probe", 0), ("grpc.enable_http_proxy", 0)]
        stub = VideoServiceStub(await held.enter_async_context(grpc.aio.insecure_channel(self._simulated.server.grpc or "", options)))
        calls = [stub.DownloadVideo(pb.DownloadVideoRequest(id=self._large), metadata=metadata(self._owner)) for _ in range(PAUSED)]
        for call in calls:
            held.callback(call.cancel)
            await call.read()

    def _megabytes(self) -> float:
        return self._simulated.total(lambda process: process.memory_full_info().pss) / 1e6
