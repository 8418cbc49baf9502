"""Run each stage in a process of its own, and report which networks it loaded."""

import pickle
from collections.abc import Iterator, Mapping
from concurrent.futures import ProcessPoolExecutor, ThreadPoolExecutor
from contextlib import contextmanager
from dataclasses import dataclass
from typing import Any

import torch
from torch import nn

from aiprod_components.architectures.ltx2.family import LTX2Family
from aiprod_components.local import NoProgress
from aiprod_components.plan import Call, fill
from aiprod_components.stages import make_stage
from deployments.config.settings import FamilyArgs
from deployments.messages.envelope import Envelope
from tests.support.components.architectures.ltx2.rank_processes import NETWORKS
from tests.support.forked import forked_after

LOADED: list[str] = []  # of a stage's process: the networks that it has loaded
STAGE: list[Any] = []  # and the stage itself


@dataclass(frozen=True)
class Parcel:
    """A pickle by protocol 5, and beside it the buffers that it left out."""

    content: bytes
    buffers: tuple[bytes, ...]

    @classmethod
    def of(cls, value: Any) -> "Parcel":
        left_out: list[pickle.PickleBuffer] = []
        content = pickle.dumps(value, protocol=5, buffer_callback=left_out.append)
        return cls(content, tuple(buffer.raw().tobytes() for buffer in left_out))

    def open(self) -> Any:
        return pickle.loads(self.content, buffers=self.buffers)


class StageProcesses:
    """A family's stages, each in a process of its own."""

    def __init__(self, pools: Mapping[str, ProcessPoolExecutor]) -> None:
        self._pools = pools

    def run(self, call: Call[Any], inputs: Mapping[str, Envelope]) -> tuple[Envelope, Parcel]:
        """The stage's answer, and the parcel that it came in."""
        parcel: Parcel = self._pools[call.stage].submit(_run, Parcel.of((call, dict(inputs)))).result()
        return parcel.open(), parcel

    def loaded(self) -> dict[str, list[str]]:
        """The networks of each process."""
        asked = {stage: pool.submit(_loaded) for stage, pool in self._pools.items()}
        return {stage: answer.result() for stage, answer in asked.items()}


@contextmanager
def stage_processes(args: FamilyArgs, stages: tuple[str, ...]) -> Iterator[StageProcesses]:
    processes = forked_after(*NETWORKS)
    pools = {
        stage: ProcessPoolExecutor(1, mp_context=processes, initializer=_begin, initargs=(args.model_dump(), stage)) for stage in stages
    }
    try:
        for pool in pools.values():
            pool.submit(_loaded)  # starts it: all load side by side
        yield StageProcesses(pools)
    finally:
        with ThreadPoolExecutor(len(pools)) as closing:  # all together: each takes a second
            list(closing.map(ProcessPoolExecutor.shutdown, pools.values()))


def _begin(args: dict[str, Any], stage: str) -> None:
    torch.set_num_threads(1)
    load = LTX2Family.load

    def noting(self: LTX2Family, name: str, **options: Any) -> nn.Module:
        LOADED.append(name)
        return load(self, name, **options)

    LTX2Family.load = noting
    STAGE.append(make_stage(stage, FamilyArgs.model_validate(args).make(), device=torch.device("cpu")))


def _run(order: Parcel) -> Parcel:
    call, inputs = order.open()
    value = STAGE[0].run(fill(call, {name: sealed.open() for name, sealed in inputs.items()}), NoProgress())
    return Parcel.of(Envelope.of(value, receipts=()))


def _loaded() -> list[str]:
    return LOADED
