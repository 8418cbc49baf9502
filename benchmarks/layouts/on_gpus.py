"""Stand-ins for stages, which wait for their share of simulated GPUs."""

import time
from collections.abc import Iterator, Sequence
from concurrent.futures import ThreadPoolExecutor
from dataclasses import replace
from functools import partial
from pathlib import Path
from typing import Any

import torch

from aiprod_components.plan import Call
from aiprod_components.stages.activity import Activity
from aiprod_components.stages.base import Progress, UnfinishedResult
from aiprod_components.stages.distributed.subgroup_steps import SteppedState
from aiprod_components.stages.offloaded_state import OffloadedState
from benchmarks.layouts.seats import Timing
from benchmarks.scaling.simulated_gpus import State, Waiting, WaitingInSteps
from testbed.simulated_gpu.time_slices import compute

FRAME_BYTES = 300_000_000  # about those of a true video, which a replica hands to a host thread


class OnGPU(Waiting):
    """A stage that waits for its share of each of its cards. One that the traffic does not call has no `timing`."""

    def __init__(self, timing: Timing | None, gpus: Sequence[Path]) -> None:
        self._timing = timing or Timing(card=0.0, host=0.0)
        self._cards = gpus
        self._threads = ThreadPoolExecutor(len(gpus))

    def _wait(self, call: Call[Any], *, share: float) -> None:
        self._wait_on(range(len(self._cards)), share=share)

    def _wait_on(self, ranks: range, *, share: float) -> None:
        first, *others = (self._cards[rank] for rank in ranks)
        seconds = share * self._timing.card * (self._timing.on_ranks[len(ranks)] if others else 1)
        waits = self._threads.map(partial(compute, seconds=seconds), others)
        compute(first, seconds)
        list(waits)


class Sampler(OnGPU, WaitingInSteps):
    """A stage that does so in each sampler step. It is its own group of ranks, whose subgroups hold the states."""

    def __init__(self, timing: Timing | None, gpus: Sequence[Path]) -> None:
        super().__init__(timing, gpus)
        self.rank_group = self
        self._held: dict[range, State] = {}

    def step_on(self, ranks: range, state: OffloadedState | None, *, needs_values: bool) -> SteppedState:
        before: State = self._held[ranks] if state is None else state.restore()
        self._wait_on(ranks, share=1 / before.total)
        after = self._held[ranks] = replace(before, done=before.done + 1)
        return SteppedState(OffloadedState(after), is_whole=True)

    def activity_of(self, rank: int) -> Activity:
        return Activity()

    def release(self, ranks: range, *, is_wanted: bool) -> None:
        del self._held[ranks]


class Decoder(OnGPU):
    """A stage whose answer then waits for the host."""

    def compute(self, call: Call[Any], progress: Progress) -> UnfinishedResult[Any]:
        answer = self.run(call, progress)

        def finish(pieces: Iterator[torch.Tensor]) -> Any:
            time.sleep(self._timing.host)
            return answer

        return UnfinishedResult((), finish, FRAME_BYTES)
