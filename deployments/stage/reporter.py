"""the progress of a job's step -> reports to the dispatchers, which the stage does not wait for; their "no" stops the work"""

import asyncio
from collections.abc import Callable
from contextvars import Context
from typing import Any

from ray.exceptions import RayError
from ray.serve.exceptions import RayServeException

from aiprod_components.media.previews import encode_preview
from deployments.head.peer import Peer
from deployments.messages.orders import ForJob, Report
from deployments.storage.artifacts import preview_key
from deployments.telemetry.logs import logger

log = logger(__name__)

ANSWER_SECONDS = 10.0  # for the dispatchers to take a report; one that hangs must not keep back the others' answers


class JobReporter:
    """Reports one step of one job. Call it from any thread: it sends from the event loop in which it was made.

    `write` puts bytes into an artifact store, under a key, some time later.
    """

    def __init__(self, job: ForJob, *, step: str, stage: str, write: Callable[[str, str, bytes], None], dispatcher: Peer) -> None:
        self._job, self._step, self._stage, self._write, self._dispatcher = job, step, stage, write, dispatcher
        self._loop = asyncio.get_running_loop()
        self._previews = 0
        self._sending: set[asyncio.Task[None]] = set()
        self.on_refusal: Callable[[], None] = lambda: None  # called when the job does not belong to this attempt any more

    def show(self, frames: Any) -> None:
        """Write a preview of the video where clients find it."""
        claim = self._job.claim
        self._write(self._job.artifacts, preview_key(claim.id, claim.attempt), encode_preview(frames))
        self._previews += 1

    def is_over(self) -> bool:
        """Ask a dispatcher whether the job has ended, as when its client cancelled it. False if none answers. Not for the event loop."""
        # In a context of its own: Serve cancels what a cancelled call has asked.
        return Context().run(asyncio.run_coroutine_threadsafe, self._ask(), self._loop).result()

    async def _ask(self) -> bool:
        try:
            async with asyncio.timeout(ANSWER_SECONDS):
                return await (await self._dispatcher.handle()).is_over.remote(self._job.claim.id)
        except (RayError, RayServeException, TimeoutError):
            return False

    def send(self, **what: Any) -> None:
        """Send a Report with these fields; without any it says that the step has begun."""
        report = Report(self._job, self._step, self._stage, previews=self._previews, **what)
        self._loop.call_soon_threadsafe(self._start, report)

    def _start(self, report: Report) -> None:
        task = self._loop.create_task(self._deliver(report))
        self._sending.add(task)  # the loop itself keeps only a weak reference
        task.add_done_callback(self._sending.discard)

    async def _deliver(self, report: Report) -> None:
        try:
            # To all dispatchers, since Serve routes to deployments, not to replicas: one works on the job, and the others ask the database
            # whether the claim still holds.
            async with asyncio.timeout(ANSWER_SECONDS):
                answers = await (await self._dispatcher.handle()).broadcast("report", report).results_async()
            if False in answers:
                self.on_refusal()
        except (RayError, RayServeException, TimeoutError) as error:
            # Progress comes again with the next report; a kept result is also found in the artifact store by the job's next attempt.
            log.info("a report of step %s was lost: %s", report.step, type(error).__name__)
