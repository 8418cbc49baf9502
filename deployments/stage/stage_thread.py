"""calls -> the one thread of a replica that computes -> answers

The calls of a stepped stage share the thread: between two steps it chooses anew who goes on (`Turn.urgency`), and requests of one kind take
a step together where that pays (`batch_sizes.py`) and fits (`step_memory.py`). What the others have on the device waits in main memory.
The calls of other stages run alone, the one first that has waited longest for its cost; a choice between drafts too.
The head start of a priority counts as waiting in both. Where several stages share the thread, `rounds.py` says first which calls may go on.
The calls of batches wait while there is any other (`yielding.py`).
"""

import contextvars
import threading
import time
from collections import deque
from collections.abc import Callable, Hashable, Iterator
from concurrent.futures import Future, ThreadPoolExecutor
from contextlib import contextmanager
from dataclasses import dataclass
from functools import partial
from typing import Any, TypeVar

import torch

from aiprod_components.calls import ChooseDraft, DenoiseAgain, Pause
from aiprod_components.errors import CancelledError
from aiprod_components.plan import Call
from aiprod_components.stages.base import NotedStage, Notes, SteppedStage, end_steps, last_step, start_steps
from aiprod_components.tensors import TensorTree
from deployments.stage.batch_sizes import BatchSizes, StepTimes
from deployments.stage.card import Card
from deployments.stage.core_share import CoreShare, Threads
from deployments.stage.kept_state import KeptState
from deployments.stage.out_of_memory import is_out_of_memory
from deployments.stage.parked_state import ParkedState
from deployments.stage.progress import CallProgress
from deployments.stage.rounds import Rounds
from deployments.stage.step_memory import StepMemory
from deployments.stage.urgency import urgency
from deployments.stage.yielding import Yielding
from deployments.telemetry.logs import logger

log = logger(__name__)

T = TypeVar("T")
Work = tuple[Future[Any], Callable[[], Any]]  # a function, and where its result goes
UNFINISHED = object()
LOOK_SECONDS = 0.01  # between two looks for the next call of a round


@dataclass(frozen=True)
class _Pausing:
    """The progress of a whole call, which lets the thread do something between its parts."""

    progress: CallProgress
    between: Callable[[], None]

    def advance(self, done: int, total: int) -> None:
        self.progress.advance(done, total)
        self.between()


