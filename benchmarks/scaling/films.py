"""Measure films and finishing on the real server with simulated GPUs; writes results/films.json.

python -m benchmarks.scaling.films [--pairs 5]

The denoiser and the VAE only wait. The frames are real film of 1280x704, and all that the hosts do with them is real.
For the throughput with finishing, the two stages wait too, and the frames are small, so that two cores can encode them.
"""

import json
import os
import sys
import threading
import time
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from itertools import count
from pathlib import Path
from statistics import median
from tempfile import TemporaryDirectory
from typing import Any

import psutil

from aiprod_client import Client, Shot, VideoSettings
from benchmarks.measuring import read_options, save
from benchmarks.scaling.film_stages import NAME, PLUGIN, RECORD, set_seconds, take_denoising
from benchmarks.simulated_server import api_application, family_application, serve_config, simulated_server

REPLICAS = 4
SHOT = {"pipeline": "ti2vid_one_stage", "size": "1280x704", "num_frames": 121}
SECONDS = {"denoiser": 20.0, "vae_decoder": 2.0}  # for one shot
FINISHING_SECONDS = {"denoiser": 1.0, "vae_decoder": 0.1, "interpolator": 0.5, "upscaler": 0.8}
VIDEOS_PER_RUN = 8
ROLES: tuple[str, ...] = ("vae_decoder", "ingress", "dispatcher")  # whose memory is measured
_seeds = count()


@contextmanager
def serving(folder: Path, *, replicas: int, with_finishing: bool) -> Iterator[Client]:
    stages = {"text_encoder": 1, "denoiser": replicas, "audio_decoder": 1, "vae_decoder": replicas}
    args: dict[str, Any] = {"name": NAME, "weights": str(folder)}
    if with_finishing:
        stages |= {"interpolator": 1, "upscaler": 1}
        args["plugins"] = ["waiting"]
    family = family_application(args, {stage: {"num_replicas": number} for stage, number in stages.items()})
    api = api_application({"families": [args], "rate": "1000/second"}, slots=VIDEOS_PER_RUN)
    with simulated_server(serve_config(family, api), log=folder / "server.log") as server, Client(server.url) as client:
        yield client


def film(shots: int, *, seed: int, changed: str = "") -> VideoSettings:
    listed = [Shot(f"shot {index}{changed if index == 1 else ''}", fade_seconds=0.5 if index else None) for index in range(shots)]
    return VideoSettings(**SHOT, seed=seed, shots=listed)  # pyright: ignore[reportArgumentType]


def make(client: Client, settings: VideoSettings) -> dict[str, float]:
    began = time.monotonic()
    job = client.wait(client.create("a film", settings))
    gpu_seconds = sum(step.run_seconds for step in job.stages)
    seconds = time.monotonic() - began
    return {"seconds": round(seconds, 2), "gpu_seconds": round(gpu_seconds, 2), "bytes": len(client.download(job).data)}


def measure_shots(client: Client) -> dict[str, dict[str, float]]:
    seed = next(_seeds)
    return {
        "one": make(client, VideoSettings(**SHOT, seed=seed)),  # pyright: ignore[reportArgumentType]
        "four": make(client, film(REPLICAS, seed=seed)),
        "changed": make(client, film(REPLICAS, seed=seed, changed=", changed")),
    }


def measure_memory(client: Client, shots: int) -> dict[str, float]:
    """Return the highest private memory of each role's processes in MB, while a film is made and downloaded."""
    processes = [
        (role, each) for each in psutil.Process().children(recursive=True) for role in ROLES if role in " ".join(each.cmdline()[:1])
    ]
    peaks = dict.fromkeys(ROLES, 0.0)
    ended = threading.Event()

    def watch() -> None:
        while not ended.wait(0.05):
            for role, process in processes:
                with suppress(psutil.Error):
                    memory = process.memory_info()
                    peaks[role] = max(peaks[role], round((memory.rss - memory.shared) / 1e6))

    watcher = threading.Thread(target=watch)
    watcher.start()
    try:
        made = make(client, film(shots, seed=next(_seeds)))
    finally:
        ended.set()
        watcher.join()
    return peaks | made


def videos_per_second(client: Client, folder: Path, **more: float) -> float:
    """Return the denoiser's rate while videos wait for it."""
    small = SHOT | {"size": "320x192", "num_frames": 25}
    jobs = [client.create("a film", VideoSettings(**small, seed=next(_seeds), more=more)) for _ in range(VIDEOS_PER_RUN)]  # pyright: ignore[reportArgumentType]
    for job in jobs:
        client.wait(job)
    began, ended = take_denoising(folder)
    return round(VIDEOS_PER_RUN / (ended - began), 4)


def main() -> None:
    pairs = read_options(__doc__, pairs=5).pairs
    with TemporaryDirectory() as scratch:
        folder = Path(scratch)
        (folder / "waiting-1.dist-info").mkdir()
        (folder / "waiting-1.dist-info/METADATA").write_text("Name: waiting\nVersion: 1\n")
        (folder / "waiting-1.dist-info/entry_points.txt").write_text(f"[aiprod.plugins]\nwaiting = {PLUGIN}\n")
        sys.path.append(scratch)
        os.environ |= {
            "AIPROD_ARCHITECTURE": RECORD,
            "SIMULATED_STAGES": scratch,
            "PYTHONPATH": os.pathsep.join([scratch, str(Path.cwd())]),
        }
        set_seconds(folder, dict.fromkeys(SECONDS, 1.0))
        with serving(folder, replicas=REPLICAS, with_finishing=False) as client:
            make(client, film(REPLICAS, seed=next(_seeds)))  # warms the replicas up
            set_seconds(folder, SECONDS)
            shots = [measure_shots(client) for _ in range(pairs)]
        set_seconds(folder, FINISHING_SECONDS)
        with serving(folder, replicas=1, with_finishing=True) as client:
            finishing = {"frame_multiplier": 2, "upscale_by": 2}
            take_denoising(folder)
            videos_per_second(client, folder, **finishing)
            rates = [(videos_per_second(client, folder), videos_per_second(client, folder, **finishing)) for _ in range(pairs)]
            set_seconds(folder, {"denoiser": 3.0, "vae_decoder": 0.3})
            memory = {f"{shots} shots": measure_memory(client, shots) for shots in (2, 22)}
    medians = {
        "four_over_one": median(each["four"]["seconds"] / each["one"]["seconds"] for each in shots),
        "changed_over_four": median(each["changed"]["gpu_seconds"] / each["four"]["gpu_seconds"] for each in shots),
        "finishing_over_plain": median(on / off for off, on in rates),
    }
    result = {"medians": medians, "shots": shots, "videos_per_second": rates, "memory": memory}
    save("films", result, packages=("torch", "ray", "av"))
    sys.stdout.write(json.dumps(result) + "\n")


if __name__ == "__main__":
    main()
