"""Detect changes of jobs, for all waiting clients of a process together.

A client either "watches" a job, to see every change, or "follows" it, to see only its end. Notifications from the
database and from dispatchers say which jobs to read again. A regular poll of all these jobs catches any missed change.
"""

import asyncio
import time
from collections.abc import AsyncGenerator, Callable, Iterable
from contextlib import suppress
from contextvars import Context
from dataclasses import dataclass, field
from itertools import islice

from aiprod_components.errors import DatabaseUnavailableError
from deployments.failures import is_transient
from deployments.jobs.db.notifications import CHANGED_CHANNEL, FALLBACK_POLL_SECONDS, Listener
from deployments.jobs.db.threads import in_database_thread
from deployments.jobs.records import QUEUED, Hold, Job
from deployments.service.queue_positions import QueuePositions
from deployments.storage.stores import Storage
from deployments.telemetry.logs import logger

log = logger(__name__)

POLL_SECONDS = 0.25  # interval at which all watched jobs are polled, if the database sends no notifications
POLLS_PER_POSITION = 4  # the jobs' positions in the queue are refreshed every POLLS_PER_POSITION * POLL_SECONDS
# A queue position is reported again only when it has changed by this fraction. Otherwise, every job that starts would
# cause an update for all clients in a long queue.
POSITION_FRACTION = 0.1
# A poll reads only this many of the followed jobs, so that watched jobs are not delayed. Later polls read the rest.
MAX_FOLLOWED_PER_POLL = 5000
RETRY_SECONDS = 1.0  # pause after a failed poll
TIMEOUT_SECONDS = 300.0  # how long clients keep waiting while the database cannot be read

OnEnd = Callable[[str], None]  # called with the id of a job that has ended


@dataclass
class _Watched:
    """Holds a watched job's latest known state. A slow client sees only the latest state, and skips those in between."""

    job: Job | None  # None once the job is deleted
    position: int | None = None  # its position in the queue
    hold: Hold | None = None  # set if an operator has paused the queue or the job's tenant
    # One event for each watching client, set when the job changes.
    watchers: set[asyncio.Event] = field(default_factory=set[asyncio.Event])

    def show(self, job: Job | None) -> None:
        """Store the job's latest state, and wake the clients that watch it."""
        self.job = job
        for watcher in self.watchers:
            watcher.set()


