"""Start each server on a model's folder, in float32 and with a thread for each core."""

import sys
from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import replace
from importlib.metadata import distributions
from pathlib import Path
from typing import Any

from aiprod.cli.serving.generated_config import make_cpu_config
from aiprod.cli.serving.local_server import free_port, running_server
from benchmarks.measuring import ROOT
from benchmarks.rivals import upscaling
from deployments.config.defaults import SHARED, SHARED_BUILDER
from testbed.models.wide_wans import Model
from testbed.servers.fast_videos import CACHE_LOG, acceleration_of_aiprod, cache_of_sglang, write_table, write_tiny
from testbed.servers.programs import CORES, Running, running_program, sglang


@contextmanager
def aiprod(weights: Path, scratch: Path, *, model: Model, is_shared: bool) -> Iterator[Running]:
    """Run the config that `aiprod serve FOLDER` makes without a GPU, with `threads: auto`; or the same in one process."""
    args: dict[str, Any] = {"name": "wan", "weights": str(weights), "precision": "float32", "video_preset": "medium"}
    args["tiny_decoder"] = str(write_tiny(weights))
    if table := write_table(scratch, model):
        args["magnitudes"] = str(table)
    if can_upscale := upscaling.has_spandrel():
        args["plugins"] = {"upscaling": {"weights": str(upscaling.write_upscaler(weights))}}
    made = make_cpu_config(args, cpus=CORES)
    served, _ = made.config["applications"]
    if is_shared:
        deployment = {"name": SHARED, "user_config": {}, "ray_actor_options": {"num_cpus": 0.05}}
        served |= {"import_path": SHARED_BUILDER, "args": {"families": [served["args"]]}, "deployments": [deployment]}
    for deployment in served["deployments"]:
        if "user_config" in deployment:
            deployment["user_config"]["threads"] = "auto"
    made.write(config := scratch / "serve_config.yaml")
    with (scratch / "log").open("wb") as log, running_server(config, port=free_port(), data=scratch / "data", log=log) as server:
        yield Running(server.url, server.process.pid, fast=acceleration_of_aiprod(), upscaling=upscaling.FIELDS if can_upscale else None)


@contextmanager
def sglang_with_cache(weights: Path, scratch: Path, *, model: Model, program: Path) -> Iterator[Running]:
    """Run SGLang so that a request can ask for its step cache, and for the same tiny decoder and upscaler."""
    options = ["--light-decoder-path", str(write_tiny(weights))]
    fields = {**upscaling.FIELDS, "upscaling_model_path": str(upscaling.write_upscaler(weights))} if upscaling.has_spandrel() else None
    with sglang(weights, scratch, program=program, options=options, variables=CACHE_LOG, frame_rate=model.frame_rate) as server:
        yield replace(server, fast=cache_of_sglang(scratch / "log", model), upscaling=fields)


def sglang_version(program: Path) -> str:
    """Read the version from the program's environment, since `sglang version` imports for half a minute."""
    sites = [str(site) for site in program.resolve().parents[1].glob("lib/*/*-packages")]
    return next((each.version for each in distributions(name="sglang", path=sites)), "unknown")


@contextmanager
def plain_diffusers(model: Path, scratch: Path, *, frame_rate: int = 16) -> Iterator[Running]:
    port = free_port()
    command = [sys.executable, "-m", "benchmarks.rivals.plain", model, port]
    with running_program(command, port=port, ready="/docs", cwd=ROOT, log=scratch / "log") as (url, pid):
        yield Running(url, pid, {"fps": frame_rate})
