"""Poll the job queue, and claim jobs for a dispatcher's free slots in fair order among tenants.

A slot is the capacity to run one job. A dispatcher claims only as many jobs as it has free slots, and only jobs
whose stages are available. The other jobs wait in the database.

Each model family has its own slots, so a family whose stages do not respond blocks no other family.
The two job classes, interactive and batch, also have separate slots.
"""

import asyncio
import time
from collections import Counter
from collections.abc import Callable
from contextlib import suppress

from deployments.config.settings import DispatcherConfig, QueueArgs
from deployments.dispatcher.known_stages import StageAvailability
from deployments.failures import is_transient
from deployments.jobs.db.notifications import FALLBACK_POLL_SECONDS, QUEUED_CHANNEL, Listener
from deployments.jobs.db.threads import in_database_thread
from deployments.jobs.records import Job
from deployments.scheduling.job_priority import JobClass, JobPriority
from deployments.scheduling.queue import Slots, TenantTurn
from deployments.server_events import QueuePaused, send_event
from deployments.storage.stores import Storage
from deployments.telemetry.logs import logger

log = logger(__name__)

# How long the next poll waits for the previous poll's claims to commit. A claim charges the job's cost to its tenant,
# and fair order depends on these charges. After this time, polling goes on and skips the tenants with uncommitted claims.
COMMIT_WAIT_SECONDS = 0.2
REMINDER_SECONDS = 60.0  # interval between log reminders that the queue is paused, since a pause outlasts restarts


class ClaimLoop:
    """Claims the jobs of one dispatcher, whose name is `owner`.

    - `stages` returns which stages are available now.
    - `begin` is called with each claimed job.
    - `on_unfinished_batch` is called when a poll finds an unfinished batch (a file of many requests), so that the
      dispatcher goes on turning the batch's lines into jobs.
    """

    def __init__(
        self,
        owner: str,
        storage: Storage,
        limits: QueueArgs,
        *,
        stages: Callable[[], StageAvailability],
        begin: Callable[[Job, JobPriority], None],
        on_unfinished_batch: Callable[[], None],
    ) -> None:
        self.config = DispatcherConfig()
        # Receives the database's notification that a job has been queued.
        self.listener = Listener(storage.database, QUEUED_CHANNEL, lambda payload: self.expect_jobs())
        self.running_claims: dict[asyncio.Task[bool], TenantTurn] = {}  # the running claim transactions, each for one tenant's jobs
        self._owner = owner
        self._jobs = storage.jobs
        self._limits = limits
        self._stages = stages
        self._begin = begin
        self._on_unfinished_batch = on_unfinished_batch
        self._used_slots = {job_class: Counter[str]() for job_class in JobClass}  # slots in use, by job class and family
        self._woken = asyncio.Event()
        self._may_find_jobs = True  # False while the queue is known to have no job to claim
        self._polled_at = 0.0  # time of the last poll
        self._remind_at = 0.0  # time of the next reminder that the queue is paused

    def expect_jobs(self) -> None:
        """Make the next poll query the database. All dispatchers are notified of a new job this way; only one gets `wake`."""
        self._may_find_jobs = True

    def wake(self) -> None:
        """Look at the queue now."""
        self._may_find_jobs = True
        self._woken.set()

    def free_slot(self, job: Job) -> None:
        """Take back the slot of a job whose attempt is over."""
        self._used_slots[job.job_class][job.family] -= 1
        if self._may_find_jobs:
            self._woken.set()

    def free_slots(self) -> Slots:
        """Return the free slots, or none if no job could be claimed."""
        stages = self._stages()
        every = Counter(dict.fromkeys(stages.families, self.config.slots))
        free = {job_class: every - taken for job_class, taken in self._used_slots.items()}
        return free if free[JobClass.INTERACTIVE] and not stages.is_draining else {}

    async def wait(self, seconds: float) -> None:
        """Wait until there is a reason to look at the queue, at most for `seconds`."""
        with suppress(TimeoutError):
            async with asyncio.timeout(seconds):
                await self._woken.wait()

    async def fill_slots(self) -> None:
        """Claim jobs until no slot is free, or no job can run. Raises UnavailableError."""
        self._woken.clear()
        if not self.listener.is_listening or time.monotonic() - self._polled_at > FALLBACK_POLL_SECONDS:
            self._may_find_jobs = True
        fruitless: set[str] = set()  # tenants whose claims got no job: their jobs may be locked
        while self._may_find_jobs and (slots := self.free_slots()):
            busy = {turn.tenant for turn in self.running_claims.values()}
            turns = await self._poll_queue(slots, without=fruitless | busy)
            if not turns:
                return
            done, _ = await asyncio.wait([self._start(turn) for turn in turns], timeout=COMMIT_WAIT_SECONDS)
            if any(task.result() for task in done):
                fruitless.clear()
            else:
                fruitless.update(turn.tenant for turn in turns)

    async def stop(self, seconds: float) -> None:
        """Stop listening, and wait for the claims that are under way, at most for `seconds`."""
        self.listener.stop()
        if self.running_claims:
            await asyncio.wait(self.running_claims, timeout=seconds)
        for task in self.running_claims:
            task.cancel()

    async def _poll_queue(self, slots: Slots, *, without: set[str]) -> list[TenantTurn]:
        self._may_find_jobs = False  # before the look, during which a job may come
        self._polled_at = time.monotonic()
        try:
            look = await in_database_thread(self._jobs.poll_queue, slots, self._stages().missing, without)
        except Exception:
            self._may_find_jobs = True  # no notification comes twice
            raise
        self._may_find_jobs |= look.leaves_jobs
        if look.has_batches:
            self._on_unfinished_batch()
        if look.is_paused and look.leaves_jobs and self._polled_at >= self._remind_at:
            self._remind_at = self._polled_at + REMINDER_SECONDS
            log.warning("the queue is paused, and jobs wait for `aiprod operator resume`")
            send_event(QueuePaused())
        return look.turns

    def _start(self, turn: TenantTurn) -> asyncio.Task[bool]:
        """Reserve the slots for one tenant's claims, and start to claim its jobs."""
        self._used_slots[turn.job_class].update(turn.families)
        task = asyncio.create_task(self._claim(turn))
        self.running_claims[task] = turn
        task.add_done_callback(self.running_claims.pop)
        return task

    async def _claim(self, turn: TenantTurn) -> bool:
        """Claim and begin one tenant's jobs, and return whether there were any."""
        lease_seconds = self.config.lease_seconds
        missing = self._stages().missing
        try:
            jobs = await in_database_thread(self._jobs.claim_turn, turn, self._owner, lease_seconds, missing)
        except Exception as error:
            log.error("jobs of tenant %s could not be claimed: %s", turn.tenant, error, exc_info=not is_transient(error))
            jobs = []
        unused = Counter(turn.families) - Counter(job.family for job in jobs)
        self._used_slots[turn.job_class].subtract(unused)
        self._may_find_jobs |= bool(unused)
        for job in jobs:
            head_start = job.priority * self._limits.seconds_per_priority
            self._begin(job, JobPriority(job.tenant, turn.weight, job.job_class, head_start))
        if jobs and self._may_find_jobs:  # a look may have gone on without this tenant
            self._woken.set()
        return bool(jobs)