class Turn:
    """A call in the thread. `seconds` is how long the thread has worked for it: of a step that several share, each has its part.

    `begin` returns the stage once the thread is ready for the call. With a `head_start` the call counts as having waited so much longer:
    `since` is that much earlier. `place` is its FAMILY.STAGE, and calls of one `job` have the same id. `cost` is its estimated work.
    `kept` holds the state of a long call, and `notes` are for a stage whose work goes on without this process.
    The call of a batch's job `yields`.
    """

    def __init__(
        self,
        call: Call[Any],
        begin: Callable[[], Any],
        *,
        progress: CallProgress,
        place: str = "",
        job: str | None = None,
        head_start: float = 0.0,
        cost: float = 1.0,
        kept: KeptState | None = None,
        yields: bool = False,
    ) -> None:
        self.call, self.progress, self._kept = call, progress, kept
        self.place, self.head_start, self.cost, self.yields = place, head_start, cost, yields
        self.job: Hashable = job or object()
        self.answer = Future[Any]()
        self.seconds = 0.0
        self.stage: Any = None
        self.state: Any = None  # of a stepped stage
        self.paused: TensorTree | None = None  # the state in which a `Pause` has ended
        self.notes: Notes | None = None
        self._parked: ParkedState | None = None
        self._begin, self.since = begin, time.monotonic() - head_start
        self._context = contextvars.copy_context()  # carries the log's fields into the thread

    def begin(self, card: Card | None = None, *, between: Callable[[], None] = lambda: None) -> None:
        """Start the call of a stepped stage, and answer that of any other, with `between` after each of its parts.

        The card makes room for the stage first.
        """
        self._work(partial(self._start, card, _Pausing(self.progress, between)))

    def _start(self, card: Card | None, progress: _Pausing) -> Any:
        self.progress.check()
        self.stage = self._begin()
        if isinstance(self.call, DenoiseAgain) and (known := self.call.answer()) is not None:
            return known
        if card is None:
            return self._compute(progress)
        moving = card.moving_seconds
        try:
            return card.run(self.place, partial(self._compute, progress))
        finally:
            self.seconds -= card.moving_seconds - moving  # that is waiting, not work

    def _compute(self, progress: _Pausing) -> Any:
        if isinstance(self.call, ChooseDraft):  # a few passes, and no state to share steps with
            return self.stage.run(self.call, progress)
        if isinstance(self.stage, SteppedStage):
            self.state = start_steps(self.stage, self.call)
            if self._kept is not None and self._kept.found is not None:
                self.state = self.stage.resume(self.state, self._kept.found)
                self.progress.go_on_after(self.state.done)
            return self._finish_if_done(self.state)
        if isinstance(self.stage, NotedStage) and self.notes is not None:
            return self.stage.run_noted(self.call, self.progress, notes=self.notes)
        return self.stage.run(self.call, progress)

    @property
    def kind(self) -> Any:
        """What calls have in common that take a step together."""
        return self.place, self.stage.kind(self.state)

    @property
    def workload(self) -> tuple[Any, int]:
        """What calls have in common whose steps take equally long."""
        return self.kind, self.state.rows

    def urgency(self, now: float, *, step_seconds: float) -> float:
        """How long the call has waited, measured by what is left of it: short ones overtake long ones, and no one waits for ever.

        While it is unknown how long a step of its kind takes (0), the call goes first.
        """
        return urgency(waited=now - self.since, left=(last_step(self.call, self.state) - self.state.done) * step_seconds)

    def park(self) -> None:
        """Leave the device's memory to other calls."""
        if self._parked is None:
            self._parked = ParkedState(self.state)
            self.state = self._parked.state

    def unpark(self) -> Any:
        """Return the state as the device needs it."""
        if self._parked is not None:
            self.state, self._parked = self._parked.restore(), None
        return self.state

    def advance(self, state: Any, *, seconds: float, together: int) -> None:
        """Take the state after a step, which so many requests took together. `seconds` is this call's part of it."""
        self.seconds += seconds
        self._work(partial(self._note, self.state, state, together))

    def _note(self, before: Any, state: Any, together: int) -> Any:
        self.state = state
        self.progress.watch(partial(self.stage.preview, before, state), together=together)
        self.progress.advance(state.done, last := last_step(self.call, state))
        if self._kept is not None and state.done < last and self._kept.is_due(self.seconds):
            self._kept.write(self.stage.keep(state), seconds=self.seconds)
        return self._finish_if_done(before)

    def _finish_if_done(self, before: Any) -> Any:
        if self.state.done < last_step(self.call, self.state):
            return UNFINISHED
        if isinstance(self.call, Pause):
            self.paused = self.stage.keep(self.state)
        return end_steps(self.stage, self.call, before, self.state)

    def _work(self, function: Callable[[], Any]) -> None:
        """Run a part of the work, and answer when it is the last one. The seconds are counted before."""
        started, failure, result = time.perf_counter(), None, UNFINISHED
        try:
            result = self._context.run(function)
        except Exception as error:  # noqa: BLE001 - it is raised where the answer is awaited
            failure = error
        self.seconds += time.perf_counter() - started
        if failure is not None:
            self.fail(failure)
        elif result is not UNFINISHED:
            self.state = None
            self.answer.set_result(result)

    def fail(self, error: Exception) -> None:
        """Answer with an error. That of a full device is made anew: its traceback would hold all that the work had there."""
        self.state = self._parked = None
        self.answer.set_exception(torch.OutOfMemoryError(str(error)) if is_out_of_memory(error) else error)


