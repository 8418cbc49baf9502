"""Track one attempt at a job: the asyncio task that works on it, and whether this dispatcher may still change the job."""

import asyncio
import time
from collections.abc import AsyncIterator, Callable, Coroutine
from contextlib import asynccontextmanager
from enum import Enum, auto
from typing import Any

from aiprod_components.errors import NotReadyError
from aiprod_components.plan import split_stage_id
from deployments.dispatcher.job_run import JobRun
from deployments.jobs.records import Claim, Job, StepReceipt
from deployments.scheduling.job_priority import JobClass, JobPriority


class State(Enum):
    """Says how far an attempt has got."""

    WORKING = auto()  # the job is running; a cancellation or a lost lease stops the attempt
    # The job's outcome is being written. That write ends the lease. So if the heartbeat, which renews leases, now finds
    # the lease gone, it must not stop the attempt.
    ENDING = auto()
    LOST = auto()  # the job belongs to another attempt, or has ended


class Attempt:
    """Holds one attempt at a job, and starts `work(attempt)` as its asyncio task.

    An attempt begins when a dispatcher claims the job. After a transient error, the attempt may run the job's plan again
    without requeueing the job. Each such run of the plan is called a try.
    """

    def __init__(self, job: Job, priority: JobPriority, work: Callable[["Attempt"], Coroutine[Any, Any, None]]) -> None:
        self.job = job
        self.claim = Claim.of(job)
        self.run: JobRun | None = None  # set once the job is planned
        self.priority = priority
        # Two counts of failed tries. Both start at the count that earlier attempts have stored with the job.
        self.workers_lost = job.workers_lost  # grows with failures that count toward `max_attempts`, such as a lost replica
        self.failed_tries = job.workers_lost  # grows with every failure that this attempt retries; lengthens the retry delay
        self.state = State.WORKING
        self.began_at = time.monotonic()
        self.has_reported = False  # whether a stage has sent a progress report
        self.settled_job: Job | None = None  # the job's row after this attempt wrote its outcome
        self.queried_stage: str | None = None  # during planning: the stage (FAMILY.STAGE) that is being asked for its fingerprint
        # The timeout around the block in `interruptible_calls`. It has no deadline until `interrupt_calls` makes it expire.
        self._interrupter: asyncio.Timeout | None = None
        self._interrupt_reason = ""  # the reason that `interrupt_calls` was called with
        self.task = asyncio.create_task(work(self))

    @property
    def receipts(self) -> list[StepReceipt]:
        return self.job.receipts if self.run is None else self.run.receipts

    @property
    def awaited_stages(self) -> set[str]:
        """The stages that the attempt waits for, as FAMILY.STAGE."""
        if self.queried_stage:  # the job is being planned
            stages = [self.queried_stage]
        elif self.run is None:
            return set()
        else:
            stages = self.run.awaited_stages()  # those that were called and have not begun
        return {".".join(split_stage_id(stage, family=self.job.family)) for stage in stages}  # adds a missing FAMILY

    @asynccontextmanager
    async def interruptible_calls(self) -> AsyncIterator[None]:
        """Surround a block that calls stages. `interrupt_calls` cancels the block, which then raises NotReadyError."""
        try:
            async with asyncio.timeout(None) as self._interrupter:
                yield
        except TimeoutError as error:
            if self._interrupter is not None and self._interrupter.expired():
                raise NotReadyError(self._interrupt_reason) from error
            raise
        finally:
            self._interrupter = None

    def interrupt_calls(self, reason: str) -> None:
        """Stop waiting for the stages, so that the job returns to the queue."""
        if self._interrupter is not None and not self.task.cancelling():
            self._interrupt_reason = reason
            self._interrupter.reschedule(0)

    def limit_wait(self, hours: float) -> None:
        """Interrupt an interactive job if no step has advanced for `hours`. The job is overdue then, so it fails."""
        advanced_at = self.began_at if self.run is None else self.run.advanced_at
        if self.job.job_class is JobClass.INTERACTIVE and time.monotonic() - advanced_at > hours * 3600:
            silent = ", ".join(sorted(self.awaited_stages)) or self.job.family
            self.interrupt_calls(f"no answer has come from {silent}")

    def mark_ending(self) -> None:
        if self.state is State.WORKING:
            self.state = State.ENDING

    def stop(self) -> None:
        """Cancel the task, once: a second time would break off its wait for the stages to stop."""
        if not self.task.cancelling():
            self.task.cancel()
