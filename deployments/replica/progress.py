"""Track a call's progress in a replica, and stop a cancelled call between two steps.

A progress report tells the dispatcher how many steps are done. This module limits how often reports and previews are sent.
"Step" here means a unit of work within the call, such as a sampler step.
"""

import threading
import time
from collections.abc import Callable
from typing import Any

from aiprod_components.errors import CancelledError
from aiprod_components.stages.base import Preview

REPORT_SECONDS = 0.5  # min interval between two reports of one call
# A call that no client watches reports less often. A report is due when the call's compute time has grown by REPORT_FRACTION,
# or by MAX_SECONDS if that comes first. For example, after a report at 20 s of compute time, the next is due at 22 s.
REPORT_FRACTION = 0.1
MAX_SECONDS = 5.0
MAX_STEP_RANGES = 8  # for tracing, a call's steps are grouped into at most this many ranges, each with one span


class CallProgress:
    """Tracks the progress of one call.

    `report(done=, total=)` sends a progress report. `count_step` is called after each step.

    While a client watches the job (`is_watched`), a report is sent every REPORT_SECONDS. Just before a report, `show_preview`
    is called with preview frames.
    While no client watches, only compute time counts toward the next report. So a call that mostly waits sends few reports.
    """

    def __init__(
        self,
        report: Callable[..., None] | None = None,
        *,
        show_preview: Callable[[Any], None] = lambda frames: None,
        count_step: Callable[[], None] = lambda: None,
        is_watched: bool = True,
    ) -> None:
        self._report = report
        self._show_preview = show_preview
        self._count_step = count_step
        self._stopped = threading.Event()
        self.is_watched = is_watched
        self.compute_seconds: Callable[[], float] = lambda: 0.0  # returns the call's compute time in seconds; `CallRun` sets it
        self._reported_at = time.monotonic()
        self._reported_compute_seconds = 0.0  # the compute time in seconds at the last report
        self.step_ranges: list[tuple[int, int, int, float]] = []  # each is (first step, last step, total steps, end time)
        self._first = 1  # the first step of the next range
        self.batch_sizes: list[int] = []  # the batch size of each sampler step
        self.ranks: list[int] = []  # in a multi-GPU replica, the number of ranks that computed each sampler step
        self.fraction_left = 1.0  # the fraction of the call's steps that have yet to run

    def stop(self) -> None:
        """End the call after its current step."""
        self._stopped.set()

    def check(self, when: str = "before its next step") -> None:
        """Raise CancelledError when the call has been stopped."""
        if self._stopped.is_set():
            raise CancelledError(f"cancelled {when}")

    def resume_after(self, done: int) -> None:
        """Record that the call resumes from a checkpoint after `done` steps, so that its trace begins at the next step."""
        self._first = done + 1

    def record_step(self, preview: Preview, *, batch_size: int = 1, ranks: int = 0) -> None:
        """Record a sampler step with its batch size, and make a preview if one is due. Call it before `advance`."""
        self.batch_sizes.append(batch_size)
        if ranks:
            self.ranks.append(ranks)
        if self.is_watched and self._is_due and (frames := preview()) is not None:
            self._show_preview(frames)

    def advance(self, done: int, total: int) -> None:
        self._count_step()
        if total:
            self.fraction_left = 1 - done / total
        is_new = not self.step_ranges or self.step_ranges[-1][1] != done  # what waits for another server says the same again and again
        if total and is_new and done * MAX_STEP_RANGES // total > (done - 1) * MAX_STEP_RANGES // total:
            self.step_ranges.append((self._first, done, total, time.time()))
            self._first = done + 1
        self.check(f"after step {done} of {total}")
        if self._report is not None and self._is_due:
            self._reported_at = time.monotonic()
            self._reported_compute_seconds = self.compute_seconds()
            self._report(done=done, total=total)

    @property
    def _is_due(self) -> bool:
        """Whether the next step will be reported."""
        if self.is_watched:
            return self._report is not None and time.monotonic() - self._reported_at >= REPORT_SECONDS
        return self.compute_seconds() - self._reported_compute_seconds >= min(
            max(REPORT_SECONDS, REPORT_FRACTION * self._reported_compute_seconds), MAX_SECONDS
        )
