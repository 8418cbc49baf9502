"""Track whether a replica is serving, updating its weights or broken, and admit, hold or refuse calls accordingly."""

import asyncio
import threading
from collections.abc import AsyncIterator, Callable, Iterator
from contextlib import asynccontextmanager, contextmanager
from contextvars import Context
from enum import Enum, auto

from aiprod_components.errors import NotReadyError
from deployments.telemetry.logs import logger

log = logger(__name__)

POLL_SECONDS = 1.0  # max interval between checks for a hung thread


class State(Enum):
    """What a replica does with a new call."""

    SERVING = auto()  # the call runs
    UPDATING = auto()  # the call waits until the weights are swapped
    # The call is refused until Serve replaces the replica. A refusal does not count as a failed attempt of the job.
    BROKEN = auto()


class Health:
    """Holds the state of a replica. `name` names the replica's stage in messages. A broken replica stays broken.

    The replica adds functions to the list `probes`. Each probe returns an error message, or None if all is well.
    Probes run for each call and each step, so they must be as cheap as reading a value.

    `check_for_hang` is called every `hang_check_seconds` while there is work. Serve's own health checks are not enough,
    because they pause while Serve updates a replica.

    `refuse_work` is called once, when the replica breaks, with the reason. It may be called from any thread.
    """

    def __init__(self, name: str, *, check_for_hang: Callable[[], None], refuse_work: Callable[[str], None]) -> None:
        self.probes = list[Callable[[], str | None]]()
        self.hang_check_seconds = POLL_SECONDS
        self._name = name
        self._check_for_hang = check_for_hang
        self._refuse_work = refuse_work
        self._lock = threading.Lock()
        self._reason: str | None = None  # why the replica is broken
        self._update: asyncio.Event | None = None  # exists during a weight update, and is set when the update ends
        # One future for each call in progress. A weight update waits for all of these futures.
        self._calls_in_progress = set[asyncio.Future[None]]()
        self._watched = 0  # the number of open `with self.watching()` blocks; `_timer` checks for hangs while there are any
        self._timer: asyncio.TimerHandle | None = None

    @property
    def state(self) -> State:
        if self.find_error() is not None:
            return State.BROKEN
        return State.SERVING if self._update is None else State.UPDATING

    def find_error(self) -> str | None:
        """Return why the replica is broken, or None. Call it from any thread."""
        if self._reason is None:
            for probe in self.probes:
                if error := probe():
                    self.mark_broken(f"is broken: {error}")
                    break
        return self._reason

    def mark_broken(self, what: str) -> None:
        """Make the replica broken. `what` continues the sentence "stage NAME". Call it from any thread."""
        with self._lock:
            if self._reason is not None:
                return
            self._reason = reason = f"stage {self._name} {what}; its replica is being replaced"
        log.error("%s", reason)
        self._refuse_work(reason)

    def refuse_if_broken(self) -> None:
        if (reason := self.find_error()) is not None:
            raise NotReadyError(reason)

    @asynccontextmanager
    async def serving(self) -> AsyncIterator[None]:
        """Surround a call, which waits for the end of an update. Raises NotReadyError."""
        while self.state is State.UPDATING and self._update is not None:
            await self._update.wait()
        self.refuse_if_broken()
        call_ended = asyncio.get_running_loop().create_future()
        self._calls_in_progress.add(call_ended)
        try:
            with self.watching():
                yield
        finally:
            self._calls_in_progress.discard(call_ended)
            call_ended.set_result(None)

    @asynccontextmanager
    async def updating(self) -> AsyncIterator[None]:
        """Surround an exchange of weights. It begins once the calls that are here have been answered, since they hold the old ones."""
        self._update = ended = asyncio.Event()
        try:
            if self._calls_in_progress:
                await asyncio.wait(self._calls_in_progress)
            yield
        finally:
            self._update = None
            ended.set()

    @contextmanager
    def watching(self) -> Iterator[None]:
        """Surround work that may hang. Call it in the event loop."""
        self._watched += 1
        if self._timer is None:
            self._set_timer()
        try:
            yield
        finally:
            self._watched -= 1
            if not self._watched and self._timer is not None:
                self._timer.cancel()
                self._timer = None

    def _set_timer(self) -> None:
        # In a context of its own, or the log would name the job of the first call.
        self._timer = asyncio.get_running_loop().call_later(self.hang_check_seconds, self._on_timer, context=Context())

    def _on_timer(self) -> None:
        self._set_timer()
        if self.find_error() is None:
            self._check_for_hang()
