"""Define the interfaces of stages, and of the progress that they report.

A call has up to three phases: prepare, compute and finish. Only computing needs the device. A stage's `run` does all three.
A server prepares and finishes calls in other threads, so that the GPU stays busy.
"""

from collections.abc import Callable, Generator, Hashable, Iterable, Iterator, Sequence
from dataclasses import dataclass
from typing import Any, Generic, Protocol, TypeVar, cast, runtime_checkable

import torch
from jaxtyping import UInt8
from torch import Tensor

from aiprod_components.calls import Pause
from aiprod_components.plan import Call
from aiprod_components.tensors import TensorTree


@runtime_checkable
class Progress(Protocol):
    """Receives a stage's progress."""

    def advance(self, done: int, total: int) -> None:
        """Report that `done` of `total` steps are finished. Raises CancelledError when the work has been cancelled."""
        ...


@runtime_checkable
class Stage[C: Call[Any], R](Protocol):
    """Holds the weights of some networks and answers calls. `C` is the type of its calls, and `R` that of its results."""

    def run(self, call: C, progress: Progress) -> R: ...


@runtime_checkable
class PreparingStage(Protocol):
    """A stage that can read a call's uploads and LoRAs while the call waits for the device. It accepts unprepared calls too."""

    def prepared_bytes(self, call: Any) -> int:
        """Estimate the RAM that the prepared call holds, or return 0 if there is nothing to prepare.

        This must not wait for a file.
        """
        ...

    def prepare(self, call: Any, progress: Progress) -> Any:
        """Return the prepared call. `run` and `SteppedStage.start` accept it in place of the call, even more than once.

        This may run in any thread while other calls are computed, and must not touch the device.
        """
        ...


@runtime_checkable
class SizedStage(Protocol):
    """A stage whose memory grows with its calls, so that GPU memory must be freed before a call runs."""

    def working_bytes(self, call: Any) -> float | None:
        """Estimate the peak bytes that a call takes on the device in addition to the weights, or return None if unknown.

        That includes the workspaces of kernels. This is called before each step, so it must be quick.
        """
        ...


# Declared covariant, since a type checker infers a frozen dataclass to be invariant.
Result_co = TypeVar("Result_co", covariant=True)


@dataclass(frozen=True)
class UnfinishedResult(Generic[Result_co]):  # noqa: UP046
    """A result that still needs work on the CPU, such as frames that are not encoded yet.

    - `pieces`: tensors in RAM that do not change later. Taking the next one may compute on the device.
    - `finish`: makes the result from the pieces. It may run in any thread, and does not touch the device.
    - `nbytes`: the approximate RAM of all pieces together.
    """

    pieces: Iterable[Tensor]
    finish: Callable[[Iterator[Tensor]], Result_co]
    nbytes: int

    def close(self) -> None:
        """Stop the generator of pieces now. Left to the garbage collector, its cleanup might run on the device during
        another call.
        """
        if isinstance(self.pieces, Generator):
            self.pieces.close()


@runtime_checkable
class FinishingStage(Protocol):
    """A stage whose `run` is `finish_in_this_thread(self.compute(call, progress))`."""

    def compute(self, call: Any, progress: Progress) -> Any:
        """Return the answer, or an `UnfinishedResult`."""
        ...


def finish_in_this_thread[R](made: R | UnfinishedResult[R]) -> R:
    """Return the answer, finished in this thread if it is not yet."""
    if not isinstance(made, UnfinishedResult):
        return made
    with torch.inference_mode():
        try:
            return made.finish(iter(made.pieces))
        finally:
            made.close()


@runtime_checkable
class StepState(Protocol):
    """The state of a call between two steps."""

    @property
    def done(self) -> int: ...

    @property
    def total(self) -> int: ...

    @property
    def rows(self) -> int:
        """Return how many batch rows the next step takes: one for each pass of guidance."""
        ...


@runtime_checkable
class SteppedStage[C: Call[Any], S: StepState, R](Protocol):
    """A stage that works in steps, between which it can be watched and stopped."""

    def start(self, call: C) -> S: ...

    def kind(self, state: S) -> Hashable:
        """Return what states must have in common to take a step together."""
        ...

    def step(self, states: Sequence[S]) -> list[S]:
        """Take one step for each state. Raises ValueError unless all are of one kind."""
        ...

    def finish(self, state: S) -> R: ...

    def save_checkpoint(self, state: S) -> TensorTree | None:
        """Return a sampler checkpoint of what the steps have changed, or None if this state cannot be saved."""
        ...

    def resume(self, state: S, checkpoint: TensorTree) -> S:
        """Apply a checkpoint to the state of a call that has just started."""
        ...

    def preview(self, before: S, after: S) -> UInt8[Tensor, "T h w 3"] | None:
        """Return small frames of the expected result, from the states before and after a step (None: the family has no previews)."""
        ...


class PausingStage[C: Call[Any], S: StepState, R](SteppedStage[C, S, R], Protocol):
    """A stepped stage that answers `Pause`."""

    def predict_result(self, before: S, after: S) -> R:
        """Return the result that the network predicted in the step between these states."""
        ...


@runtime_checkable
class SharedStage(Protocol):
    """A stage whose work several processes can share."""

    @property
    def failure(self) -> str | None:
        """Why the stage has stopped working (None: it works)."""
        ...

    def close(self) -> None:
        """End the other processes."""
        ...


Preview = Callable[[], UInt8[Tensor, "T h w 3"] | None]


@runtime_checkable
class Notes(Protocol):
    """Stores a note on a call that outlives the stage's process. The next attempt at the call reads it, wherever it runs."""

    def read(self) -> str:
        """Return the newest note; an empty text if there is none."""
        ...

    def write(self, text: str) -> None: ...

    def is_over(self) -> bool:
        """Return whether nobody wants the call's result any more. False: another attempt may go on with it."""
        ...


@runtime_checkable
class NotedStage[C: Call[Any], R](Stage[C, R], Protocol):
    """A stage whose work goes on elsewhere when its process ends."""

    def run_noted(self, call: C, progress: Progress, *, notes: Notes) -> R: ...


def run_steps[S: StepState, R](
    stage: SteppedStage[Any, S, R], call: object, progress: Progress, *, watch: Callable[[S, S], None] = lambda before, after: None
) -> R:
    """Run all steps of a call, a prepared one or a `Pause`.

    After each step `watch` gets the states before and after it, then `progress` is updated.
    """
    before = state = start_steps(stage, call)
    while state.done < last_step(call, state):
        before = state
        (state,) = stage.step([before])
        watch(before, state)
        progress.advance(state.done, last_step(call, state))
    return end_steps(stage, call, before, state)


def start_steps[S: StepState](stage: SteppedStage[Any, S, Any], call: object) -> S:
    return stage.start(call.call if isinstance(call, Pause) else call)


def last_step(call: object, state: StepState) -> int:
    """Return after how many steps a call is answered."""
    return min(call.steps, state.total) if isinstance(call, Pause) else state.total


def end_steps[S: StepState, R](stage: SteppedStage[Any, S, R], call: object, before: S, after: S) -> R:
    """Return the answer to a call, from the states before and after its last step."""
    return cast(PausingStage[Any, S, R], stage).predict_result(before, after) if isinstance(call, Pause) else stage.finish(after)
