"""Send reports from a replica to a job's dispatcher: that a step has begun, how far it is, and that it has ended.

The step does not wait for a report to be delivered. The dispatcher's response can cancel the step.

Sending a report costs as much as a call to a stage, so a short step sends none. The report of its end is attached to its
result instead, and so reaches the next stage's replica. That replica sends the attached reports with its own next report,
or once they add up to MIN_REPORTED_SECONDS of work. This delay is harmless, because the dispatcher does not need a report
to see that a call has ended.
"""

import asyncio
import time
from collections.abc import AsyncIterator, Callable, Iterable
from concurrent.futures import CancelledError, Future
from contextlib import asynccontextmanager
from contextvars import Context
from dataclasses import replace
from typing import Any

from ray.exceptions import RayError
from ray.serve.exceptions import RayServeException

from aiprod_components.media.output.previews import encode_preview
from deployments.head.peer import PeerDeployment
from deployments.messages.orders import ForJob, Report, Wanted
from deployments.replica.progress import CallProgress
from deployments.replica.result_cache import MakeContent
from deployments.storage.artifacts import preview_key
from deployments.telemetry.logs import logger

log = logger(__name__)

REPORT_TIMEOUT_SECONDS = 10.0  # timeout for the dispatcher to accept a report
MIN_REPORTED_SECONDS = 0.5  # a step that takes less than this sends no report of its own


