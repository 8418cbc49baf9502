"""Feed unfinished batches: create jobs for their next lines, collect the jobs' results, and finally write the result files.

A batch is a file with one request per line. A batch is called "live" until it has ended.

A batch has only a few queued jobs at a time, so a long batch costs no more memory than a short one.
Each dispatcher has a feeder, and all feeders work on all batches. That is safe, because doing any of this work twice
has no further effect. While no batch is live, the feeder does not query the database.
"""

import asyncio
from collections.abc import Callable
from contextlib import suppress
from functools import partial

from aiprod_components.errors import ConflictError
from deployments.batches import results
from deployments.batches.fair_queue import Action, FairQueue
from deployments.batches.intake import LineSubmitter
from deployments.config.families import LoadedFamilies
from deployments.config.settings import ApiArgs
from deployments.jobs.batches import EXPIRED, Batch, LiveBatch
from deployments.jobs.db.threads import in_database_thread
from deployments.storage.stores import Storage
from deployments.storage.threads import in_store_thread

MAX_QUEUED_PER_BATCH = 8  # max queued jobs per batch; more are created once half of them have been claimed
POLL_SECONDS = 1.0  # interval at which live batches are read from the database


class Feeder:
    """Feeds the live batches. While any of their jobs are queued, it calls `announce` so that the dispatcher claims them."""

    def __init__(
        self, args: ApiArgs, loaded: LoadedFamilies, storage: Storage, announce: Callable[[], None], is_clock_ahead: Callable[[], bool]
    ) -> None:
        self.is_paused = False
        self._storage = storage
        self._announce = announce
        self._is_clock_ahead = is_clock_ahead  # whether the database's clock has jumped, so that no deadline counts
        self._checks_frames = args.checks_frames  # whether frames must pass moderation before they are shown
        self._submitter = LineSubmitter(args, loaded, storage)
        self._wake = asyncio.Event()
        # These two queues hold the feeder's own actions, not jobs. They run the actions in the background, and wake the
        # feeder when a batch's actions have finished.
        # The queues are separate, because creating a job may wait minutes for a media download. That must not delay other actions.
        self._submit_queue = FairQueue(self._wake.set)  # creates jobs for lines
        self._finish_queue = FairQueue(self._wake.set)  # collects results, cancels jobs and writes the result files
        self._is_live = False  # whether any batch is believed to be live

    def note_live_batch(self) -> None:
        """Report that a live batch exists. This wakes the feeder only if it is not polling already."""
        if not self._is_live:
            self.wake()

    def wake(self) -> None:
        """Look at the batches now: one of their jobs was claimed, or has ended."""
        self._is_live = True
        self._wake.set()

    def stop(self) -> None:
        self._submit_queue.cancel_all()
        self._finish_queue.cancel_all()

    async def feed(self) -> None:
        """Run one round: wait for a wake-up or the next poll, then start the actions that each batch needs now.

        `_submit_queue` and `_finish_queue` each ignore new actions for a batch while they still run earlier ones for that batch.
        """
        with suppress(TimeoutError):
            async with asyncio.timeout(POLL_SECONDS if self._is_live else None):
                await self._wake.wait()
        self._wake.clear()
        if self.is_paused:
            return
        self._submit_queue.forget_ended()
        self._finish_queue.forget_ended()
        found = await in_database_thread(self._storage.batches.live)
        self._is_live = bool(found)
        self._submitter.keep_only({live.batch.id for live in found})
        if any(live.queued for live in found):
            self._announce()
        expires_batches = any(live.is_late for live in found) and not await in_database_thread(self._is_clock_ahead)
        for live in found:
            batch = live.batch
            has_expired = live.is_late and expires_batches
            if batch.outcome is not None or has_expired:
                self._submit_queue.cancel(batch)
            elif self._submitter.is_due(live) and live.queued <= MAX_QUEUED_PER_BATCH // 2:
                self._submit_queue.start(batch, [partial(self._submitter.submit, batch, MAX_QUEUED_PER_BATCH - live.queued)])
            self._finish_queue.start(batch, self._endings(live, has_expired=has_expired))

    def _endings(self, live: LiveBatch, *, has_expired: bool) -> list[Action]:
        """Return the actions that are due to end a batch, or some of its lines."""
        batch = live.batch
        storage = self._storage
        if batch.is_settled:
            close = partial(results.close, batch, storage, self._checks_frames)
            return [partial(in_store_thread, close, seconds=None)]
        due: list[Action] = []
        if batch.outcome is not None:
            due.append(partial(in_database_thread, storage.database.run_deletion, self._cancel_jobs, batch))
            if live.next_retry_at is not None:
                due.append(partial(in_database_thread, self._end_deferred, batch))
        elif has_expired:
            due.append(partial(in_database_thread, storage.batches.stop, batch.id, EXPIRED))
        return [*due, partial(in_database_thread, self._collect, batch)] if live.over else due

    def _cancel_jobs(self, batch: Batch) -> None:
        """Cancel the jobs of a batch that has stopped. Their dispatchers notice it at the next heartbeat."""
        for line in self._storage.batches.open_lines(batch.id, are_over=False):
            with suppress(ConflictError):  # it has just ended
                self._storage.jobs.cancel(batch.tenant, line.job or "")

    def _end_deferred(self, batch: Batch) -> None:
        """Give some deferred lines of a batch that has stopped their results."""
        store = self._storage.batches
        lines = store.deferred_lines(batch.id)
        store.end_lines(batch.id, [results.ended_result(batch, line, None) for line in lines])

    def _collect(self, batch: Batch) -> None:
        """Give the lines whose jobs are over their results, whoever has ended or deleted these."""
        store = self._storage.batches
        over = [(line, self._storage.jobs.get(line.job or "")) for line in store.open_lines(batch.id, are_over=True)]
        batch = store.get(batch.tenant, batch.id)  # after the jobs: its outcome may be why they were cancelled
        store.end_lines(batch.id, [results.ended_result(batch, line, job) for line, job in over])
