"""Let one tenant flood a server with creates while another creates a video every two seconds. Exit with 1 if that one suffers.

    python -m loadtests.flood [--face grpc] [--rate 150] [--seconds 20]
    AIPROD_API_KEY=… AIPROD_FLOOD_KEY=… python -m loadtests.flood --host URL --grpc HOST:PORT

Without --host it starts the miniature with two tenants. All videos that it has created are cancelled at the end.
"""

import argparse
import asyncio
import json
import os
import statistics
import sys
import tempfile
import time
from collections import Counter
from collections.abc import AsyncIterator, Awaitable, Callable, Iterator, Mapping, Sequence
from contextlib import asynccontextmanager, contextmanager
from dataclasses import asdict, dataclass
from itertools import count
from pathlib import Path
from typing import Any

import aiohttp
import grpc

from aiprod.cli.serving.local_server import free_port, running_server
from aiprod.default_config import DEFAULT_CONFIG
from aiprod_client import video_pb2 as pb
from aiprod_client.video_pb2_grpc import VideoServiceStub
from deployments.config.defaults import API
from deployments.config.settings import ApiArgs
from deployments.jobs.tenants import Tenant
from deployments.storage.stores import open_storage

TIMEOUT = 10.0  # seconds after which a client gives up
QUIET_PAUSE = 2.0  # seconds between the other tenant's creates
MAX_SECONDS = 1.0  # the median of those creates, and of the health checks
MIN_ANSWERED = 0.99  # of the flood
ACCEPTED, REFUSED, UNANSWERED = "accepted", "refused", "unanswered"
VIDEO = {"size": "64x64", "num_frames": 5}
_numbers = count(int(time.time()))

# Takes a key and a video's fields, and returns one of the three outcomes, or the name of another status.
Create = Callable[[str, Mapping[str, Any]], Awaitable[str]]


@dataclass(frozen=True)
class Outcome:
    """The outcomes of each tenant's creates, and the median seconds of the other tenant's and of the health checks."""

    flood: dict[str, int]
    other: dict[str, int]
    other_seconds: float
    slowest_seconds: float
    health_seconds: float

    def faults(self) -> Iterator[str]:
        if failed := {name: number for name, number in self.other.items() if name != ACCEPTED}:
            yield f"creates of the other tenant failed: {failed}"
        for name, seconds in (("the other tenant's create", self.other_seconds), ("/healthz", self.health_seconds)):
            if seconds > MAX_SECONDS:
                yield f"{name} took a median of {seconds:.1f} s, and may take {MAX_SECONDS:g}"
        answered = self.flood.get(ACCEPTED, 0) + self.flood.get(REFUSED, 0)
        if answered < MIN_ANSWERED * sum(self.flood.values()):
            yield f"only {answered} of the flood's {sum(self.flood.values())} creates were accepted or refused within {TIMEOUT:g} s"


class Clients:
    """Creates videos over either protocol, without retries. `created` has the key and the id of each."""

    def __init__(self, http: aiohttp.ClientSession, stub: VideoServiceStub) -> None:
        self.http = http
        self.stub = stub
        self.created: list[tuple[str, str]] = []

    async def create_over_http(self, key: str, fields: Mapping[str, Any]) -> str:
        limit = aiohttp.ClientTimeout(TIMEOUT)
        try:
            async with self.http.post("/v1/videos", json=new_video(fields), headers=bearer(key), timeout=limit) as answer:
                if answer.status == 200:
                    self.created.append((key, (await answer.json())["id"]))
                    return ACCEPTED
                await answer.read()
                return REFUSED if answer.status == 429 and "retry-after" in answer.headers else str(answer.status)
        except TimeoutError, aiohttp.ClientError:
            return UNANSWERED

    async def create_over_grpc(self, key: str, fields: Mapping[str, Any]) -> str:
        try:
            answer = await self.stub.CreateVideo(pb.CreateVideoRequest(**new_video(fields)), metadata=metadata(key), timeout=TIMEOUT)
        except grpc.aio.AioRpcError as error:
            known = {grpc.StatusCode.RESOURCE_EXHAUSTED: REFUSED, grpc.StatusCode.DEADLINE_EXCEEDED: UNANSWERED}
            return known.get(error.code(), error.code().name)
        self.created.append((key, answer.video.id))
        return ACCEPTED

    def creator(self, face: str) -> Create:
        return self.create_over_grpc if face == "grpc" else self.create_over_http

    async def get(self, path: str, key: str = "") -> tuple[int, bytes]:
        async with self.http.get(path, headers=bearer(key)) as answer:
            return answer.status, await answer.read()

    async def cancel_all(self) -> None:
        while self.created:
            key, video = self.created.pop()
            async with self.http.post(f"/v1/videos/{video}/cancel", headers=bearer(key)) as answer:
                await answer.read()


def new_video(fields: Mapping[str, Any]) -> dict[str, Any]:
    """Return a request that shares no step with another."""
    number = next(_numbers)
    return {"prompt": f"a red ball {number}", "seed": number, **fields}


def bearer(key: str) -> dict[str, str]:
    return {"authorization": f"Bearer {key}"}


def metadata(key: str) -> tuple[tuple[str, str], ...]:
    return (("application", API), *bearer(key).items())


