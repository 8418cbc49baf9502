"""Tell clients the position of their waiting jobs in the queue, and whether an operator has paused the queue or their tenant.

A job's position depends on the jobs of all tenants, so finding it needs a snapshot of the whole queue. The snapshot of a
long queue is cached, and refreshed in the background. So a request costs the same however long the queue is.
Only one snapshot is read at a time. Otherwise, many requests at once would take all of the database's threads.
"""

import asyncio
import time
from bisect import bisect_left
from collections import defaultdict
from collections.abc import Iterable, Sequence
from contextvars import Context

from deployments.jobs.claims import QueuedJob
from deployments.jobs.db.threads import database_limit, in_database_thread
from deployments.jobs.records import QUEUED, Holds, Job
from deployments.jobs.store import JobStore
from deployments.scheduling.job_priority import JobClass

# A queue of up to this many jobs is read anew for each request. That is as fast as listing one page of videos.
MAX_SHORT_QUEUE_JOBS = 200
# The snapshot of a longer queue is reused for this many times as long as it took to read. For example, a snapshot that
# took 0.1 s is refreshed in the background after 3 s. Once it is twice that old, requests wait for the new snapshot.
REUSE_FACTOR = 30


class QueuePositions:
    """Reads a snapshot of the queue when a client asks for a position in it.

    `holds` says what operators have paused: the whole queue, or single tenants. It is read again with each snapshot.
    """

    def __init__(self, jobs: JobStore) -> None:
        self._jobs = jobs
        self.holds = Holds()
        # The last snapshot, when it was read, and for how long it is reused.
        self._snapshot = _QueueSnapshot(())
        self._refreshed_at = 0.0
        self._reuse_seconds = 0.0
        self._refreshing: asyncio.Task[_QueueSnapshot] | None = None

    async def find(self, jobs: Iterable[Job]) -> dict[str, int]:
        """Return the position of each queued job among `jobs`, by job id. Position 1 runs next. Jobs of batches get no position."""
        queued = [job for job in jobs if job.status == QUEUED]
        if not queued:
            return {}
        interactive = [job for job in queued if job.job_class is JobClass.INTERACTIVE]
        # Use the cached snapshot only if it shows a long queue.
        snapshot = self._snapshot if self._snapshot.length > MAX_SHORT_QUEUE_JOBS else await self._fresh_snapshot()
        if snapshot.length <= MAX_SHORT_QUEUE_JOBS:
            return {job.id: snapshot.positions[job.id] for job in interactive if job.id in snapshot.positions}
        if (age := time.monotonic() - self._refreshed_at) > self._reuse_seconds:
            refreshing = self._join_refresh()  # starts a refresh, unless one is running already
            if age > 2 * self._reuse_seconds:
                snapshot = await asyncio.shield(refreshing)
        # The snapshot of a long queue has only some of the jobs. The positions of the others are estimated.
        return {job.id: snapshot.positions.get(job.id) or snapshot.estimate(job) for job in interactive}

    async def _fresh_snapshot(self) -> "_QueueSnapshot":
        """Return a snapshot whose reading began after this call, so that it includes the caller's jobs.

        If a snapshot is already being read and shows a long queue, that snapshot is returned instead.
        """
        async with database_limit():
            if (earlier := self._running_refresh()) is not None:
                snapshot = await asyncio.shield(earlier)
                if snapshot.length > MAX_SHORT_QUEUE_JOBS:
                    return snapshot
            return await asyncio.shield(self._join_refresh())

    def _running_refresh(self) -> "asyncio.Task[_QueueSnapshot] | None":
        task = self._refreshing
        is_running = task is not None and not task.done() and task.get_loop() is asyncio.get_running_loop()
        return task if is_running else None

    def _join_refresh(self) -> "asyncio.Task[_QueueSnapshot]":
        """Return the task that is reading a snapshot, or start one."""
        if (task := self._running_refresh()) is None:
            task = self._refreshing = asyncio.create_task(self._refresh(), context=Context())
            task.add_done_callback(lambda task: task.cancelled() or task.exception())  # the next request tries again
        return task

    async def _refresh(self) -> "_QueueSnapshot":
        began = time.monotonic()
        order, self.holds = await in_database_thread(self._read_queue)
        self._snapshot = snapshot = _QueueSnapshot(order)
        self._refreshed_at = time.monotonic()
        self._reuse_seconds = REUSE_FACTOR * (self._refreshed_at - began)
        return snapshot

    def _read_queue(self) -> tuple[list[QueuedJob], Holds]:
        return self._jobs.queue_order(), self._jobs.read_holds()


class _QueueSnapshot:
    """Holds a snapshot of the queue: its front, and samples of the rest."""

    def __init__(self, order: Sequence[QueuedJob]) -> None:
        self.positions = {job.id: job.position for job in order}
        self.length = order[-1].position if order else 0
        self._samples = defaultdict[str, list[QueuedJob]](list)
        for job in order:
            self._samples[job.tenant].append(job)

    def estimate(self, job: Job) -> int:
        """Return a position between those of the tenant's samples. A tenant's first job comes after one job of each other tenant."""
        if not (samples := self._samples.get(job.tenant)):
            return len(self._samples) + 1
        index = bisect_left(samples, job.rank, key=lambda sample: sample.rank)
        if index in (0, len(samples)):
            return samples[-1].position + 1 if index else samples[0].position
        before = samples[index - 1]
        after = samples[index]
        return before.position + round((after.position - before.position) * (job.rank - before.rank) / (after.rank - before.rank))