class JobReporter:
    """Sends the reports of one step of one job. Create it in the event loop that is to send them.

    The stage is given `progress`, and updates it as it works.
    `job` has what a replica knows about the job, such as its id and whether a client watches it.
    `write(store_url, key, make_content)` stores a preview in the artifact store, in the background.
    `count_step` is called after each sampler step.
    """

    def __init__(
        self,
        job: ForJob,
        *,
        step: str,
        stage: str,
        write: Callable[[str, str, MakeContent], Future[None]],
        count_step: Callable[[], None],
        dispatcher: PeerDeployment,
    ) -> None:
        self._job = job
        self._step = step
        self._stage = stage
        self._write = write
        self._dispatcher = dispatcher
        self._loop = asyncio.get_running_loop()
        self.progress = CallProgress(
            self._send_progress, show_preview=self._write_preview, count_step=count_step, is_watched=job.is_watched
        )
        self.began_at = time.monotonic()
        self._previews = 0  # the number of previews so far
        self._is_quiet = True  # the step has neither reported nor ended yet
        self._preview: Future[None] | None = None  # the pending write of the latest preview
        self._unsent: list[Report] = []  # the reports of earlier, short steps, which came attached to their results
        self._sending: set[asyncio.Task[None]] = set()
        self._timer: asyncio.TimerHandle | None = None  # sends the report that the step has begun

    def carry(self, reports: Iterable[Report]) -> None:
        """Take over the unsent reports of earlier steps, to send or forward them with this step's report."""
        self._unsent += reports

    def begin(self) -> None:
        """Report that the step has begun, if it still runs after MIN_REPORTED_SECONDS; at once if a client watches.

        Any thread may call it.
        """
        self.began_at = time.monotonic()
        self._loop.call_soon_threadsafe(self._set_timer)

    async def announce(self, *, is_to_blame: bool = False, has_left: bool = False) -> None:
        """Send a report now, and wait until the dispatcher has it.

        Without flags it says that the step has begun. `is_to_blame` says that the step has broken its replica, and
        `has_left` that the step has ended without doing so.
        """
        await self._deliver([self._report(is_to_blame=is_to_blame, has_left=has_left)])

    def _set_timer(self) -> None:
        if self._is_quiet and self._timer is None:
            self._timer = self._loop.call_later(0 if self.progress.is_watched else MIN_REPORTED_SECONDS, self._send_begin)

    def _send_begin(self) -> None:
        """Say for how long the step has run by now, or the dispatcher would count that time as waiting."""
        report = self._report()
        self._send(replace(report, worked=max(report.worked, time.monotonic() - self.began_at)))

    async def end(self, written: Future[int] | None, *, may_wait: bool, **what: Any) -> tuple[Report, ...]:
        """Report the step's end, after its result is `written`, with the fields `what`. Return the reports that travel with the result.

        The file must be there before the index names it. So a short step that `may_wait` does so; any other reports it later.
        """
        self._end_quiet()
        end = self._report(**what)
        if written is not None:
            file = asyncio.wrap_future(written)
            if may_wait and _seconds([*self._unsent, end]) < MIN_REPORTED_SECONDS:
                await asyncio.wait([file], timeout=MIN_REPORTED_SECONDS)
            if not file.done():
                earlier = self._take_unsent()
                file.add_done_callback(lambda file: self._send(*earlier, replace(end, kept_bytes=file.result())))
                return ()
            end = replace(end, kept_bytes=file.result())
        if self._job.publish is None and _seconds([*self._unsent, end]) >= MIN_REPORTED_SECONDS:
            self._send(end)
            return ()
        return (*self._take_unsent(), end)

    @asynccontextmanager
    async def reporting(self) -> AsyncIterator[None]:
        """Surround the work on the call. If it ends without a result, send the reports that this would have carried."""
        try:
            yield
        except Exception:
            if self._unsent:  # before the dispatcher learns of the error
                await self._deliver(self._take_unsent())
            raise
        finally:
            self._end_quiet()
            if self._unsent:
                self._send()

    def _end_quiet(self) -> None:
        self._is_quiet = False
        if self._timer is not None:
            self._timer.cancel()

    def is_over(self) -> bool:
        """Ask a dispatcher whether the job has ended, as when its client cancelled it. False if none answers. Not for the event loop."""
        asking = self._ask()
        # A stage may ask after its call, and so while the replica ends: its loop is closed, cancels its tasks, or has stopped.
        try:
            # In a context of its own: Serve cancels what a cancelled call has asked.
            answer = Context().run(asyncio.run_coroutine_threadsafe, asking, self._loop)
        except RuntimeError:
            asking.close()
            return False
        try:
            return answer.result(2 * REPORT_TIMEOUT_SECONDS)
        except CancelledError, TimeoutError:
            return False

    async def _ask(self) -> bool:
        try:
            async with asyncio.timeout(REPORT_TIMEOUT_SECONDS):
                return await (await self._dispatcher.handle()).is_over.remote(self._job.claim.id)
        except RayError, RayServeException, TimeoutError:
            return False

    def _write_preview(self, frames: Any) -> None:
        claim = self._job.claim
        self._preview = self._write(self._job.artifacts, preview_key(claim.id, claim.attempt), lambda: encode_preview(frames))
        self._previews += 1

    def _send_progress(self, *, done: int, total: int) -> None:
        report = self._report(done=done, total=total, worked=self.progress.compute_seconds())
        self._loop.call_soon_threadsafe(self._send, report)

    def _report(self, **what: Any) -> Report:
        return Report(self._job, self._step, self._stage, previews=self._previews, **what)

    def _take_unsent(self) -> list[Report]:
        unsent = self._unsent
        self._unsent = []
        return unsent

    def _send(self, *reports: Report) -> None:
        self._end_quiet()
        task = self._loop.create_task(self._deliver([*self._take_unsent(), *reports]), context=Context())  # it may outlive its call
        self._sending.add(task)  # the loop itself keeps only a weak reference
        task.add_done_callback(self._sending.discard)

    async def _deliver(self, reports: list[Report]) -> None:
        if self._preview is not None and not self._preview.done():  # clients and the moderator read it when they hear of it
            await asyncio.wait([asyncio.wrap_future(self._preview)], timeout=MIN_REPORTED_SECONDS)
        try:
            async with asyncio.timeout(REPORT_TIMEOUT_SECONDS):
                wanted = await (await self._dispatcher.handle()).report.remote(*reports)
        except (RayError, RayServeException, TimeoutError) as error:
            # Progress comes again with the next report; a stored result is also found in the artifact store by the job's next attempt.
            log.info("a report of step %s of job %s was lost: %s", self._step, self._job.claim.id, type(error).__name__)
            return
        self.progress.is_watched |= wanted is Wanted.PREVIEWS
        if wanted is Wanted.NOTHING:
            self.progress.stop()


def _seconds(reports: Iterable[Report]) -> float:
    receipts = [report.receipt for report in reports if report.receipt is not None]
    return sum(receipt["run_seconds"] + receipt.get("host_seconds", 0.0) for receipt in receipts)
