"""Keep jobs apart on a server that can swap the results of jobs that overlap.

The server's list of jobs decides, since it also has those of cancelled calls, ended replicas and other clients. A job begins when all
listed ones have ended. A replica and its successor can see that at the same moment, so a result counts only if the list shows that its
job ran alone.
"""

import math
import random
import time

from aiprod_components.architectures.remote.client import EngineClient

CLOCK_SECONDS = 1.0  # the list has its times in whole seconds
NO_JOB = "-"


class Overlaps:
    """Shared by the threads of a replica."""

    def __init__(self, client: EngineClient) -> None:
        self._client = client
        self._checked: dict[str, str] = {}  # server -> the newest job that this replica has found to have run alone

    def idle_after(self, server: str) -> str | None:
        """Return the id of an idle server's newest job, or NO_JOB. None: it is busy or away."""
        newest = self._newest_if_idle(server)
        if newest in (None, self._checked.get(server)):
            return newest
        # Whoever waits for that job would take one that begins in the second of its end for an overlap. The random part keeps two
        # replicas from asking at the same moment.
        time.sleep(CLOCK_SECONDS * random.uniform(1, 2))
        return newest

    def is_still_idle(self, server: str, *, after: str) -> bool:
        """Return whether no job has begun since `idle_after`. Ask the server at once after it."""
        return self._newest_if_idle(server) == after

    def ran_alone(self, server: str, id: str, *, after: str) -> bool | None:
        """Return whether an ended job had its server to itself; None: there is no answer now. `after` is what `idle_after` returned."""
        if (jobs := self._client.list_newest(server)) is None:
            return None
        ids = [NO_JOB, *(job.id for job in jobs)]
        if id not in ids or ids[ids.index(id) - 1] != after:
            return False
        own, *later = jobs[ids.index(id) - 1 :]
        ended_at = math.inf if own.completed_at is None else own.completed_at  # the end of a failed job is not listed
        if any(job.created_at <= ended_at for job in later):
            return False
        self._checked[server] = id
        return True

    def _newest_if_idle(self, server: str) -> str | None:
        jobs = self._client.list_newest(server)
        if jobs is None or not all(job.has_ended for job in jobs):
            return None
        return jobs[-1].id if jobs else NO_JOB
