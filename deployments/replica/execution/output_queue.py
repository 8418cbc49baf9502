"""Pass a call's output, piece by piece, from the compute thread to a host (CPU) thread that finishes it.

For example, the compute thread decodes chunks of frames on the GPU, while a host thread encodes them to an mp4.
Each such tensor is a "piece". The pieces of all calls wait in a queue in RAM, which has a limit in bytes.

The compute thread blocks while the queue is full. That cannot deadlock, for two reasons. Earlier calls have
already queued all their pieces, so their host threads can finish and free the space. And an empty queue admits
a piece of any size.
"""

import threading
from collections import deque
from collections.abc import Callable, Iterator
from concurrent.futures import Future
from dataclasses import dataclass, field
from functools import partial
from typing import Any

import torch
from torch import Tensor

from aiprod_components.errors import CancelledError
from aiprod_components.stage_table import MAX_HOST_CALLS
from aiprod_components.stages.base import UnfinishedResult
from deployments.config.settings import HOST_BYTES
from deployments.replica.execution.host_threads import HostThreads, signal_host_watchdog

POLL_SECONDS = 0.1  # interval between checks for cancellation while one thread waits for the other


@dataclass
class _Backlog:
    """The pieces of one call that its host thread has not taken yet."""

    pieces: deque[Tensor] = field(default_factory=deque[Tensor])
    is_complete: bool = False  # the compute thread has added the last piece
    is_dropped: bool = False  # one of the two threads has given up or ended, so no piece is wanted any more


class OutputFinishers:
    """Finishes the outputs of one compute thread in host threads. At most `max_bytes` of their pieces are queued."""

    def __init__(self, *, niceness: int = 0) -> None:
        self.max_bytes = HOST_BYTES
        self.threads = HostThreads("finish", MAX_HOST_CALLS, niceness=niceness)
        self._held_bytes = 0  # total size of the queued pieces
        self._computing_future: Future[Any] | None = None  # the future result of the call that the compute thread works on
        self._changed = threading.Condition()  # guards the backlogs and `_held_bytes`

    @property
    def is_over_half_full(self) -> bool:
        """Whether another call would probably have to wait for space in the queue."""
        return self._held_bytes > self.max_bytes / 2

    @property
    def is_computing_call_hung(self) -> bool:
        """Whether the watchdog has found a hung host thread, and that thread's call is still computing on the device."""
        return self._computing_future is not None and self._computing_future is self.threads.hung

    def hand_over(
        self,
        unfinished: UnfinishedResult[Any],
        *,
        check: Callable[[], None] = lambda: None,
        beat: Callable[[], None] = lambda: None,
    ) -> Future[Any]:
        """Compute `unfinished.pieces` in this thread, while a host thread passes the pieces to `unfinished.finish`.

        Return a future for the result of `unfinished.finish`.

        Both threads call `check`, which raises if the call is cancelled. While this thread waits for space in the
        queue, it calls `beat` to show its watchdog that it is not hung.
        If computing raises, the host thread's work is dropped, so the call can be repeated from its start.
        """
        backlog = _Backlog()
        finish = torch.inference_mode()(unfinished.finish)
        future = self.threads.submit(partial(finish, self._take_all(backlog, check)))
        future.add_done_callback(lambda _: self._drop(backlog))
        self._computing_future = future
        with torch.inference_mode():
            try:
                for piece in unfinished.pieces:
                    while not self._offer(backlog, piece):
                        check()
                        beat()
                    if backlog.is_dropped:  # the future has the host's error
                        break
            except BaseException:
                future.cancel()
                self._drop(backlog)
                raise
            finally:
                self._computing_future = None
                unfinished.close()
        with self._changed:
            backlog.is_complete = True
            self._changed.notify_all()
        return future

    def _offer(self, backlog: _Backlog, piece: Tensor) -> bool:
        """Add a piece, unless nobody wants it. False: there is no space yet."""

        def has_space() -> bool:
            return not self._held_bytes or self._held_bytes + piece.nbytes <= self.max_bytes

        with self._changed:
            if not self._changed.wait_for(lambda: backlog.is_dropped or has_space(), POLL_SECONDS):
                return False
            if not backlog.is_dropped:
                backlog.pieces.append(piece)
                self._held_bytes += piece.nbytes
                self._changed.notify_all()
            return True

    def _take_all(self, backlog: _Backlog, check: Callable[[], None]) -> Iterator[Tensor]:
        while (piece := self._take(backlog, check)) is not None:
            yield piece

    def _take(self, backlog: _Backlog, check: Callable[[], None]) -> Tensor | None:
        """Wait for the next piece. None: there are no more."""
        with self._changed:
            while not backlog.is_dropped:
                check()
                signal_host_watchdog()  # also while waiting: the thread that computes has its own watchdog
                if backlog.pieces:
                    self._held_bytes -= backlog.pieces[0].nbytes
                    self._changed.notify_all()
                    return backlog.pieces.popleft()
                if backlog.is_complete:
                    return None
                self._changed.wait(POLL_SECONDS)
        raise CancelledError("cancelled before all of its pieces were computed")

    def _drop(self, backlog: _Backlog) -> None:
        with self._changed:
            backlog.is_dropped = True
            self._held_bytes -= sum(piece.nbytes for piece in backlog.pieces)
            backlog.pieces.clear()
            self._changed.notify_all()
