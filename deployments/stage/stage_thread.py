"""calls -> the one thread of a replica that computes -> answers

The calls of a stepped stage share the thread: between two steps it chooses anew who goes on (`Turn.urgency`), and requests of one kind take
a step together where that pays (`batch_sizes.py`) and fits (`step_memory.py`). What the others have on the device waits in main memory.
The calls of other stages run alone, the one first that has waited longest; a choice between drafts too.
The head start of a priority counts as waiting in both.
"""

import contextvars
import math
import threading
import time
from collections import deque
from collections.abc import Callable, Iterator
from concurrent.futures import Future, ThreadPoolExecutor
from contextlib import contextmanager
from functools import partial
from typing import Any, TypeVar

import torch

from aiprod_components.calls import ChooseDraft, DenoiseAgain
from aiprod_components.plan import Call
from aiprod_components.stages.base import NotedStage, Notes, SteppedStage, WatchedStage
from deployments.stage.awake_cores import AwakeCores
from deployments.stage.batch_sizes import BatchSizes
from deployments.stage.kept_state import KeptState
from deployments.stage.parked_state import ParkedState
from deployments.stage.progress import CallProgress
from deployments.stage.step_memory import StepMemory
from deployments.telemetry.logs import logger

log = logger(__name__)

T = TypeVar("T")
Work = tuple[Future[Any], Callable[[], Any]]  # a function, and where its result goes
UNFINISHED = object()


class Turn:
    """A call in the thread. `seconds` is how long the thread has worked for it: of a step that several share, each has its part.

    `begin` returns the stage once the thread is ready for the call. With a `head_start` the call counts as having waited so much longer:
    `since` is that much earlier.
    `kept` holds the state of a long call, and `notes` are for a stage whose work goes on without this process.
    """

    def __init__(
        self,
        call: Call[Any],
        begin: Callable[[], Any],
        *,
        progress: CallProgress,
        head_start: float = 0.0,
        kept: KeptState | None = None,
    ) -> None:
        self.call, self.progress, self._kept = call, progress, kept
        self.answer = Future[Any]()
        self.seconds = 0.0
        self.stage: Any = None
        self.state: Any = None  # of a stepped stage
        self.notes: Notes | None = None
        self._parked: ParkedState | None = None
        self._begin, self.since = begin, time.monotonic() - head_start
        self._context = contextvars.copy_context()  # carries the log's fields into the thread

    def begin(self) -> None:
        """Start the call of a stepped stage, and answer that of any other."""
        self._work(self._start)

    def _start(self) -> Any:
        self.progress.check()
        self.stage = self._begin()
        if isinstance(self.call, DenoiseAgain) and (known := self.call.answer()) is not None:
            return known
        if isinstance(self.call, ChooseDraft):  # a few passes, and no state to share steps with
            return self.stage.run(self.call, self.progress)
        if isinstance(self.stage, SteppedStage):
            self.state = self.stage.start(self.call)
            if self._kept is not None and self._kept.found is not None:
                self.state = self.stage.resume(self.state, self._kept.found)
                self.progress.go_on_after(self.state.done)
            return self._finish_if_done()
        if isinstance(self.stage, NotedStage) and self.notes is not None:
            return self.stage.run_noted(self.call, self.progress, notes=self.notes)
        if isinstance(self.stage, WatchedStage):
            return self.stage.run_watched(self.call, self.progress, watch=self.progress.watch)
        return self.stage.run(self.call, self.progress)

    @property
    def kind(self) -> Any:
        """What calls have in common that take a step together."""
        return self.stage.kind(self.state)

    @property
    def workload(self) -> tuple[Any, int]:
        """What calls have in common whose steps take equally long."""
        return self.kind, self.state.rows

    def urgency(self, now: float, *, step_seconds: float) -> float:
        """How long the call has waited, measured by what is left of it: short ones overtake long ones, and no one waits for ever.

        While it is unknown how long a step of its kind takes (0), the call goes first.
        """
        left = (self.state.total - self.state.done) * step_seconds
        return (now - self.since) / left if left else math.inf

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
        self.progress.advance(state.done, state.total)
        if self._kept is not None and state.done < state.total and self._kept.is_due(self.seconds):
            self._kept.write(self.stage.keep(state), seconds=self.seconds)
        return self._finish_if_done()

    def _finish_if_done(self) -> Any:
        return self.stage.finish(self.state) if self.state.done == self.state.total else UNFINISHED

    def _work(self, function: Callable[[], Any]) -> None:
        """Run a part of the work, and answer when it is the last one. The seconds are counted before."""
        started, failure, result = time.perf_counter(), None, UNFINISHED
        try:
            result = self._context.run(function)
        except Exception as error:  # noqa: BLE001 - it is raised where the answer is awaited
            failure = error
        self.seconds += time.perf_counter() - started
        if failure is not None:
            self.answer.set_exception(failure)
        elif result is not UNFINISHED:
            self.answer.set_result(result)


