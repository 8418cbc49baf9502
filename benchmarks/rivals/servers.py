"""Start each server on a model's folder, in float32 and with a thread for each core."""

import os
import signal
import subprocess
import sys
import time
from collections.abc import Iterator, Mapping, Sequence
from contextlib import contextmanager, suppress
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any

import httpx2
import psutil

from aiprod_cli.local_server import LOOPBACK, START_SECONDS, free_port, running_server
from aiprod_cli.made_config import make_config
from benchmarks.measuring import ROOT
from deployments.config.defaults import SHARED, SHARED_BUILDER

CORES = len(os.sched_getaffinity(0))
# Threads that spin are PyTorch's default and the fastest for one process; AIPROD's package changes that for its children.
NOT_INHERITED = ("OMP_WAIT_POLICY", "PYTHONPATH")
SGLANG_OPTIONS = (
    *("--model-type", "diffusion", "--warmup-mode", "off", "--disable-autocast", "true", "--sleep-on-idle"),
    *("--dit-precision", "fp32", "--text-encoder-precisions", "fp32", "--vae-precision", "fp32", "--vae-decode-precision", "fp32"),
)
# Noise as the others draw it, and their settings of x264: crf 14, preset medium.
SGLANG_FIELDS = {"generator_device": "cpu", "fps": 16, "output_compression": 72, "x264_preset": "medium"}


@dataclass(frozen=True)
class Running:
    """A server that is ready. Its requests need `fields` besides those that all servers get."""

    url: str
    pid: int
    fields: Mapping[str, Any] = field(default_factory=dict[str, Any])

    def cpu_seconds(self) -> float:
        """Return the CPU time of all its processes, with their children that have ended."""
        total, first = 0.0, psutil.Process(self.pid)
        for process in (first, *first.children(recursive=True)):
            with suppress(psutil.NoSuchProcess):
                total += sum(process.cpu_times()[:4])
        return total


@contextmanager
def aiprod(model: Path, scratch: Path, *, is_shared: bool) -> Iterator[Running]:
    """Run the config that `aiprod serve FOLDER` makes without a GPU, with `threads: auto`; or the same in one process."""
    made = make_config("wan", str(model), [], cpus=CORES, more={"precision": "float32"})
    served, _ = made.config["applications"]
    if is_shared:
        deployment = {"name": SHARED, "user_config": {}, "ray_actor_options": {"num_cpus": 0.05}}
        served |= {"import_path": SHARED_BUILDER, "args": {"families": [served["args"]]}, "deployments": [deployment]}
    for deployment in served["deployments"]:
        if "user_config" in deployment:
            deployment["user_config"]["threads"] = "auto"
    made.write(config := scratch / "serve_config.yaml")
    with (scratch / "log").open("wb") as log, running_server(config, port=free_port(), data=scratch / "data", log=log) as server:
        yield Running(server.url, server.process.pid)


@contextmanager
def sglang(model: Path, scratch: Path, *, program: Path, variables: Mapping[str, str] | None = None) -> Iterator[Running]:
    port = free_port()
    address = ["--host", LOOPBACK, "--port", port, "--master-port", free_port(), "--scheduler-port", free_port()]
    command = [program, "serve", "--model-path", model, *address, *SGLANG_OPTIONS]
    with running_program(command, port=port, ready="/health", cwd=scratch, log=scratch / "log", variables=variables) as (url, pid):
        yield Running(url, pid, SGLANG_FIELDS)


@contextmanager
def plain_diffusers(model: Path, scratch: Path) -> Iterator[Running]:
    port = free_port()
    command = [sys.executable, "-m", "benchmarks.rivals.plain", model, port]
    with running_program(command, port=port, ready="/docs", cwd=ROOT, log=scratch / "log") as (url, pid):
        yield Running(url, pid)


@contextmanager
def running_program(
    command: Sequence[object], *, port: int, ready: str, cwd: Path, log: Path, variables: Mapping[str, str] | None = None
) -> Iterator[tuple[str, int]]:
    """Give a server's URL and process id once the route `ready` answers. Raises RuntimeError when it does not."""
    environment = {name: value for name, value in os.environ.items() if name not in NOT_INHERITED}
    environment |= {"OMP_NUM_THREADS": str(CORES), "HF_HUB_OFFLINE": "1", **(variables or {})}
    url, deadline, words = f"http://{LOOPBACK}:{port}", time.monotonic() + START_SECONDS, list(map(str, command))
    with (
        log.open("wb") as file,
        subprocess.Popen(words, env=environment, cwd=cwd, stdout=file, stderr=file, start_new_session=True) as process,
    ):
        try:
            while not _answers(url + ready):
                if process.poll() is not None or time.monotonic() > deadline:
                    raise RuntimeError(f"{words[0]} did not get ready; its log is {log}")
                time.sleep(0.5)
            yield url, process.pid
        finally:
            with suppress(ProcessLookupError):
                os.killpg(process.pid, signal.SIGKILL)


def _answers(url: str) -> bool:
    with suppress(httpx2.TransportError):
        return httpx2.get(url, trust_env=False, verify=False).is_success  # no TLS, so no certificates to load each time
    return False
