"""Other requests beside a batch, on a real Serve cluster whose GPUs are simulated; writes results/batches.json. About 3 minutes.

python -m benchmarks.scaling.batches [--seconds 30 --faster 3 --clients 1 --lines 500,50000]

Ingress, dispatcher and replicas are the real ones, with their default options. The stages wait as long as distilled LTX-2 would compute on
an H100 (`simulated_gpus.py`); with two refiners the one denoiser is the narrowest stage. Each client asks for one video after the other,
first alone, and then beside a batch of each length, which is cancelled when its time is over. Linux only.
"""

import os
import random
import statistics
import sys
import tempfile
import time
from collections.abc import Mapping
from concurrent.futures import ThreadPoolExecutor
from itertools import count
from pathlib import Path
from typing import Any

import httpx2
import psutil

from aiprod.capacity.calibration import write_times
from aiprod.cli.serving.local_server import Server
from aiprod_client import Client
from aiprod_components.architectures import EXTRA_ARCHITECTURE_VARIABLE
from benchmarks.layouts.pools import times_on
from benchmarks.measuring import read_options, save, table
from benchmarks.scaling.simulated_gpus import NAME, RECORD, STAGES, TIMES, take_waits
from benchmarks.simulated_server import Options, api_application, family_application, serve_config, simulated_server
from deployments.config.defaults import API, DISPATCHER, INGRESS

VIDEO = {"pipeline": "distilled", "size": "768x512", "num_frames": 97}
OPTIONS = {"refiner": {"num_replicas": 2}}
SLOTS = 16
NUMBERS = count()


def main() -> None:
    options = read_options(__doc__, seconds=30.0, faster=3.0, clients=1, lines="500,50000")
    os.environ[EXTRA_ARCHITECTURE_VARIABLE] = RECORD
    with tempfile.TemporaryDirectory() as scratch:
        folder = Path(scratch)
        write_times(times_on(dict.fromkeys(STAGES, "H100"), faster=options.faster), folder / TIMES)
        with simulated_server(make_config(folder, OPTIONS, slots=SLOTS), log=folder / "server.log") as server:
            bench = Bench(server, folder, clients=options.clients)
            bench.measure(3.0)  # in which handles connect and replicas time their steps
            rows = {"alone": bench.measure(options.seconds)}
            rows |= {f"beside {lines} lines": bench.beside(int(lines), options.seconds) for lines in options.lines.split(",")}
    for row in rows.values():
        row["p95 over alone"] = row["p95 s"] / rows["alone"]["p95 s"]
    figures = dict.fromkeys(name for row in rows.values() for name in row)
    shown = [(name, *(f"{row[name]:.4g}" if name in row else "" for row in rows.values())) for name in figures]
    sys.stdout.write(table(("", *rows), shown))
    save("batches", {**vars(options), "rows": rows}, packages=("ray",))


def make_config(folder: Path, options: Mapping[str, Options], *, slots: int) -> Options:
    """Return a config for the simulated family, with these options of some stages."""
    args = {"name": NAME, "weights": str(folder)}
    family = family_application(args, {stage: options.get(stage, {}) for stage in STAGES})
    return serve_config(family, api_application({"families": [args]}, slots=slots))


def new_video() -> dict[str, Any]:
    """Return a request with a prompt of its own, since the server caches results."""
    return {**VIDEO, "prompt": f"waves break on a rocky shore, take {next(NUMBERS)}"}


class Bench:
    """Sends requests to a server whose stages note their work in a folder."""

    def __init__(self, server: Server, folder: Path, *, clients: int) -> None:
        self._server, self._folder, self._clients = server, folder, clients

    def measure(self, seconds: float) -> dict[str, float]:
        began = time.time()
        with ThreadPoolExecutor(self._clients) as threads:
            asked = threads.map(lambda seed: self._ask(until=began + seconds, seed=seed), range(self._clients))
            videos, answers = zip(*(times for own in asked for times in own), strict=True)
        ended, waits = time.time(), [wait for wait in take_waits(self._folder) if wait.stage == "denoiser"]
        return {
            "requests": len(videos),
            "p50 s": statistics.median(videos),
            "p95 s": statistics.quantiles(videos, n=20, method="inclusive")[-1],
            "POST /v1/videos, median ms": 1000 * statistics.median(answers),
            "denoiser busy %": 100 * sum(max(min(wait.ended, ended) - max(wait.began, began), 0.0) for wait in waits) / (ended - began),
            **self._megabytes(),
        }

    def _ask(self, *, until: float, seed: int) -> list[tuple[float, float]]:
        """Return the seconds until each video was complete, and until its creation was answered."""
        times, pauses = list[tuple[float, float]](), random.Random(seed)
        with httpx2.Client(base_url=self._server.url, timeout=120, trust_env=False) as http:
            while time.time() < until or len(times) < 2:
                time.sleep(pauses.uniform(0, 0.2))  # so that requests meet the batch's steps at any point
                began = time.perf_counter()
                video_id, answered = http.post("/v1/videos", json=new_video()).raise_for_status().json()["id"], time.perf_counter()
                if (video := http.get(f"/v1/videos/{video_id}", params={"wait": 100}).json())["status"] != "completed":
                    sys.exit(f"a video is {video['status']}: {video['error']}")
                times.append((time.perf_counter() - began, answered - began))
        return times

    def beside(self, lines: int, seconds: float) -> dict[str, float]:
        with Client(self._server.url) as client:
            began = time.perf_counter()
            batch = client.create_batch(client.upload_requests((str(number), new_video()) for number in range(lines)))
            sending = time.perf_counter() - began
            while not client.retrieve_batch(batch).completed:
                time.sleep(0.2)
            figures, before = self.measure(seconds), client.retrieve_batch(batch)
            if before.failed or before.is_final:
                sys.exit(f"the batch is {before.status} with {before.failed} failed lines; it must outlast the measurement")
            began = time.perf_counter()
            client.cancel_batch(batch)
            while not client.retrieve_batch(batch).is_final:
                time.sleep(0.2)
        after = {f"{name} after the end": size for name, size in self._megabytes().items()}
        return (
            figures | {"videos of the batch": before.completed, "sending s": sending, "cancelling s": time.perf_counter() - began} | after
        )

    def _megabytes(self) -> dict[str, float]:
        """Return the resident memory of ingress and dispatcher."""
        titles = {each: " ".join(each.info["cmdline"] or ()) for each in psutil.process_iter(["cmdline"])}
        own = psutil.Process(self._server.process.pid).children(recursive=True)
        return {
            f"{name} MB": max(each.memory_info().rss for each in own if f"{API}:{name}" in titles.get(each, "")) / 1e6
            for name in (INGRESS, DISPATCHER)
        }


if __name__ == "__main__":
    main()
