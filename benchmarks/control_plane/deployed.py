"""The deployments of the benchmark: the server's own with counters, and a bare chain of Serve calls."""

import asyncio
import logging
from collections import Counter
from typing import Any

from ray.serve.handle import DeploymentHandle
from sqlalchemy import Engine, event

from aiprod_components.calls import DecodeVideo
from aiprod_components.plan import Call
from aiprod_components.stages.base import Progress, Stage
from deployments.api.ingress import Ingress
from deployments.config.settings import ApiArgs, FamilyArgs
from deployments.dispatcher.dispatcher import Dispatcher
from deployments.replica.replica import StageReplica
from deployments.telemetry.logs import SERVE_LOGGER

INPUTS = ((), (0,), (1,), (0, 2), (3,), (3, 4))  # of the six steps of pipeline `distilled`
RESULT_BYTES = 20_000  # about those of a tiny video's steps
FAILING_FRAMES = 9  # the decoder fails on a video of this length
COUNTED = Counter[str]()


class Remembering:
    """Answers every call of a kind with what its stage made of the first."""

    def __init__(self, stage: Stage[Any, Any]) -> None:
        self._stage, self._results = stage, dict[type, Any]()

    def run(self, call: Call[Any], progress: Progress) -> Any:
        if isinstance(call, DecodeVideo) and call.video.num_frames == FAILING_FRAMES:
            raise RuntimeError("the benchmark's decoder fails on purpose")
        if type(call) not in self._results:
            self._results[type(call)] = self._stage.run(call, progress)
        return self._results[type(call)]


def count_in_this_process() -> None:
    """Count the Serve calls that it answers, by their lines in the access log, and its transactions and statements."""

    def note_call(record: logging.LogRecord) -> bool:
        if getattr(record, "serve_access_log", False) and (line := record.getMessage()).startswith("CALL") and "counts" not in line:
            COUNTED["calls"] += 1
        return True

    def note_statement(connection: object, cursor: object, statement: str, *others: object) -> None:
        COUNTED["statements"] += not statement.startswith(("BEGIN", "PRAGMA"))

    logging.getLogger(SERVE_LOGGER).addFilter(note_call)
    event.listen(Engine, "begin", lambda connection: COUNTED.update(["transactions"]))
    event.listen(Engine, "before_cursor_execute", note_statement)


class Counting:
    async def counts(self) -> Counter[str]:
        return COUNTED


class IdleReplica(StageReplica, Counting):
    """A replica whose stage computes only once."""

    def __init__(self, family: FamilyArgs, stage: str) -> None:
        count_in_this_process()
        super().__init__(family, stage)
        self._stage.stage = Remembering(self._stage.stage)


class CountingDispatcher(Dispatcher, Counting):
    def __init__(self, args: ApiArgs) -> None:
        count_in_this_process()
        super().__init__(args)


class CountingIngress(Ingress, Counting):  # pyright: ignore[reportUntypedBaseClass]
    async def __init__(self, args: ApiArgs, dispatcher: DeploymentHandle) -> None:  # pyright: ignore[reportIncompatibleMethodOverride]
        count_in_this_process()
        # Serve's decorator has made it a coroutine.
        await super().__init__(args, dispatcher)  # pyright: ignore[reportGeneralTypeIssues]


class Link:
    async def run(self, order: object, *inputs: bytes) -> bytes:
        return bytes(RESULT_BYTES)


class Chain:
    """Makes six dependent calls for each job, and nothing else."""

    def __init__(self, *links: DeploymentHandle) -> None:
        self._links = links

    async def walk(self, jobs: int, at_once: int) -> None:
        numbers = iter(range(jobs))

        async def client() -> None:
            for number in numbers:
                results: list[Any] = []
                for link, inputs in zip(self._links, INPUTS, strict=True):
                    results.append(link.run.remote({"job": number}, *(results[place] for place in inputs)))
                await results[-1]

        await asyncio.gather(*(client() for _ in range(at_once)))
