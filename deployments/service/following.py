"""Follow many jobs to their ends, with one query for all of them. Neither progress nor previews are read."""

import asyncio
import math
import re
import time
from collections.abc import Sequence
from dataclasses import dataclass
from typing import Any

from aiprod_components.errors import InvalidRequestError
from deployments.jobs.store import JobStore
from deployments.jobs.threads import in_database_thread
from deployments.service.answers import video_object
from deployments.service.reading.body import Body

MOST_IN_FLIGHT = 1000  # ids of one HTTP request; results that one gRPC stream may owe its client
MOST_ANSWERED = 100  # videos in one answer: gRPC clients take 4 MB
LONGEST_ID = 128
SHORTEST_PAUSE, LONGEST_PAUSE = 0.25, 2.0  # seconds between two looks
SHARE = 0.1  # of the time since the last end, by which the next one may be seen late
REST = 10  # times as long as a look took: followers of a busy database look less often
VIDEO_ID = re.compile(r"video_\w{32}", re.ASCII)


@dataclass(frozen=True)
class Ended:
    """Video objects with a final status, and the ids of which the tenant has no video."""

    videos: list[dict[str, Any]]
    missing: list[str]

    def __len__(self) -> int:
        return len(self.videos) + len(self.missing)


class Followed:
    """The jobs of one tenant that one call follows. Each is reported once, and then forgotten."""

    def __init__(self, jobs: JobStore, tenant: str) -> None:
        self._jobs, self._tenant = jobs, tenant
        self._ids: dict[str, None] = {}  # in the order of their arrival
        self._look_at = self._last_end = time.monotonic()

    def __len__(self) -> int:
        return len(self._ids)

    def add(self, ids: Sequence[str]) -> None:
        """Raises InvalidRequestError."""
        if not 1 <= len(ids) <= MOST_IN_FLIGHT:
            raise InvalidRequestError(
                f"ids must have 1 to {MOST_IN_FLIGHT} ids, got {len(ids)}; send more when some have ended", field="ids"
            )
        if len(longest := max(ids, key=len)) > LONGEST_ID:
            raise InvalidRequestError(f"ids has a text of {len(longest)} characters; send ids such as video_0123…", field="ids")
        self._ids |= dict.fromkeys(ids)
        self._look_at = min(self._look_at, time.monotonic() + SHORTEST_PAUSE)

    @property
    def pause(self) -> float:
        """The seconds until the next look; infinite without jobs."""
        return max(self._look_at - time.monotonic(), 0.0) if self._ids else math.inf

    async def look(self) -> Ended:
        """Return up to MOST_ANSWERED jobs that have ended, and those that do not exist."""
        began, ids = time.monotonic(), [each for each in self._ids if VIDEO_ID.fullmatch(each)]
        jobs, known = await in_database_thread(self._jobs.ended_among, self._tenant, ids, MOST_ANSWERED)
        ended = Ended([video_object(job, position=None) for job in jobs], [each for each in self._ids if each not in known])
        for each in (*(job.id for job in jobs), *ended.missing):
            del self._ids[each]
        now = time.monotonic()
        if ended:
            self._last_end = now
        pause = min(max(SHORTEST_PAUSE, SHARE * (now - self._last_end), REST * (now - began)), LONGEST_PAUSE)
        self._look_at = now + (pause if self._ids and len(jobs) < MOST_ANSWERED else 0.0)
        return ended

    async def wait(self, seconds: float) -> Ended:
        """Look until a job has ended, for so many seconds at most."""
        until = time.monotonic() + seconds
        while True:
            await asyncio.sleep(min(self.pause, until - time.monotonic()))
            if (ended := await self.look()) or time.monotonic() >= until:
                return ended


def read_ids(body: Body) -> list[str]:
    """Return the ids of a JSON body. Raises InvalidRequestError."""
    ids = body.fields.get("ids")
    if not body.is_json or not isinstance(ids, list) or not all(isinstance(each, str) for each in ids):
        raise InvalidRequestError(f'ids must be a list of texts, got {str(ids)[:60]}; send JSON: {{"ids": ["video_0123…"]}}', field="ids")
    if unknown := sorted(body.fields.keys() - {"ids"}):
        raise InvalidRequestError(f"{unknown[0][:60]} is not a field of this body; send ids alone", field=unknown[0][:60])
    return ids
