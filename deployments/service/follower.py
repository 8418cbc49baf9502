"""Wait for any of many jobs to end, in one call.

The `Watcher` (`watcher.py`) reports which jobs have ended, and only those are read from the database.
"""

import asyncio
import re
from collections.abc import Sequence
from contextlib import suppress
from typing import Annotated, TypedDict

from pydantic import Field

from aiprod_components.errors import InvalidRequestError
from deployments.jobs.db.threads import in_database_thread
from deployments.jobs.store import JobStore
from deployments.service.documents.videos import Video, video_object
from deployments.service.watcher import Watcher

MAX_IN_FLIGHT = 1000  # max ids in one HTTP request, and max unread results of one gRPC stream
MAX_VIDEOS_PER_RESPONSE = 100  # max videos in one response: gRPC clients accept 4 MB
MAX_ID_LENGTH = 128  # max characters of an id that a client sends
VIDEO_ID = re.compile(r"video_\w{32}", re.ASCII)


class EndedVideos(TypedDict):
    """The jobs that have ended, among those that were waited for. Both lists are empty if no job has ended in time."""

    ended: Annotated[
        list[Video], Field(description=f"Completed, failed or cancelled videos: the {MAX_VIDEOS_PER_RESPONSE} that ended first, at most.")
    ]
    missing: Annotated[list[str], Field(description="The ids that match none of your videos.")]


class FollowedJobs:
    """Tracks the jobs that one API call waits for. All belong to one tenant.

    The caller adds job ids with `add`, and collects ended jobs with `take`. Each job is returned once, and then forgotten.
    """

    def __init__(self, jobs: JobStore, watcher: Watcher, tenant: str) -> None:
        self._jobs = jobs
        self._watcher = watcher
        self._tenant = tenant
        self._ids: dict[str, None] = {}  # the followed ids, in the order in which they were added
        self._due: set[str] = set()  # the ids that `take` must look up next, because their jobs may have ended
        self.has_due_ids = asyncio.Event()  # set when there are ids to look up

    def __len__(self) -> int:
        return len(self._ids)

    def add(self, ids: Sequence[str]) -> None:
        """Follow these jobs too. Raises InvalidRequestError."""
        if not 1 <= len(ids) <= MAX_IN_FLIGHT:
            raise InvalidRequestError(
                f"ids must have 1 to {MAX_IN_FLIGHT} ids, got {len(ids)}; send more when some have ended", field="ids"
            )
        if len(longest := max(ids, key=len)) > MAX_ID_LENGTH:
            raise InvalidRequestError(f"ids has a text of {len(longest)} characters; send ids such as video_0123…", field="ids")
        self._ids |= dict.fromkeys(ids)
        self._watcher.follow(filter(VIDEO_ID.fullmatch, ids), self._mark_due)
        # Look up each new id once: its job may have ended already, or may belong to another tenant.
        for job_id in ids:
            self._mark_due(job_id)

    def close(self) -> None:
        self._watcher.unfollow(self._ids, self._mark_due)

    async def take(self) -> EndedVideos:
        """Return up to MAX_VIDEOS_PER_RESPONSE jobs that have ended, and those that do not exist."""
        due = [job_id for job_id in self._ids if job_id in self._due]
        self._due.clear()
        valid = list(filter(VIDEO_ID.fullmatch, due))
        jobs, known = await in_database_thread(self._jobs.ended_among, self._tenant, valid, MAX_VIDEOS_PER_RESPONSE)
        if len(jobs) == MAX_VIDEOS_PER_RESPONSE:  # more may have ended
            self._due.update(due)
        missing = [job_id for job_id in due if job_id not in known]
        self._forget([*(job.id for job in jobs), *missing])
        return {"ended": [video_object(job, queue_position=None) for job in jobs], "missing": missing}

    async def wait(self, seconds: float) -> EndedVideos:
        """Take what has ended as soon as there is something, or nothing after so many seconds."""
        found = await self.take()
        with suppress(TimeoutError):
            async with asyncio.timeout(seconds):
                while not count_results(found):
                    await self.has_due_ids.wait()
                    found = await self.take()
        return found

    def _mark_due(self, job_id: str) -> None:
        self._due.add(job_id)
        self.has_due_ids.set()

    def _forget(self, ids: Sequence[str]) -> None:
        self._watcher.unfollow(ids, self._mark_due)
        for job_id in ids:
            del self._ids[job_id]
        self._due.difference_update(ids)
        if not self._due:
            self.has_due_ids.clear()


def count_results(found: EndedVideos) -> int:
    return len(found["ended"]) + len(found["missing"])