class Watcher:
    """Polls the jobs that are watched or followed, and stops when there are none."""

    def __init__(self, storage: Storage, positions: QueuePositions) -> None:
        self._jobs = storage.jobs
        self._positions = positions
        self._watched: dict[str, _Watched] = {}
        self._followed: dict[str, set[OnEnd]] = {}
        self._due: set[str] = set()  # watched jobs to read next
        self._notified: set[str] = set()  # followed jobs that a notification has named
        self._unpolled: set[str] = set()  # followed jobs that are left for later polls; see MAX_FOLLOWED_PER_POLL
        self._listener = Listener(storage.database, CHANGED_CHANNEL, self._hear)
        self._polling: asyncio.Task[None] | None = None
        self._asked = asyncio.Event()
        self._failing_since: float | None = None

    def note_changes(self, ids: Iterable[str]) -> None:
        """Note that these jobs have changed. Watched jobs are read at once, and followed jobs within POLL_SECONDS."""
        for job_id in ids:
            if job_id in self._followed:
                self._notified.add(job_id)
            if job_id in self._watched:
                self._due.add(job_id)
                self._asked.set()

    def follow(self, ids: Iterable[str], on_end: OnEnd) -> None:
        """Call `on_end` for each of these jobs when it ends or is deleted, or when the database has been unreadable for too long."""
        for job_id in ids:
            self._followed.setdefault(job_id, set()).add(on_end)
        self._start()

    def unfollow(self, ids: Iterable[str], on_end: OnEnd) -> None:
        for job_id in self._followed.keys() & ids:
            self._followed[job_id].discard(on_end)
            if not self._followed[job_id]:
                del self._followed[job_id]
                self._notified.discard(job_id)
                self._unpolled.discard(job_id)

    async def changes(self, job: Job) -> AsyncGenerator[Job | None]:
        """Yield each new version of the job that is seen, and the job again when its queue position or hold changes. None: it was deleted.

        Raises DatabaseUnavailableError when jobs could not be read for TIMEOUT_SECONDS.
        """
        watched = self._watched.setdefault(job.id, _Watched(job))
        changed = asyncio.Event()
        watched.watchers.add(changed)
        if watched.job is None or watched.job.version > job.version:
            changed.set()
        self._due.add(job.id)  # it may have changed since it was read
        self._start()
        try:
            while await changed.wait() and (latest := watched.job) is not None:
                changed.clear()
                if self._has_timed_out():
                    raise DatabaseUnavailableError(f"the job database cannot be read; ask for video {job.id} again later")
                if latest.version > job.version or (latest.version == job.version and latest.shown_status == QUEUED):
                    job = latest
                    yield job
            yield None
        finally:
            watched.watchers.discard(changed)
            if not watched.watchers:
                del self._watched[job.id]

    def _hear(self, job_id: str | None) -> None:
        if job_id is None:  # notifications may have been missed
            self._mark_all_due()
            self._asked.set()
        else:
            self.note_changes([job_id])

    def _mark_all_due(self) -> None:
        self._due.update(self._watched)
        self._unpolled = self._unpolled or set(self._followed)

    def _start(self) -> None:
        if self._polling is None or self._polling.done():
            self._failing_since = None
            self._asked = asyncio.Event()  # an event belongs to one event loop
            self._polling = asyncio.create_task(self._poll(), context=Context())  # it outlives the request that starts it
            self._listener.start()

    async def _poll(self) -> None:
        polled_at = followed_at = positioned_at = time.monotonic()
        while self._watched or self._followed:
            with suppress(TimeoutError):
                async with asyncio.timeout(POLL_SECONDS):
                    await self._asked.wait()
            self._asked.clear()
            now = time.monotonic()
            if now - polled_at >= (FALLBACK_POLL_SECONDS if self._listener.is_listening else POLL_SECONDS):
                polled_at = now
                self._mark_all_due()
            try:
                await self._read_watched()
                if now - followed_at >= POLL_SECONDS:
                    followed_at = now
                    await self._read_followed()
                self._failing_since = None
                if now - positioned_at >= POLLS_PER_POSITION * POLL_SECONDS:
                    positioned_at = now
                    await self._poll_positions()
            except Exception as error:  # noqa: BLE001 without this task, clients would wait for ever
                self._note_failure(error)
                await asyncio.sleep(RETRY_SECONDS)

    def _note_failure(self, error: Exception) -> None:
        """Have all jobs read again, and wake their clients if this has lasted too long."""
        log.error("polling jobs failed; retrying in %g s: %s", RETRY_SECONDS, error, exc_info=not is_transient(error))
        self._failing_since = self._failing_since or time.monotonic()
        self._mark_all_due()
        if self._has_timed_out():
            self._tell_followers(self._followed)
            for watched in self._watched.values():
                watched.show(watched.job)

    def _has_timed_out(self) -> bool:
        since = self._failing_since
        return since is not None and time.monotonic() - since >= TIMEOUT_SECONDS

    async def _read_watched(self) -> None:
        due = [self._watched[job_id].job for job_id in self._watched.keys() & self._due]
        self._due.clear()
        if versions := {job.id: job.version for job in due if job is not None}:
            changes = await in_database_thread(self._jobs.changed, versions)
            latest = dict.fromkeys(changes.gone) | {job.id: job for job in changes.jobs}
            for job_id in latest.keys() & self._watched.keys():
                self._watched[job_id].show(latest[job_id])

    async def _read_followed(self) -> None:
        due = self._notified.union(islice(self._unpolled, MAX_FOLLOWED_PER_POLL))
        self._notified.clear()
        self._unpolled -= due
        if due:
            live = await in_database_thread(self._jobs.live_among, due)
            self._tell_followers(due - live)

    def _tell_followers(self, ids: Iterable[str]) -> None:
        for job_id in ids:
            for on_end in self._followed.get(job_id, ()):
                on_end(job_id)

    async def _poll_positions(self) -> None:
        """Queue positions and holds are computed: no job's row changes with them."""
        positions = await self._positions.find([each.job for each in self._watched.values() if each.job is not None])
        for job_id, each in self._watched.items():
            if each.job is None or each.job.status != QUEUED:
                continue
            position = positions.get(job_id, 0)  # a batch's job has none
            hold = self._positions.holds.of(each.job)
            # On the first poll too, since the clients' last positions are unknown here.
            has_moved = each.position is None or abs(each.position - position) > POSITION_FRACTION * position
            if has_moved or hold != each.hold:
                each.position = position
                each.hold = hold
                each.show(each.job)
