"""Stands for the process that checks a GPU, with checks that end badly. It imports no torch, so it starts at once."""

import os
import signal
import sys
import threading
from pathlib import Path

from aiprod.cli.gpu_check.results import FAILED, GPU, PASSED, SKIPPED, Machine, Result


class StandIn:
    def __init__(self, folder: Path, gpu: int) -> None:
        self._is_broken = False

    def machine(self) -> Machine:
        return Machine("Linux", {}, {}, (GPU("L4"), GPU("L4"), GPU("H100")))

    def names(self) -> list[str]:
        return ["crashes", "breaks the context", "passes", "is skipped", "hangs"]

    def run(self, name: str) -> Result:
        if name == "crashes":
            sys.stderr.write(f"asked with {os.environ['HF_TOKEN']} in {Path.home()}/models\n")
            os.kill(os.getpid(), signal.SIGKILL)
        if name == "hangs":
            threading.Event().wait()
        self._is_broken |= name == "breaks the context"
        if self._is_broken:
            return Result(name, FAILED, reason="an illegal memory access", details="Traceback")
        return Result(name, PASSED, errors={"result": 0.0}) if name == "passes" else Result(name, SKIPPED, reason="no such card")


class Ending(StandIn):
    def names(self) -> list[str]:
        return super().names()[:-1]
