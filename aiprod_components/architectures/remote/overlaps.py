"""Make sure that a job runs alone on a remote server, because some servers mix up the results of concurrent jobs.

The checks use the server's own job list, since that also shows the jobs of cancelled calls, dead replicas and other
clients. A job is started only when all listed jobs have ended. Two replicas, such as an old one and its replacement,
can still find the server idle at the same moment. So a result is accepted only if the list later shows that its job
ran alone.

Two jobs "overlap" if they run at the same time. Neither may then be deleted: the remaining job would seem to have
run alone, and its result would be accepted.
"""

import math
import random
import time
from collections import deque

from aiprod_components.architectures.remote.client import MAX_LISTED_JOBS, EngineClient

CLOCK_SECONDS = 1.0  # the resolution of the times in the job list
NO_JOB = "-"  # a placeholder id that precedes all real ids, so that even an empty list has a last id


class Overlaps:
    """Checks a server's job list for overlaps. All threads of a replica share one instance."""

    def __init__(self, client: EngineClient) -> None:
        self._client = client
        # For each server: the id of the last job that is known to have run alone, and the ids listed before that job.
        self._checked: dict[str, set[str]] = {}
        self._alone = deque[tuple[str, str]](maxlen=MAX_LISTED_JOBS)  # (server, id) of jobs known to have run alone

    def list_if_idle(self, server: str) -> str | None:
        """If the server is idle, return the ids of its jobs, joined by commas. Return None if it is busy or unreachable.

        Pass the result as `earlier_ids` to `is_still_idle` and `ran_alone`. `ran_alone` checks that the new job directly
        follows one of these jobs. The newest id alone would not do, since that job may be deleted while the new job runs.
        """
        if (ids := self._ids_if_idle(server)) is None:
            return None
        if ids[-1] not in self._checked.get(server, ()):
            # The list's times are whole seconds. If the new job started in the second in which the last job ended, the
            # two would seem to overlap, so wait. The jitter keeps two replicas from sending at the same moment.
            time.sleep(CLOCK_SECONDS * random.uniform(1, 2))
        return ",".join(ids[-MAX_LISTED_JOBS:])

    def is_still_idle(self, server: str, *, earlier_ids: str) -> bool:
        """Return whether no job has started since `list_if_idle`. Send the request right after this."""
        ids = self._ids_if_idle(server)
        return ids is not None and ids[-1] in earlier_ids.split(",")

    def ran_alone(self, server: str, id: str, *, earlier_ids: str) -> bool | None:
        """Return whether the job `id` had its server to itself. Return None if it still runs or the server does not respond.

        `earlier_ids` is what `list_if_idle` returned before the job was sent.
        """
        if (server, id) in self._alone:
            return True
        if (jobs := self._client.list_newest(server)) is None:
            return None
        ids = [NO_JOB, *(job.id for job in jobs)]
        earlier = earlier_ids.split(",")
        # The job must directly follow one of the earlier jobs. Otherwise another job has started in between.
        if id not in ids or ids[ids.index(id) - 1] not in earlier:
            return False
        own, *later = jobs[ids.index(id) - 1 :]  # subtract 1: `ids` begins with NO_JOB, and `jobs` does not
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
