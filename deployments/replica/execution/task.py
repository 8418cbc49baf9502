"""Represent one call while a replica computes it: its sampler state between two steps, and its future result.

The "compute thread" is the replica's one GPU thread. "Host threads" prepare and finish calls on the CPU.
"""

import contextvars
import math
import threading
import time
from collections.abc import Callable, Hashable
from concurrent.futures import Future, InvalidStateError
from contextlib import suppress
from dataclasses import dataclass
from functools import partial
from typing import Any, cast

import torch

from aiprod_components.calls import ChooseDraft, Denoise, DenoiseAgain, Pause, Sample
from aiprod_components.devices.out_of_memory import is_out_of_memory
from aiprod_components.errors import NotReadyError
from aiprod_components.plan import Call
from aiprod_components.stages.base import (
    FinishingStage,
    NotedStage,
    Notes,
    PreparingStage,
    SharedStage,
    SteppedStage,
    UnfinishedResult,
    end_steps,
    finish_in_this_thread,
    last_step,
    start_steps,
)
from aiprod_components.stages.distributed.rank_group import lost_rank_error
from aiprod_components.stages.offloaded_state import OffloadedState
from aiprod_components.tensors import TensorTree
from deployments.messages.threads import fail_if_pending
from deployments.replica.execution.host import Host
from deployments.replica.execution.host_threads import is_host_thread, signal_host_watchdog
from deployments.replica.gpu.residency import GPU
from deployments.replica.progress import CallProgress
from deployments.replica.sampler_checkpoints import SamplerCheckpoint
from deployments.scheduling.job_priority import JobPriority

# A job that may have crashed a replica is retried alone on a replica (`suspects.py`). So a running call can keep
# the call of another job out of the replica. If the waiting job is more urgent, the running call stops with this error message.
YIELDED_MESSAGE = "a replica tries one job at a time after a loss, and a more urgent one goes first"
NOT_FINISHED = object()  # returned in place of a result while the call still has sampler steps to take


@dataclass(frozen=True)
class _PartProgress:
    """The progress object that a stage gets for a call without sampler steps.

    A stage computes such a call in parts, such as the VAE's tiles, and calls `advance` after each part.
    """

    progress: CallProgress
    between: Callable[[], None]  # runs in the compute thread between two parts, such as to signal the watchdog

    def advance(self, done: int, total: int) -> None:
        self.progress.advance(done, total)
        if is_host_thread():  # the call's output is being finished in a host thread, which has its own watchdog
            signal_host_watchdog()
        else:
            self.between()


@dataclass(frozen=True)
class _PreparationProgress:
    """The progress object that a stage gets while a host thread prepares a call.

    It checks for cancellation, and reports nothing.
    """

    progress: CallProgress

    def advance(self, done: int, total: int) -> None:
        self.progress.check("while it was prepared")  # raises if the call is cancelled; the text says when
        signal_host_watchdog()  # tells the host thread's watchdog that the work is not hung


