"""Run `aiprod serve` with keys on simulated GPUs, and read what its processes use."""

import json
import os
import tempfile
from collections.abc import Callable, Iterator
from contextlib import ExitStack, contextmanager, suppress
from dataclasses import dataclass
from pathlib import Path
from typing import Any

import psutil
import yaml

from aiprod.cli.serving.local_server import Server
from aiprod.default_config import DEFAULT_CONFIG
from aiprod_components.architectures import EXTRA_ARCHITECTURE_VARIABLE
from benchmarks.control_plane.costs import database_server
from benchmarks.scaling.simulated_gpus import NAME, RECORD, STAGES, TIMES
from benchmarks.simulated_server import api_application, family_application, shared_application, simulated_server
from deployments.config.settings import ApiArgs
from deployments.jobs.tenants import Tenant
from loadtests.flood import add_tenant

DATABASES = ("sqlite", "postgresql")
TOKEN_SECONDS = 1e-4  # of the denoiser, for a token and a step
CALL_SECONDS = 0.004  # of the other stages, which share a process


@dataclass(frozen=True)
class Simulated:
    """A running server. Its stages note their work in `folder`."""

    server: Server
    folder: Path
    args: ApiArgs

    def key(self, tenant: str, **limits: Any) -> str:
        return add_tenant(self.args, Tenant(tenant, **limits))

    def total(self, figure: Callable[[psutil.Process], float], *, title: str = "") -> float:
        """Add a figure up over the server's processes, or over those whose title has this text."""
        total = 0.0
        for process in psutil.Process(self.server.process.pid).children(recursive=True):
            with suppress(psutil.Error):
                if title in " ".join(process.cmdline()):
                    total += figure(process)
        return total

    def cpu_seconds(self, title: str = "") -> float:
        return self.total(lambda process: sum(process.cpu_times()[:2]), title=title)


@contextmanager
def server_with_keys(database: str, *, denoisers: int, dispatchers: int, slots: int, **api_args: Any) -> Iterator[Simulated]:
    """Serve so many simulated denoisers, and the other stages in one shared process."""
    os.environ[EXTRA_ARCHITECTURE_VARIABLE] = RECORD
    with tempfile.TemporaryDirectory() as scratch, ExitStack() as held:
        folder = Path(scratch)
        times = {stage: {"seconds_per_call": CALL_SECONDS} for stage in STAGES} | {"denoiser": {"seconds_per_unit": TOKEN_SECONDS}}
        (folder / TIMES).write_text(json.dumps({"source": "made up", "stages": {NAME: times}}))
        family = {"name": NAME, "weights": scratch, "shared_stages": [stage for stage in STAGES if stage != "denoiser"]}
        args = {"families": [family], "keys": True, "data": str(folder / "data"), **api_args}
        if database == "postgresql":
            args["database"] = held.enter_context(database_server())
            os.environ.setdefault("AIPROD_PEPPER", "a pepper for a benchmark, and for nothing else")
        applications = [
            family_application(family, {"denoiser": {"num_replicas": denoisers}}),
            shared_application("light", {"families": [family], "stages": family["shared_stages"]}),
            api_application(args, slots=slots, dispatchers=dispatchers),
        ]
        config = yaml.safe_load(DEFAULT_CONFIG.read_text(encoding="utf-8")) | {"applications": applications}
        with simulated_server(config, log=folder / "server.log") as server:
            yield Simulated(server, folder, ApiArgs.model_validate(args))
