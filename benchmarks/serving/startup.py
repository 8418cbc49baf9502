"""Measure how long `aiprod serve` takes to get ready, the CPU seconds until then, its processes and their idle memory.

python -m benchmarks.serving.startup                   # benchmarks/results/startup.json; on a quiet machine
python -m benchmarks.serving.startup --beside FOLDER   # alternates with the checkout in FOLDER; prints their ratio too
"""

import json
import os
import signal
import statistics
import subprocess
import sys
import tempfile
import threading
import time
from contextlib import suppress
from pathlib import Path

import psutil

from aiprod.cli.serving.local_server import free_port
from benchmarks.measuring import ROOT, read_options, save

SETTLE_SECONDS = 10.0
LOOK_SECONDS = 0.5


class CpuTally:
    """Follows the CPU time of a process and its descendants. Ray's ended workers, such as Serve's builders, count for no parent."""

    def __init__(self, root: psutil.Process) -> None:
        self._root = root
        self._seconds: dict[int, float] = {}
        self._ended = threading.Event()
        self._thread = threading.Thread(target=self._follow, daemon=True)
        self._thread.start()

    def end(self) -> float:
        """Return the seconds of all processes so far."""
        self._ended.set()
        self._thread.join()
        self._look()
        return sum(self._seconds.values())

    def _follow(self) -> None:
        while not self._ended.wait(LOOK_SECONDS):
            with suppress(psutil.NoSuchProcess):
                self._look()

    def _look(self) -> None:
        for process in (self._root, *self._root.children(recursive=True)):
            with suppress(psutil.NoSuchProcess):
                self._seconds[process.pid] = sum(process.cpu_times()[:2])


def measure_start(checkout: Path) -> dict[str, float]:
    """Run a checkout's `aiprod serve` once. Memory is each process's own share (PSS), so shared pages count once."""
    command = [sys.executable, "-c", "from aiprod.cli.main import app; app()", "serve", "--port", str(free_port())]
    with tempfile.TemporaryDirectory() as folder:
        environment = {**os.environ, "PYTHONPATH": str(checkout), "AIPROD_DATA": folder, "TMPDIR": folder}
        began = time.monotonic()
        with psutil.Popen(command, cwd=checkout, env=environment, stderr=subprocess.PIPE, text=True) as server:
            try:
                tally = CpuTally(server)
                if not any(line.startswith("ready in") for line in server.stderr):
                    sys.exit(f"the server of {checkout} did not start; run `aiprod serve` there to see why")
                seconds = time.monotonic() - began
                cpu_seconds = tally.end()
                time.sleep(SETTLE_SECONDS)
                processes = [server, *server.children(recursive=True)]
                return {
                    "seconds_to_ready": round(seconds, 1),
                    "cpu_seconds": round(cpu_seconds, 1),
                    "processes": len(processes),
                    "idle_mib": round(sum(process.memory_full_info().pss for process in processes) / 2**20),
                }
            finally:
                server.send_signal(signal.SIGTERM)
                server.communicate()


def main() -> None:
    options = read_options(__doc__, beside="", starts=3)
    checkouts = [ROOT, Path(options.beside).absolute()] if options.beside else [ROOT]
    rounds = [[measure_start(checkout) for checkout in checkouts] for _ in range(options.starts)]
    medians = [{key: statistics.median(start[key] for start in starts) for key in starts[0]} for starts in zip(*rounds, strict=True)]
    print(json.dumps(dict(zip(map(str, checkouts), medians, strict=True)), indent=2))
    if options.beside:
        ratios = [own["cpu_seconds"] / other["cpu_seconds"] for own, other in rounds]
        print(f"CPU time: {statistics.median(ratios):.2f} ({min(ratios):.2f} to {max(ratios):.2f}) of {options.beside}")
    save("startup", {"starts": options.starts, **medians[0]}, packages=("ray", "torch"))


if __name__ == "__main__":
    main()