class StageThread:
    """Runs all of a stage's work in one thread: each thread would start its own OpenMP pool, and these would compete for the cores."""

    def __init__(self, name: str) -> None:
        self._pool = ThreadPoolExecutor(max_workers=1, thread_name_prefix=name)
        self._lock = threading.Lock()
        self._arrived = deque[Turn | Work]()
        self._stepped: list[Turn] = []
        self._is_working = False
        self._memory, self._cores = StepMemory(), AwakeCores()
        self.sizes = BatchSizes()

    def submit(self, function: Callable[..., T], *arguments: Any) -> Future[T]:
        """Run a function when all calls before it have been answered. Those after it wait for it."""
        future = Future[T]()
        self._arrive((future, partial(function, *arguments)))
        return future

    def set_threads(self, count: int, *, computes_on_cpu: bool) -> Future[None]:
        """Compute with so many threads from the next call on. PyTorch keeps a count for each thread that asks for parallel operations."""

        def apply() -> None:
            torch.set_num_threads(count)
            self._cores.choose(count if computes_on_cpu else 1)

        return self.submit(apply)

    def answer(self, turn: Turn) -> Future[Any]:
        self._arrive(turn)
        return turn.answer

    def _arrive(self, work: Turn | Work) -> None:
        with self._lock:
            self._arrived.append(work)
            if not self._is_working:
                self._is_working = True
                self._pool.submit(self._work_awake)

    def _work_awake(self) -> None:
        with self._cores.keep():
            self._work()

    def _work(self) -> None:
        """Work until nothing is left."""
        while True:
            try:
                self._admit()
                if self._stepped:
                    self._step()
                if not self._stepped:
                    self._memory.release()
            except Exception as error:  # else these calls would wait for ever, and all that follow
                self._drop_answered()
                log.exception("%d calls of a stage fail", len(self._stepped))
                for turn in self._stepped:
                    turn.answer.set_exception(error)
                self._stepped = []
            with self._lock:
                if not self._arrived and not self._stepped:
                    self._is_working = False
                    return

    def _admit(self) -> None:
        """Begin the calls that have arrived. A function waits until no call is left, and those behind it wait for it."""
        while (work := self._take_arrived()) is not None:
            answer = work.answer if isinstance(work, Turn) else work[0]
            if not answer.set_running_or_notify_cancel():
                continue
            if isinstance(work, Turn):
                work.begin()
                self._stepped.append(work)
                self._drop_answered()
            else:
                with _answering(answer):
                    answer.set_result(work[1]())

    def _take_arrived(self) -> Turn | Work | None:
        """Return the call that has waited longest of those before the next function, or that function when its time has come."""
        with self._lock:
            calls = list[Turn]()
            for work in self._arrived:
                if not isinstance(work, Turn):
                    break
                calls.append(work)
            if not calls and (self._stepped or not self._arrived):
                return None
            taken = min(calls, key=lambda turn: turn.since) if calls else self._arrived[0]
            self._arrived.remove(taken)
            return taken

    def _step(self) -> None:
        """Take a step for the most urgent call, together with others of its kind."""
        for turn in self._stepped:
            with _answering(turn.answer):
                turn.progress.check()
        self._drop_answered()
        if self._stepped:
            now = time.monotonic()
            self._stepped.sort(key=lambda turn: turn.urgency(now, step_seconds=self.sizes.seconds(turn.workload)), reverse=True)
            first = self._stepped[0]
            alike = [turn for turn in self._stepped if turn.kind == first.kind]
            admitted = self._memory.admit(first.kind, [turn.state.rows for turn in alike])
            self._advance(alike[: self.sizes.choose(first.workload, admitted)])
            self._drop_answered()

    def _advance(self, turns: list[Turn]) -> None:
        first, rows = turns[0], sum(turn.state.rows for turn in turns)
        for turn in self._stepped:
            if turn not in turns and not turn.answer.done():
                turn.park()
        started, is_full = time.perf_counter(), False
        try:
            with self._memory.measure(first.kind, rows=rows, requests=len(turns)):
                states = first.stage.step([turn.unpark() for turn in turns])
            if torch.cuda.is_initialized():
                torch.cuda.synchronize()  # else steps would count that have only been sent to the device
        except Exception as error:  # noqa: BLE001 - the others' requests go on
            if len(turns) == 1:
                turns[0].answer.set_exception(error)
                return
            log.info("%d requests take a step one by one after a %s", len(turns), type(error).__name__)
            states, is_full = None, isinstance(error, torch.OutOfMemoryError)
        if states is None:  # outside of the `except`: until its end the error holds what the step had on the device
            if is_full:
                self.sizes.limit(first.workload, len(turns) // 2)
                torch.cuda.empty_cache()
            for turn in turns:  # their states are as before the step: only a faulty one fails
                self._advance([turn])
            return
        row_seconds = (time.perf_counter() - started) / rows
        self.sizes.note(first.workload, len(turns), row_seconds * first.state.rows * len(turns))  # as if all were like the first
        for turn, state in zip(turns, states, strict=True):
            turn.advance(state, seconds=row_seconds * turn.state.rows, together=len(turns))

    def _drop_answered(self) -> None:
        self._stepped = [turn for turn in self._stepped if not turn.answer.done()]


@contextmanager
def _answering(answer: Future[Any]) -> Iterator[None]:
    """Hand an exception to whoever waits for the answer."""
    try:
        yield
    except Exception as error:  # noqa: BLE001 - it is raised there
        answer.set_exception(error)
