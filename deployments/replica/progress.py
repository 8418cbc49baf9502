"""the steps of a call -> reports and previews now and then, and an end between two steps"""

import threading
import time
from collections.abc import Callable
from typing import Any

from aiprod_components.errors import CancelledError
from aiprod_components.stages.base import Preview

REPORT_SECONDS = 0.5  # between two reports of one call, at least
SHARE, MAX_SECONDS = 0.1, 5.0  # of the work so far, between two reports that nobody watches
MAX_MARKS = 8  # in the trace of a call


class CallProgress:
    """The progress of one call.

    `report` gets `done` and `total` now and then, by the seconds that the call has `worked`: one that mostly waits for its turns costs few
    reports. While it `is_watched` they come every REPORT_SECONDS, and `show` gets the preview frames before.
    `count` is called after each step.
    `marks` are for the call's trace: a few spans of steps, each with its first and its last step, how many there are in all, and the time.
    `batches` says of each sampler step how many requests took it together, and `ranks` on how many ranks, if its replica has several.
    """

    def __init__(
        self,
        report: Callable[..., None] | None = None,
        *,
        show: Callable[[Any], None] = lambda frames: None,
        count: Callable[[], None] = lambda: None,
        is_watched: bool = True,
    ) -> None:
        self._report, self._show, self._count = report, show, count
        self._stopped = threading.Event()
        self.is_watched = is_watched
        self.worked: Callable[[], float] = lambda: 0.0
        self._reported_at, self._reported_work = time.monotonic(), 0.0
        self.marks: list[tuple[int, int, int, float]] = []
        self._first = 1  # step of the next mark
        self.batches: list[int] = []
        self.ranks: list[int] = []
        self.share_left = 1.0  # of its steps

    def stop(self) -> None:
        """End the call after its current step."""
        self._stopped.set()

    def check(self, when: str = "before its next step") -> None:
        """Raise CancelledError when the call has been stopped."""
        if self._stopped.is_set():
            raise CancelledError(f"cancelled {when}")

    def go_on_after(self, done: int) -> None:
        """Leave out the steps that an earlier try at the call has taken."""
        self._first = done + 1

    def watch(self, preview: Preview, *, together: int = 1, ranks: int = 0) -> None:
        """Note a sampler step, before `advance` reports it, so that the report counts the preview."""
        self.batches.append(together)
        if ranks:
            self.ranks.append(ranks)
        if self.is_watched and self._is_due and (frames := preview()) is not None:
            self._show(frames)

    def advance(self, done: int, total: int) -> None:
        self._count()
        if total:
            self.share_left = 1 - done / total
        is_new = not self.marks or self.marks[-1][1] != done  # what waits for another server says the same again and again
        if total and is_new and done * MAX_MARKS // total > (done - 1) * MAX_MARKS // total:
            self.marks.append((self._first, done, total, time.time()))
            self._first = done + 1
        self.check(f"after step {done} of {total}")
        if self._report is not None and self._is_due:
            self._reported_at, self._reported_work = time.monotonic(), self.worked()
            self._report(done=done, total=total)

    @property
    def _is_due(self) -> bool:
        """Whether the next step will be reported."""
        if self.is_watched:
            return self._report is not None and time.monotonic() - self._reported_at >= REPORT_SECONDS
        return self.worked() - self._reported_work >= min(max(REPORT_SECONDS, SHARE * self._reported_work), MAX_SECONDS)