class StageThread:
    """Runs all of a replica's work in one thread: each thread would start its own OpenMP pool, and these would compete for the cores."""

    def __init__(self, name: str, card: Card | None = None) -> None:
        self._pool = ThreadPoolExecutor(max_workers=1, thread_name_prefix=name)
        self._lock = threading.Lock()
        self._arrived = deque[Turn | Work]()
        self._stepped: list[Turn] = []
        self._is_working = False
        self._card = card or Card(torch.device("cpu"))
        self._memory, self._cores = StepMemory(self._card), CoreShare()
        self._durations = StepTimes()  # of single steps as a client sees them, whatever the device's clock says
        self.sizes, self.rounds, self._yielding = BatchSizes(), Rounds(self._card), Yielding()

    def submit(self, function: Callable[..., T], *arguments: Any) -> Future[T]:
        """Run a function when all calls before it have been answered. Those after it wait for it."""
        future = Future[T]()
        self._arrive((future, partial(function, *arguments)))
        return future

    def set_threads(self, threads: Threads) -> Future[None]:
        """Compute with so many threads from the next call on; with `auto`, with a share of the cores that is taken anew for each step."""
        return self.submit(self._cores.choose, threads)

    def answer(self, turn: Turn) -> Future[Any]:
        self._arrive(turn)
        return turn.answer

    def _arrive(self, work: Turn | Work) -> None:
        with self._lock:
            self._arrived.append(work)
            if not self._is_working:
                self._is_working = True
                self._pool.submit(self._work)

    def _work(self) -> None:
        """Work until nothing is left."""
        while True:
            try:
                self._go_on()
                self._drop_answered()
                if not self._stepped and not self._arrived:
                    self._card.rest()
            except Exception as error:  # else these calls would wait for ever, and all that follow
                failed = [turn for turn in self._stepped if not turn.answer.done()] or list(filter(self._take, self._waiting_calls()))
                log.exception("%d calls of a stage fail", len(failed))
                for turn in failed:
                    turn.fail(error)
                self._stepped = []
            with self._lock:
                if not self._arrived and not self._stepped:
                    self._cores.release()
                    self._is_working = False
                    return

    def _go_on(self) -> None:
        """Begin a call that has arrived, or else take a step. A function waits until no call is left, and those behind it wait for it."""
        for turn in self._stepped:
            try:
                turn.progress.check()
            except CancelledError as error:
                turn.fail(error)
        self._drop_answered()
        calls = self._waiting_calls()
        if not calls and not self._stepped:
            if self._arrived and not isinstance(work := self._arrived[0], Turn) and self._take(work):
                with _answering(work[0]):
                    work[0].set_result(work[1]())
            return
        chosen = self.rounds.choose(self._yielding.choose([*calls, *self._stepped]))
        self._cores.adjust()
        if arrived := [turn for turn in chosen if turn in calls]:
            now = time.monotonic()
            self._begin(max(arrived, key=lambda turn: urgency(waited=now - turn.since, left=turn.cost)))
        elif chosen:
            self._step(chosen)
        else:
            time.sleep(LOOK_SECONDS)

    def _waiting_calls(self) -> list[Turn]:
        """Return the calls that have arrived before the next function. No weights are moved for those that are cancelled."""
        with self._lock:
            arrived = list(self._arrived)
        calls = list[Turn]()
        for work in arrived:
            if not isinstance(work, Turn):
                break
            if work.answer.cancelled():
                self._take(work)
            else:
                calls.append(work)
        return calls

    def _take(self, work: Turn | Work) -> bool:
        """Take work from those that have arrived. False: it was cancelled."""
        with self._lock:
            self._arrived.remove(work)
        return (work.answer if isinstance(work, Turn) else work[0]).set_running_or_notify_cancel()

    def _begin(self, turn: Turn) -> None:
        if not self._take(turn):
            return
        self._stepped.append(turn)
        for other in self._stepped:
            if other.place != turn.place:  # before any weights leave, of which a state may hold views
                other.park()
        turn.begin(self._card, between=self._cores.adjust)
        self.rounds.note(turn)

    def _step(self, chosen: list[Turn]) -> None:
        """Take a step for the most urgent of these calls, together with others of its kind."""
        now = time.monotonic()
        chosen.sort(key=lambda turn: turn.urgency(now, step_seconds=self._durations.shortest(turn.workload)), reverse=True)
        first = chosen[0]
        # Others of its kind join once the weights are there, and the memory that is free beside them is known.
        alike = [turn for turn in chosen if turn.kind == first.kind] if self._card.is_ready(first.place) else [first]
        admitted = self._memory.admit(first.kind, [turn.state.rows for turn in alike])
        turns = alike[: self.sizes.choose(self._measured_as(first), admitted)]
        self._advance(turns)
        for turn in turns:
            self.rounds.note(turn)

    def _measured_as(self, turn: Turn) -> Hashable:
        """Return what steps have in common whose times can be compared: on a CPU, more threads take more time for the same work."""
        return turn.workload, self._cores.threads if self._card.is_cpu else 0

    def _advance(self, turns: list[Turn]) -> None:
        first, rows = turns[0], sum(turn.state.rows for turn in turns)
        for turn in self._stepped:
            if turn not in turns and not turn.answer.done():
                turn.park()

        def step() -> tuple[list[Any], float, float]:
            started, used = time.perf_counter(), self._card.clock()
            with self._memory.measure(first.kind, rows=rows):
                states = first.stage.step([turn.unpark() for turn in turns])
            self._card.synchronize()  # else steps would count that have only been sent to the device
            return states, (time.perf_counter() - started) / rows, (self._card.clock() - used) / rows

        made, is_full = None, False
        try:
            # A batch takes the memory that is free, and moves no weights.
            made = self._card.run(first.place, step, is_step=True) if len(turns) == 1 else step()
        except Exception as error:  # noqa: BLE001 - the others' requests go on
            if len(turns) == 1:
                first.fail(error)
                return
            log.info("%d requests take a step one by one after a %s", len(turns), type(error).__name__)
            is_full = is_out_of_memory(error)
        if made is None:  # outside of the `except`: until its end the error holds what the step had on the device
            if is_full:
                self.sizes.limit(self._measured_as(first), len(turns) // 2)
                self._card.recover()
            for turn in turns:  # their states are as before the step: only a faulty one fails
                self._advance([turn])
            return
        states, row_seconds, row_used = made
        self.sizes.note(self._measured_as(first), len(turns), row_used * first.state.rows * len(turns))  # as if all were like the first
        if len(turns) == 1:
            self._durations.note(first.workload, row_seconds * rows)
        for turn, state in zip(turns, states, strict=True):
            turn.advance(state, seconds=row_seconds * turn.state.rows, together=len(turns))

    def _drop_answered(self) -> None:
        answered = [turn for turn in self._stepped if turn.answer.done()]
        self._stepped = [turn for turn in self._stepped if turn not in answered]
        if any(is_out_of_memory(turn.answer.exception()) for turn in answered):
            self._card.recover()


@contextmanager
def _answering(answer: Future[Any]) -> Iterator[None]:
    """Hand an exception to whoever waits for the answer."""
    try:
        yield
    except Exception as error:  # noqa: BLE001 - it is raised there
        answer.set_exception(error)
