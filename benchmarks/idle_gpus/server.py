"""Run the config that `aiprod serve` makes for H100s, with simulated GPUs in their place."""

from collections.abc import Iterator, Mapping
from contextlib import contextmanager, suppress
from dataclasses import dataclass, replace
from pathlib import Path
from tempfile import TemporaryDirectory
from typing import Any, NamedTuple

import httpx2
import psutil

from aiprod.capacity.gpus import find_gpu
from aiprod.capacity.layouts.variants import estimate_costs
from aiprod.cli.serving.generated_config import make_config
from aiprod_components.stage_table import SAMPLING_STAGES
from benchmarks.idle_gpus.workloads import FILES, Model
from benchmarks.simulated_server import simulated_server
from testbed.simulated_gpu.timeline import Timeline

RECORD = "benchmarks.idle_gpus.in_replica:ARCHITECTURE"
OTHERS = "other stages"  # the card that pools share


class Usage(NamedTuple):
    """The CPU time of a server so far, and its resident bytes without mapped files and shared memory."""

    cpu_seconds: float
    memory: int


@dataclass(frozen=True)
class SimulatedServer:
    http: httpx2.Client
    process: psutil.Process
    cards: Mapping[str, Timeline]
    layout: str

    def read_usage(self) -> Usage:
        cpu_seconds = 0.0
        memory = 0
        for process in (self.process, *self.process.children(recursive=True)):
            with suppress(psutil.NoSuchProcess):
                cpu_seconds += sum(process.cpu_times()[:4])  # with its children that have ended
                sizes = process.memory_info()
                memory += sizes.rss - sizes.shared
        return Usage(cpu_seconds, memory)


@contextmanager
def serve_model(model: Model, form: str, *, cores: int) -> Iterator[SimulatedServer]:
    """Serve a model in a `shared` process on one card, or in `pools` with one replica each."""
    costs = estimate_costs({"name": model.family, "weights": str(model.folder())}, find_gpu("H100"))
    if form == "pools":
        # Planned for a card that holds all; `_replace_gpus` then gives each sampler its own.
        made = make_config(costs, [find_gpu("1000GB")], cpus=cores, pools=True)
        made = replace(made, summary=f"{model.cards} × H100; one for each sampler, one for the {OTHERS}")
    else:
        made = make_config(costs, [find_gpu("H100")], cpus=cores)
    with TemporaryDirectory() as scratch:
        cards = _replace_gpus(made.config, Path(scratch))
        with (
            simulated_server(made.config, log=FILES / "server.log") as server,
            httpx2.Client(base_url=server.url, timeout=300, trust_env=False) as http,
        ):
            yield SimulatedServer(http, psutil.Process(server.process.pid), cards, made.summary)


def _replace_gpus(config: dict[str, Any], folder: Path) -> dict[str, Timeline]:
    """Give each deployment a simulated card for the GPU that it asks for, and return the cards."""
    cards: dict[str, Timeline] = {}
    for deployment in config["applications"][0]["deployments"]:
        options = deployment.get("ray_actor_options", {})
        if gpus := options.pop("num_gpus", 0):
            name = deployment["name"] if gpus == 1 or deployment["name"] in SAMPLING_STAGES else OTHERS
            cards[name] = Timeline(folder / name.replace(" ", "_"))
            cards[name].reset(stretch=0)
            variables = {"AIPROD_ARCHITECTURE": RECORD, "SIMULATED_CARD": str(cards[name].folder), "AIPROD_START_CACHE_GB": "0"}
            options["runtime_env"] = {"env_vars": variables}
            # At these sizes a batch gains nothing. Learning that would take a replica the whole window.
            deployment["user_config"]["batch"] = 1
    return cards
