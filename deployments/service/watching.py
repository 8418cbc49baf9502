"""Watch jobs for changes, with one database query for all watchers together."""

import asyncio
import time
from collections.abc import AsyncGenerator, Iterable
from contextlib import suppress
from contextvars import Context
from dataclasses import dataclass, field

from sqlalchemy.exc import SQLAlchemyError

from aiprod_components.errors import UnavailableError
from deployments.jobs.notifications import CHANGED, SURE_SECONDS, Listener
from deployments.jobs.records import QUEUED, Job
from deployments.jobs.threads import in_database_thread
from deployments.service.queue_positions import QueuePositions
from deployments.storage.stores import Storage
from deployments.telemetry.logs import logger

log = logger(__name__)

POLL_SECONDS = 0.25  # between two looks at all watched jobs, where the database does not say which have changed
POLLS_PER_POSITION = 4
POSITION_SHARE = 0.1  # by which a job must move to be shown again: in a long queue all move with each claim


@dataclass
class _Watched:
    """The latest that is known of a job (None: it was deleted), and an event for each watcher. A slow one skips versions."""

    job: Job | None
    position: int | None = None
    watchers: set[asyncio.Event] = field(default_factory=set[asyncio.Event])

    def show(self, job: Job | None) -> None:
        self.job = job
        for watcher in self.watchers:
            watcher.set()


class Watcher:
    """Polls the watched jobs, and stops when there are none."""

    def __init__(self, storage: Storage, places: QueuePositions) -> None:
        self._jobs, self._places = storage.jobs, places
        self._watched: dict[str, _Watched] = {}
        self._due: set[str] = set()
        self._listener = Listener(storage.database, CHANGED, lambda changed: self.look(self._watched if changed is None else [changed]))
        self._polling: asyncio.Task[None] | None = None
        self._asked = asyncio.Event()

    def look(self, ids: Iterable[str]) -> None:
        """Look now at those of these jobs that are watched."""
        if due := self._watched.keys() & ids:
            self._due |= due
            self._asked.set()

    async def changes(self, job: Job) -> AsyncGenerator[Job | None, None]:
        """Yield each new version of the job that is seen, and the job again when its queue position changes. None: it was deleted."""
        watched, changed = self._watched.setdefault(job.id, _Watched(job)), asyncio.Event()
        watched.watchers.add(changed)
        if watched.job is None or watched.job.version > job.version:
            changed.set()
        self._due.add(job.id)  # it may have changed since it was read
        if self._polling is None or self._polling.done():
            self._asked = asyncio.Event()  # of this event loop
            self._polling = asyncio.create_task(self._poll(), context=Context())  # it outlives the request that starts it
            self._listener.start()
        try:
            while await changed.wait() and (latest := watched.job) is not None:
                changed.clear()
                if latest.version > job.version or (latest.version == job.version and latest.shown_status == QUEUED):
                    job = latest
                    yield job
            yield None
        finally:
            watched.watchers.discard(changed)
            if not watched.watchers:
                del self._watched[job.id]

    async def _poll(self) -> None:
        polled_at = placed_at = time.monotonic()
        while self._watched:
            with suppress(TimeoutError):
                async with asyncio.timeout(POLL_SECONDS):
                    await self._asked.wait()
            self._asked.clear()
            due, self._due, now = self._due, set[str](), time.monotonic()
            if now - polled_at >= (SURE_SECONDS if self._listener.is_listening else POLL_SECONDS):
                due, polled_at = set(self._watched), now
            try:
                await self._read(due)
                if now - placed_at >= POLLS_PER_POSITION * POLL_SECONDS:
                    placed_at = now
                    await self._poll_positions()
            except (SQLAlchemyError, UnavailableError) as error:
                log.error("polling jobs failed; retrying in 1 s: %s", error, exc_info=isinstance(error, SQLAlchemyError))
                self._due |= due
                await asyncio.sleep(1)

    async def _read(self, ids: set[str]) -> None:
        versions = {job.id: job.version for each in ids & self._watched.keys() if (job := self._watched[each].job) is not None}
        if versions:
            changes = await in_database_thread(self._jobs.changed, versions)
            for job_id, job in (dict.fromkeys(changes.gone) | {job.id: job for job in changes.jobs}).items():
                if job_id in self._watched:
                    self._watched[job_id].show(job)

    async def _poll_positions(self) -> None:
        """Queue positions are computed: no row changes when a job moves up."""
        positions = await self._places.find([each.job for each in self._watched.values() if each.job is not None])
        for job_id, position in positions.items():
            # On the first poll too, since the clients' last positions are unknown here.
            if (each := self._watched.get(job_id)) and (each.position is None or abs(each.position - position) > POSITION_SHARE * position):
                each.position = position
                each.show(each.job)
