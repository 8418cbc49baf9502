"""Keep jobs apart on a server that can swap the results of jobs that overlap.

The server's list of jobs decides, since it also has those of cancelled calls, ended replicas and other clients. A job begins when all
listed ones have ended. A replica and its successor can see that at the same moment, so a result counts only if the list shows that its
job ran alone. Only such a job may be deleted: any other is the sign by which its neighbour learns of the overlap.
"""

import math
import random
import time
from collections import deque

from aiprod_components.architectures.remote.client import MAX_LISTED, EngineClient

CLOCK_SECONDS = 1.0  # the list has its times in whole seconds
NO_JOB = "-"  # stands before the oldest job


class Overlaps:
    """Shared by the threads of a replica."""

    def __init__(self, client: EngineClient) -> None:
        self._client = client
        self._checked: dict[str, set[str]] = {}  # server -> the newest job that was found to have run alone, and those before it
        self._alone = deque[tuple[str, str]](maxlen=MAX_LISTED)  # server and id

    def idle_after(self, server: str) -> str | None:
        """Return the ids that an idle server lists, joined by commas. None: it is busy or away.

        All are needed, since the newest ones may be deleted while the next job runs.
        """
        if (ids := self._ids_if_idle(server)) is None:
            return None
        if ids[-1] not in self._checked.get(server, ()):
            # Whoever waits for that job would take one that begins in the second of its end for an overlap. The random part keeps two
            # replicas from asking at the same moment.
            time.sleep(CLOCK_SECONDS * random.uniform(1, 2))
        return ",".join(ids[-MAX_LISTED:])

    def is_still_idle(self, server: str, *, after: str) -> bool:
        """Return whether no job has begun since `idle_after`. Ask the server at once after it."""
        ids = self._ids_if_idle(server)
        return ids is not None and ids[-1] in after.split(",")

    def ran_alone(self, server: str, id: str, *, after: str) -> bool | None:
        """Return whether a job had its server to itself; None: it runs, or there is no answer now. `after` is from `idle_after`."""
        if (server, id) in self._alone:
            return True
        if (jobs := self._client.list_newest(server)) is None:
            return None
        ids, earlier = [NO_JOB, *(job.id for job in jobs)], after.split(",")
        if id not in ids or ids[ids.index(id) - 1] not in earlier:
            return False
        own, *later = jobs[ids.index(id) - 1 :]
        if not own.has_ended:
            return None
        ended_at = math.inf if own.completed_at is None else own.completed_at  # the end of a failed job is not listed
        if any(job.created_at <= ended_at for job in later):
            return False
        self._checked[server] = {*earlier, id}
        self._alone.append((server, id))
        return True

    def _ids_if_idle(self, server: str) -> list[str] | None:
        jobs = self._client.list_newest(server)
        if jobs is None or not all(job.has_ended for job in jobs):
            return None
        return [NO_JOB, *(job.id for job in jobs)]
