"""Run the server with stages that do no work, send it jobs, and read what its processes use."""

import asyncio
import json
import tempfile
import time
from collections import Counter, defaultdict
from collections.abc import Callable, Iterator
from contextlib import contextmanager, suppress
from itertools import count
from pathlib import Path
from typing import Any

import httpx2
import psutil
import ray
from ray import serve

from aiprod.cli.serving.local_server import LOOPBACK, free_port
from aiprod_components.stages import stages_of
from benchmarks.control_plane.deployed import CountingDispatcher, CountingIngress, IdleReplica
from benchmarks.simulated_server import AT_ZERO
from deployments.config.defaults import API, DEFAULTS, DISPATCHER, INGRESS
from deployments.config.settings import ApiArgs, FamilyArgs
from deployments.local.cluster import start_ray

FAMILY = FamilyArgs(name="miniature")
USED = ("text_encoder", "denoiser", "upsampler", "refiner", "audio_decoder", "vae_decoder")
VIDEO = {"pipeline": "distilled", "num_frames": 5, "height": 64, "width": 64}
NO_CPUS: dict[str, Any] = {"ray_actor_options": {"num_cpus": 0}}
AT_ONCE = 16
_numbers = count()


class Root:
    def __init__(self, *deployments: object) -> None:
        pass


@contextmanager
def cluster() -> Iterator[str]:
    """Run Serve as `aiprod serve` does, with the idle stages; give its URL."""
    port = free_port()
    with tempfile.TemporaryDirectory(prefix="r", dir="/tmp") as folder:
        start_ray(Path(folder), log_to_driver=False)
        try:
            serve.start(http_options={"host": LOOPBACK, "port": port})
            serve.run(serve.deployment(**NO_CPUS, autoscaling_config=AT_ZERO)(Root).bind(*_stages()), name=FAMILY.name, route_prefix=None)
            yield f"http://{LOOPBACK}:{port}"
        finally:
            serve.shutdown()
            ray.shutdown()


def _stages() -> Iterator[Any]:
    for stage in stages_of(FAMILY.make()):
        options: dict[str, Any] = {**DEFAULTS[stage], **NO_CPUS, "max_ongoing_requests": AT_ONCE}
        yield serve.deployment(name=stage, **options, autoscaling_config=None if stage in USED else AT_ZERO)(IdleReplica).bind(
            FAMILY, stage
        )


def api_args(data: Path, database: str | None) -> ApiArgs:
    """Return args without limits that a benchmark would meet."""
    queue = {"max_queued": 1_000_000, "max_queued_of_all": 1_000_000}
    return ApiArgs.model_validate({"families": [FAMILY], "data": str(data), "database": database, "queue": queue, "rate": "1000000/minute"})


def deploy_api(args: ApiArgs, *, dispatchers: int) -> None:
    options: dict[str, Any] = {**DEFAULTS[DISPATCHER], **NO_CPUS, "num_replicas": dispatchers, "user_config": {"slots": AT_ONCE}}
    dispatcher = serve.deployment(name=DISPATCHER, **options)(CountingDispatcher).bind(args)
    serve.run(serve.deployment(name=INGRESS, **DEFAULTS[INGRESS], **NO_CPUS)(CountingIngress).bind(args, dispatcher), name=API)


def new_video() -> dict[str, Any]:
    """Return a request that shares no step with another."""
    number = next(_numbers)
    return {**VIDEO, "prompt": f"a red ball moves right {number}", "seed": number}


def make_videos(url: str, jobs: int, *, at_once: int = AT_ONCE) -> None:
    """Ask for videos by `POST /v1/videos/sync`."""

    async def run() -> None:
        left = iter(range(jobs))
        async with httpx2.AsyncClient(base_url=url, trust_env=False, timeout=300) as client:

            async def ask() -> None:
                for _ in left:
                    if (answer := await client.post("/v1/videos/sync", json=new_video())).status_code != 200:
                        raise RuntimeError(f"the server answered {answer.status_code}: {json.dumps(answer.text)}")

            await asyncio.gather(*(ask() for _ in range(at_once)))

    asyncio.run(run())


def processes() -> Iterator[tuple[str, psutil.Process]]:
    """Yield the processes that this one has started, each with the name of its kind."""
    for process in psutil.Process().children(recursive=True):
        with suppress(psutil.Error):
            title = " ".join(process.cmdline())
            kinds = {
                ":ingress": INGRESS,
                ":dispatcher": DISPATCHER,
                f":{FAMILY.name}:": "stages",
                ":chain:": "chain",
                "ProxyActor": "proxy",
            }
            yield next((kind for mark, kind in kinds.items() if mark in title), "postgres" if "postgres" in title else "ray"), process


def private_bytes() -> dict[str, int]:
    """Return the memory that each kind of process has for itself (USS), without PostgreSQL's."""
    used = Counter[str]()
    for kind, process in processes():
        with suppress(psutil.Error):
            used[kind] += process.memory_full_info().uss
    return {kind: size for kind, size in sorted(used.items()) if kind != "postgres"}


def usage() -> defaultdict[str, float]:
    """Return the CPU seconds of each kind of process so far, and the counts of all deployments."""
    handles = [*((stage, FAMILY.name) for stage in USED), (DISPATCHER, API), (INGRESS, API)]
    used = defaultdict[str, float](float)
    for name, application in handles:
        for counts in serve.get_deployment_handle(name, app_name=application).broadcast("counts").results():
            for kind, amount in counts.items():
                used[kind] += amount
    for kind, process in processes():
        with suppress(psutil.Error):
            used[f"cpu {kind}"] += sum(process.cpu_times()[:4])  # with its children that have ended
    return used


def used_by(work: Callable[[], object]) -> tuple[dict[str, float], float]:
    """Return what was used during some work, and its seconds."""
    before, began = usage(), time.perf_counter()
    work()
    seconds, after = time.perf_counter() - began, usage()
    return {name: after[name] - before[name] for name in after}, seconds