@asynccontextmanager
async def connected(url: str, address: str) -> AsyncIterator[Clients]:
    async with (
        aiohttp.ClientSession(url, connector=aiohttp.TCPConnector(limit=0)) as http,
        grpc.aio.insecure_channel(address, [("grpc.enable_http_proxy", 0)]) as channel,
    ):
        yield Clients(http, VideoServiceStub(channel))


async def at_rate(act: Callable[[], Awaitable[Any]], *, rate: float, seconds: float) -> list[tuple[Any, float]]:
    """Begin an act at even times, whatever the earlier ones take. Return each one's result, and its seconds since it was due."""

    async def timed(due: float) -> tuple[Any, float]:
        return await act(), time.monotonic() - due

    began = time.monotonic()
    acts: list[asyncio.Task[tuple[Any, float]]] = []
    for number in range(round(rate * seconds)):
        await asyncio.sleep(began + number / rate - time.monotonic())
        acts.append(asyncio.create_task(timed(began + number / rate)))
    return await asyncio.gather(*acts)


async def beside(flood: Awaitable[Mapping[str, int]], clients: Clients, *, create: Callable[[], Awaitable[str]], seconds: float) -> Outcome:
    """Let the other tenant `create`, and check the server's health, during a flood that returns the numbers of its outcomes."""
    flooded, created, checked = await asyncio.gather(
        flood,
        at_rate(create, rate=1 / QUIET_PAUSE, seconds=seconds),
        at_rate(lambda: clients.get("/healthz"), rate=1 / QUIET_PAUSE, seconds=seconds),
    )
    return Outcome(
        flood=dict(flooded),
        other=dict(Counter(outcome for outcome, _ in created)),
        other_seconds=statistics.median(seconds for _, seconds in created),
        slowest_seconds=max(seconds for _, seconds in created),
        health_seconds=statistics.median(seconds for _, seconds in checked),
    )


async def count_outcomes(create: Callable[[], Awaitable[str]], *, rate: float, seconds: float) -> Counter[str]:
    return Counter(outcome for outcome, _ in await at_rate(create, rate=rate, seconds=seconds))


def add_tenant(args: ApiArgs, tenant: Tenant) -> str:
    """Add a tenant to a server's database, and return a key of it."""
    storage = open_storage(args)
    storage.tenants.put(tenant)
    return storage.keys.create(tenant.tenant, "load test", ("read", "write"), None)[0]


@contextmanager
def _target(options: argparse.Namespace) -> Iterator[tuple[str, str, str, str]]:
    """Give a server's URL and gRPC address, the key that floods it, and the other."""
    if options.host:
        yield options.host, options.grpc, os.environ["AIPROD_FLOOD_KEY"], os.environ["AIPROD_API_KEY"]
        return
    with (
        tempfile.TemporaryDirectory() as folder,
        tempfile.TemporaryFile() as log,
        running_server(DEFAULT_CONFIG, port=free_port(), data=Path(folder), log=log, api_args={"keys": True}) as server,
    ):
        args = ApiArgs.model_validate({"families": [{"name": "miniature"}], "data": folder})
        yield server.url, server.grpc or "", add_tenant(args, Tenant("flood", max_queued=10)), add_tenant(args, Tenant("other"))


async def _run(options: argparse.Namespace, url: str, address: str, flood_key: str, other_key: str) -> Outcome:
    async with connected(url, address) as clients:
        create = clients.creator(options.face)
        await create(other_key, options.video)  # the first call of a process is slower
        flood = count_outcomes(lambda: create(flood_key, options.video), rate=options.rate, seconds=options.seconds)
        try:
            return await beside(flood, clients, create=lambda: create(other_key, options.video), seconds=options.seconds)
        finally:
            await clients.cancel_all()


def main(arguments: Sequence[str]) -> int:
    parser = argparse.ArgumentParser("python -m loadtests.flood", description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--host", metavar="URL", help="the server to test (default: start one)")
    parser.add_argument("--grpc", metavar="HOST:PORT", default="127.0.0.1:9000", help="the gRPC address of that server")
    parser.add_argument("--face", choices=("http", "grpc"), default="http")
    parser.add_argument("--rate", type=float, default=150.0, help="creates a second of the flood")
    parser.add_argument("--seconds", type=float, default=20.0)
    parser.add_argument("--video", type=json.loads, default=VIDEO, metavar="JSON", help="the fields of each request")
    options = parser.parse_args(arguments)
    if options.host and not (os.environ.get("AIPROD_API_KEY") and os.environ.get("AIPROD_FLOOD_KEY")):
        parser.error("--host needs the keys of two tenants; set AIPROD_API_KEY and AIPROD_FLOOD_KEY")
    if not (0 < options.rate <= 10_000 and QUIET_PAUSE <= options.seconds <= 3600):
        parser.error(f"--rate must be above 0 and at most 10000, and --seconds from 2 to 3600; got {options.rate} and {options.seconds}")
    with _target(options) as target:
        outcome = asyncio.run(_run(options, *target))
    sys.stdout.write(json.dumps(asdict(outcome)) + "\n")
    faults = list(outcome.faults())
    sys.stderr.writelines(f"load test: SLO broken: {fault}\n" for fault in faults)
    return 1 if faults else 0


if __name__ == "__main__":
    sys.exit(main(sys.argv[1:]))
