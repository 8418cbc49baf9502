"""The places of waiting jobs in the queue.

A place depends on the jobs of all tenants, so one costs as much to find as all. In a long queue requests share a count: however many
clients poll, counting takes a small part of the time.
"""

import asyncio
import time
from collections.abc import Iterable, Sequence

from deployments.jobs.claiming import Waiting
from deployments.jobs.records import QUEUED, Job
from deployments.jobs.store import JobStore
from deployments.jobs.threads import database_limit, in_database_thread

SHORT = 200  # jobs, which are counted for each request: it takes no longer than reading a page of videos
REUSE = 20  # a count of more is used for so many times as long as it took


class QueuePlaces:
    """Counts the queue when somebody asks for a place in it."""

    def __init__(self, jobs: JobStore) -> None:
        self._jobs = jobs
        self._shared, self._good_until = _Count(()), 0.0
        self._counting = asyncio.Lock()

    async def find(self, jobs: Iterable[Job]) -> dict[str, int]:
        """Return the places of those jobs that wait, by id; 1 is next."""
        waiting = [job for job in jobs if job.status == QUEUED]
        if not waiting:
            return {}
        if len(self._shared.places) <= SHORT:
            count = await self._count()
            return {job.id: count.places[job.id] for job in waiting if job.id in count.places}
        async with database_limit(), self._counting:
            count = self._shared if time.monotonic() < self._good_until else await self._count()
        return {job.id: count.places.get(job.id) or count.place_of_new(job) for job in waiting}

    async def _count(self) -> "_Count":
        began = time.monotonic()
        self._shared = count = _Count(await in_database_thread(self._jobs.queue_order))
        ended = time.monotonic()
        self._good_until = ended + REUSE * (ended - began)
        return count


class _Count:
    """The queue as it was at one time."""

    def __init__(self, order: Sequence[Waiting]) -> None:
        self.places = {job.id: place for place, job in enumerate(order, 1)}
        self._last_places = {job.tenant: place for place, job in enumerate(order, 1)}

    def place_of_new(self, job: Job) -> int:
        """Estimate the place of a job that came later: after its tenant's others, or after one job of each other tenant."""
        return self._last_places.get(job.tenant, len(self._last_places)) + 1
