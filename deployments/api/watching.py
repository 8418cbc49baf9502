"""Watch jobs for changes, with one database query for all watchers together."""

import asyncio
from collections import defaultdict
from collections.abc import AsyncGenerator
from contextlib import suppress
from itertools import count

from sqlalchemy.exc import SQLAlchemyError

from aiprod_components.errors import UnavailableError
from deployments.api.queue_places import QueuePlaces
from deployments.jobs.records import QUEUED, Job
from deployments.jobs.store import JobStore
from deployments.jobs.threads import in_database_thread
from deployments.telemetry.logs import logger

log = logger(__name__)

POLL_SECONDS = 0.25  # between two looks when nobody says that a job has ended
POLLS_PER_POSITION = 4


class Watcher:
    """Polls the watched jobs, and stops when there are none."""

    def __init__(self, jobs: JobStore, places: QueuePlaces) -> None:
        self._jobs, self._places = jobs, places
        self._watchers: dict[str, set[asyncio.Queue[Job | None]]] = defaultdict(set)
        self._versions: dict[str, int] = {}
        self._latest: dict[str, Job] = {}
        self._positions: dict[str, int] = {}
        self._polling: asyncio.Task[None] | None = None
        self._asked = asyncio.Event()

    def look(self) -> None:
        """Look at the watched jobs now."""
        self._asked.set()

    async def changes(self, job: Job) -> AsyncGenerator[Job | None, None]:
        """Yield each new version of the job that is seen, and the job again when its queue position changes. None: it was deleted."""
        queue: asyncio.Queue[Job | None] = asyncio.Queue()
        self._watchers[job.id].add(queue)
        # The oldest version of all watchers; those with a newer one skip what they know.
        self._versions[job.id] = min(self._versions.get(job.id, job.version), job.version)
        self._latest[job.id] = job
        if self._polling is None or self._polling.done():
            self._asked = asyncio.Event()  # of this event loop
            self._polling = asyncio.create_task(self._poll())
        seen = job.version
        try:
            while True:
                changed = await queue.get()
                if changed is None:
                    yield None
                    return
                if changed.version > seen or changed.shown_status == QUEUED:
                    seen = max(seen, changed.version)
                    yield changed
        finally:
            self._watchers[job.id].discard(queue)
            if not self._watchers[job.id]:
                del self._watchers[job.id]
                for known in (self._versions, self._latest, self._positions):
                    known.pop(job.id, None)

    async def _poll(self) -> None:
        for turn in count(1):
            with suppress(TimeoutError):
                await asyncio.wait_for(self._asked.wait(), POLL_SECONDS)
            self._asked.clear()
            if not self._watchers:
                return
            try:
                changes = await in_database_thread(self._jobs.changed, dict(self._versions))
                if turn % POLLS_PER_POSITION == 0:
                    await self._poll_positions()
            except (SQLAlchemyError, UnavailableError) as error:
                log.error("polling jobs failed; retrying in 1 s: %s", error, exc_info=isinstance(error, SQLAlchemyError))
                await asyncio.sleep(1)
                continue
            for job in changes.jobs:
                if job.id in self._versions:
                    self._versions[job.id] = job.version
                    self._latest[job.id] = job
                self._send(job.id, job)
            for job_id in changes.gone:
                self._send(job_id, None)

    async def _poll_positions(self) -> None:
        """Queue positions are computed: no row changes when a job moves up."""
        queued = {job_id: job for job_id, job in self._latest.items() if job.status == QUEUED}
        positions = await self._places.find(queued.values())
        for job_id, position in positions.items():
            if self._positions.get(job_id) != position:  # on the first poll too, since the clients' last positions are unknown here
                self._send(job_id, queued[job_id])
        self._positions = positions

    def _send(self, job_id: str, job: Job | None) -> None:
        for queue in self._watchers.get(job_id, ()):
            queue.put_nowait(job)
