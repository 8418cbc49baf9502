"""Run another server's program, such as SGLang's, on this machine."""

import os
import re
import signal
import subprocess
import time
from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import contextmanager, suppress
from dataclasses import dataclass, field
from functools import partial
from pathlib import Path
from typing import Any

import httpx2
import psutil

from aiprod.cli.serving.local_server import LOOPBACK, START_SECONDS, free_port
from aiprod_components.devices.cores import usable_cores
from testbed.models.wide_wans import Fields

CORES = usable_cores()
# Threads that spin are PyTorch's default and the fastest for one process; AIPROD's package changes that for its children.
NOT_INHERITED = ("OMP_WAIT_POLICY", "PYTHONPATH")
SGLANG_OPTIONS = (
    *("--model-type", "diffusion", "--warmup-mode", "off", "--disable-autocast", "true", "--sleep-on-idle"),
    *("--dit-precision", "fp32", "--text-encoder-precisions", "fp32", "--vae-precision", "fp32", "--vae-decode-precision", "fp32"),
)
# Noise as the others draw it, and their settings of x264: crf 14, preset medium.
SGLANG_FIELDS = {"generator_device": "cpu", "output_compression": 72, "x264_preset": "medium"}
SGLANG_STAGES = {"denoiser": "DenoisingStage", "vae_decoder": "DecodingStage"}  # our names -> those in its log
WAKING_SECONDS = 2.0  # in which a resumed server catches up with its timers
StageSeconds = dict[str, list[float]]


def _read_receipts(videos: Sequence[Fields]) -> StageSeconds:
    seconds: StageSeconds = {}
    for video in videos:
        for receipt in video.get("stages", ()):
            seconds.setdefault(receipt["stage"], []).append(receipt["run_seconds"] + receipt.get("host_seconds", 0.0))
    return seconds


def _read_sglang_log(log: Path, videos: Sequence[Fields]) -> StageSeconds:
    text = log.read_text(encoding="utf-8", errors="replace")
    found = {stage: re.findall(rf"\[{name}\] finished in ([\d.]+) seconds", text) for stage, name in SGLANG_STAGES.items()}
    return {stage: list(map(float, seconds[-len(videos) :])) for stage, seconds in found.items() if seconds}


@dataclass(frozen=True)
class Fast:
    """The fields that ask a server for a fast video. `count_skipped` takes its latest videos, and returns the passes that each skipped."""

    fields: Fields
    count_skipped: Callable[[Sequence[Fields]], float]


@dataclass(frozen=True)
class Running:
    """A server that is ready. Its requests need `fields` besides those that all servers get.

    `stage_seconds` takes the documents of its latest videos, and returns what their stages took by its own account.
    """

    url: str
    pid: int
    fields: Mapping[str, Any] = field(default_factory=dict[str, Any])
    stage_seconds: Callable[[Sequence[Fields]], StageSeconds] = _read_receipts
    fast: Fast | None = None
    upscaling: Fields | None = None  # the fields that ask it to enlarge a video

    def cpu_seconds(self) -> float:
        """Return the CPU time of all its processes, with their children that have ended."""
        total = 0.0
        for process in self._processes():
            with suppress(psutil.NoSuchProcess):
                total += sum(process.cpu_times()[:4])
        return total

    def suspend(self) -> None:
        """Stop all its processes, since an idle server takes CPU time too."""
        self._send(signal.SIGSTOP)

    def resume(self) -> None:
        self._send(signal.SIGCONT)

    @contextmanager
    def awake(self) -> Iterator[None]:
        """Resume a suspended server for the block."""
        self.resume()
        time.sleep(WAKING_SECONDS)
        yield
        self.suspend()

    def _send(self, number: int) -> None:
        for process in self._processes():
            with suppress(psutil.NoSuchProcess):
                process.send_signal(number)

    def _processes(self) -> list[psutil.Process]:
        first = psutil.Process(self.pid)
        return [first, *first.children(recursive=True)]


@contextmanager
def sglang(
    model: Path,
    scratch: Path,
    *,
    program: Path,
    options: Sequence[str] = (),
    variables: Mapping[str, str] | None = None,
    frame_rate: int = 16,
) -> Iterator[Running]:
    port = free_port()
    address = ["--host", LOOPBACK, "--port", port, "--master-port", free_port(), "--scheduler-port", free_port()]
    command = [program, "serve", "--model-path", model, *address, *SGLANG_OPTIONS, *options]
    with running_program(command, port=port, ready="/health", cwd=scratch, log=scratch / "log", variables=variables) as (url, pid):
        yield Running(url, pid, {**SGLANG_FIELDS, "fps": frame_rate}, partial(_read_sglang_log, scratch / "log"))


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