class Task:
    """Holds a call in the compute thread.

    The attribute `seconds` is the time spent on the call. The time of a batched step is split among the batch's calls.
    The constructor's arguments are:

    begin             a function that returns the stage; it is called when work on the call begins
    stage_id          the stage's name, as FAMILY.STAGE
    job               the id of the call's job
    cost              the call's estimated work
    job_seconds       how long the job has run so far
    other_cost        the estimated work of the job's other unfinished steps
    deadline_seconds  the time within which the job should end
    checkpoint        saves and restores the sampler state of a long call
    host              the CPU threads that finish the output of a `FinishingStage`. If they take the call over,
                      the value of `future` is itself a future of the result.
    """

    def __init__(
        self,
        call: Call[Any],
        begin: Callable[[], Any],
        *,
        progress: CallProgress,
        stage_id: str = "",
        job: str | None = None,
        priority: JobPriority | None = None,
        cost: float = 1.0,
        job_seconds: float = 0.0,
        other_cost: float = 0.0,
        deadline_seconds: float = math.inf,
        checkpoint: SamplerCheckpoint | None = None,
        host: Host | None = None,
    ) -> None:
        self.call = call
        self.progress = progress
        self.stage_id = stage_id
        self.priority = priority or JobPriority()
        self.cost = cost
        self.since = time.monotonic()
        self.job_since = self.since - job_seconds
        self.other_cost = other_cost
        self.deadline = self.since + deadline_seconds
        self.expected_seconds = 0.0  # seconds left, as `TaskOrder` has last estimated them
        # Where subgroups take the steps, these make it a `MultiGpuCall` of `scheduling/ranks.py`.
        self.due = self.deadline
        self.min_ranks = 1
        self.ranks = range(0)
        self.is_computing = False
        self.job: Hashable = job or object()
        self.future = Future[Any]()
        self.seconds = 0.0
        self.stage: Any = None
        self.state: Any = None  # the sampler state, if the stage works step by step
        self.paused: TensorTree | None = None  # the state in which a `Pause` has ended
        self.notes: Notes | None = None  # for a stage whose work continues outside this process
        self.host = host
        self.must_yield: threading.Event | None = None  # once it is set, the call leaves before its begin or after its next step
        self.on_begun: Callable[[], object] = lambda: None  # once the stage has taken the prepared call
        self._prepared: Any = None
        self._parked: OffloadedState | None = None
        self._step_seconds = 0.0  # duration of its last step on a subgroup
        self._uncharged_seconds = 0.0  # by which its steps on subgroups took longer than their part of the replica's time
        self._begin = begin
        self._checkpoint = checkpoint
        self._context = contextvars.copy_context()  # carries the log's fields into the thread

    def prepared_bytes(self, stage: Any) -> int:
        """Return how much RAM `prepare` takes; 0: there is nothing to prepare."""
        if not isinstance(stage, PreparingStage) or self._known_answer() is not None:
            return 0
        return stage.prepared_bytes(self._whole_call)

    @torch.inference_mode()
    def prepare(self) -> None:
        """Have the stage prepare the call. Call it in a host thread, before the task is queued."""
        self.progress.check()
        self._prepared = self._begin().prepare(self._whole_call, _PreparationProgress(self.progress))

    def drop_prepared(self) -> None:
        self._prepared = None

    @property
    def _whole_call(self) -> Any:
        return self.call.call if isinstance(self.call, Pause) else self.call

    def _known_answer(self) -> Any:
        return self.call.answer() if isinstance(self.call, DenoiseAgain) else None

    def begin(self, gpu: GPU | None = None, *, between: Callable[[], None] = lambda: None) -> None:
        """Start the call of a stepped stage, and answer that of any other, with `between` after each of its parts.

        GPU memory is freed for the stage first.
        """
        self._work(partial(self._start, gpu, _PartProgress(self.progress, between)))

    def _start(self, gpu: GPU | None, progress: _PartProgress) -> Any:
        self.progress.check()
        if self._must_leave:
            raise NotReadyError(YIELDED_MESSAGE)
        self.stage = self._begin()
        if (known := self._known_answer()) is not None:
            return known
        try:
            return self._compute(progress) if gpu is None else self._compute_on(gpu, progress)
        finally:
            self.on_begun()

    def _compute_on(self, gpu: GPU, progress: _PartProgress) -> Any:
        moving = gpu.moving_seconds
        try:
            return gpu.run(self.stage_id, partial(self._compute, progress), call=self.call)
        finally:
            self.seconds -= gpu.moving_seconds - moving  # that is waiting, not work

    def _compute(self, progress: _PartProgress) -> Any:
        call = self.call if self._prepared is None else self._prepared
        if self.can_step and isinstance(self.stage, SteppedStage):
            self.state = start_steps(self.stage, call)
            if self._checkpoint is not None and self._checkpoint.found is not None:
                self.state = self.stage.resume(self.state, self._checkpoint.found)
                self.progress.resume_after(self.state.done)
            return self._finish_if_done(self.state)
        if isinstance(self.stage, NotedStage) and self.notes is not None:
            return self.stage.run_noted(call, self.progress, notes=self.notes)
        if self.host is None:
            return self.stage.run(call, progress)
        made = cast(FinishingStage, self.stage).compute(call, progress)
        if isinstance(made, UnfinishedResult) and self.host.is_worth_a_thread(made.nbytes):
            return self.host.finishers.hand_over(made, check=self.progress.check, beat=progress.between)
        return finish_in_this_thread(made)

    @property
    def kind(self) -> Any:
        """What calls have in common that take a step together."""
        return self.stage_id, self.stage.kind(self.state)

    @property
    def workload(self) -> tuple[Any, int]:
        """What calls have in common whose steps take equally long."""
        return self.kind, self.state.rows

    @property
    def can_step(self) -> bool:
        """Whether a stepped stage takes the call in steps. A choice is only a few passes."""
        return not isinstance(self.call, ChooseDraft)

    @property
    def steps(self) -> int:
        """The number of steps after which a call that has begun is answered."""
        return last_step(self.call, self.state)

    def skipped_in(self, steps: int) -> int:
        """Count the passes that its plan skips in the next `steps` of a call that has begun."""
        call = self._whole_call
        if not isinstance(call, Denoise | Sample):
            return 0
        return call.skipped_in(self.state.done + steps) - call.skipped_in(self.state.done)

    @property
    def job_cost(self) -> float:
        """The estimated work that the call's job has left."""
        fraction = 1.0 if self.state is None else 1 - self.state.done / self.steps
        return fraction * self.cost + self.other_cost

    @property
    def needs_next_values(self) -> bool:
        """Whether the tensors of the state after its next step will be read: to answer, for a preview, or to keep that state."""
        last_read = 2 if isinstance(self.call, Pause) else 1  # a draft is foreseen from its last two states
        is_ending = self.state.done + last_read >= self.steps
        will_checkpoint = self._checkpoint is not None and (
            self._must_leave or self._checkpoint.is_due(self._computed_seconds + self._step_seconds)
        )
        return is_ending or self.progress.is_watched or will_checkpoint

    @property
    def _computed_seconds(self) -> float:
        """How long its work has taken, with each step on a subgroup in full."""
        return self.seconds + self._uncharged_seconds

    @property
    def _has_values(self) -> bool:
        return self._parked is None or self._parked.has_values

    def park(self) -> OffloadedState:
        """Leave the device's memory to other calls."""
        return self._parked or self.take_parked(OffloadedState(self.state))

    def take_parked(self, parked: OffloadedState) -> OffloadedState:
        self._parked = parked
        self.state = parked.state
        return parked

    def unpark(self) -> Any:
        """Return the state as the device needs it."""
        if self._parked is not None:
            self.state = self._parked.restore()
            self._parked = None
        return self.state

    def advance(self, state: Any, *, seconds: float, together: int) -> None:
        """Take the state after a step, and the size of that step's batch. `seconds` is this call's part of the step."""
        self.seconds += seconds
        self._work(partial(self._note, self.state, state, together))

    def advance_parked(self, parked: OffloadedState, *, seconds: float, charged: float) -> None:
        """Take the state after a subgroup's step. It stays in RAM, since the device may be computing for another call.

        The step took `seconds`, of which `charged` are this call's part of the replica's time.
        """
        before = self.state if self._has_values else None
        self._parked = parked
        self._step_seconds = seconds
        self.seconds += charged
        self._uncharged_seconds += seconds - charged
        self._work(partial(self._note, before, parked.state, 1))

    def _note(self, before: Any, state: Any, together: int) -> Any:
        """Report a step, and answer after the last. `before` is None if that state had no values."""
        self._check_ranks()
        self.state = state
        self.progress.record_step(partial(self._preview, before), batch_size=together, ranks=len(self.ranks))
        self.progress.advance(state.done, self.steps)
        if state.done < self.steps:
            if self._checkpoint is not None and not self._has_values:
                return NOT_FINISHED  # if it is to be checkpointed or moved, the next step brings the values
            must_leave = self._must_leave
            if self._checkpoint is not None and (must_leave or self._checkpoint.is_due(self._computed_seconds)):
                self._checkpoint.write(self.stage.save_checkpoint(state), seconds=self._computed_seconds)
            if must_leave:
                raise NotReadyError(YIELDED_MESSAGE)
        return self._finish_if_done(before)

    def _check_ranks(self) -> None:
        """Raise if a rank is lost: on GPUs an aborted exchange returns without an error, and with wrong values."""
        if isinstance(self.stage, SharedStage) and self.stage.failure is not None:
            raise lost_rank_error(self.stage.failure)

    def _preview(self, before: Any) -> Any:
        if before is None or not self._has_values:  # it was not watched when these steps began
            return None
        if self._parked is None:
            return self.stage.preview(before, self.state)
        with self._parked.restored_on_side_stream() as state:
            return self.stage.preview(before, state)

    @property
    def _must_leave(self) -> bool:
        return self.must_yield is not None and self.must_yield.is_set()

    def _finish_if_done(self, before: Any) -> Any:
        if self.state.done < self.steps:
            return NOT_FINISHED
        if isinstance(self.call, Pause):
            self.paused = self.stage.save_checkpoint(self.state)
            self.unpark()
        return end_steps(self.stage, self.call, before, self.state)

    def _work(self, function: Callable[[], Any]) -> None:
        """Run a part of the work, and answer when it is the last one. The seconds are counted before."""
        started = time.perf_counter()
        failure = None
        result = NOT_FINISHED
        try:
            result = self._context.run(function)
        except Exception as error:  # noqa: BLE001 - it is raised where the future is awaited
            failure = error
        self.seconds += time.perf_counter() - started
        if failure is not None:
            self.fail(failure)
        elif result is not NOT_FINISHED:
            self.state = self._parked = None
            with suppress(InvalidStateError):  # it was given up as hung
                self.future.set_result(result)

    def fail(self, error: Exception) -> None:
        """Answer with an error. An out-of-memory error is recreated: its traceback would keep the work's tensors on the device."""
        self.state = self._parked = None
        fail_if_pending(self.future, torch.OutOfMemoryError(str(error)) if is_out_of_memory(error) else error)
