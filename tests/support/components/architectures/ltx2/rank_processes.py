"""Start ranks as processes of this machine, in place of Ray's actors."""

import multiprocessing.connection
import os
import signal
from multiprocessing.connection import Connection
from typing import Any

import torch

from aiprod_components.errors import UnavailableError
from aiprod_components.stages.distributed.rank_group import Factory, RankSetup, RankWorker
from tests.support.forked import forked_after

# Their packages take seconds to import.
NETWORKS = (
    "aiprod_components.architectures.diffusers.denoiser",
    "aiprod_components.architectures.ltx2.denoiser",
    "tests.support.components.architectures.ltx2.one_stage",
)
CPU = torch.device("cpu")


class RankProcess:
    """A `RankHandle`, forked after an import of `modules`."""

    def __init__(self, factory: Factory, setup: RankSetup, *, modules: tuple[str, ...] = NETWORKS) -> None:
        processes = forked_after(*modules)
        self._line, theirs = processes.Pipe()
        self._process = processes.Process(target=_follow, args=(theirs, factory, setup), daemon=True)
        self._process.start()
        theirs.close()
        self._asked = 1  # it says when it has been made

    def send(self, method: str, *arguments: Any) -> None:
        try:
            self._line.send((method, arguments))
        except OSError as error:
            raise UnavailableError("the process has ended") from error
        self._asked += 1

    def wait(self, timeout: float | None) -> Any:
        answer = None
        while self._asked:
            try:
                if not self._line.poll(timeout):
                    raise UnavailableError(f"no answer within {timeout} s")
                answer = self._line.recv()
            except (EOFError, OSError) as error:
                raise UnavailableError("the process has ended") from error
            self._asked -= 1
        return answer

    def wait_for_end(self) -> None:
        multiprocessing.connection.wait([self._process.sentinel])

    def end(self) -> None:
        self._process.kill()

    @property
    def is_alive(self) -> bool:
        return self._process.is_alive()

    def signal(self, number: signal.Signals) -> None:
        assert self._process.pid is not None
        os.kill(self._process.pid, number)


def _follow(line: Connection, factory: Factory, setup: RankSetup) -> None:
    torch.set_num_threads(1)
    following = RankWorker(factory, setup, device=CPU)
    line.send(None)
    while True:
        method, arguments = line.recv()
        line.send(getattr(following, method)(*arguments))
