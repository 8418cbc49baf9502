"""Delete a job from the remote server that has made a video for AIPROD, once that job is no longer needed.

That is when AIPROD's own job has ended: its video is stored, or it has failed or was cancelled. Until then, the video
must stay on the remote server. If an AIPROD process dies, the next attempt downloads the video again.
"""

import logging
import time
from collections.abc import Callable
from threading import Thread

from aiprod_components.architectures.remote.client import EngineClient, Job
from aiprod_components.architectures.remote.overlaps import Overlaps
from aiprod_components.errors import EngineError

log = logging.getLogger(__name__)

# The pause between tries doubles each time, from the first pause up to the max. All tries together take two hours.
FIRST_PAUSE_SECONDS = 0.25
MAX_PAUSE_SECONDS = 30.0
MAX_TRIES = 240


class Deleter:
    """Deletes jobs from remote servers. Each job's retries run in a daemon thread.

    Two jobs "overlap" if they run on one server at the same time. Some servers then swap their videos. For such a server,
    `overlaps` detects this from the server's job list. Deleting one of the two jobs would make the other seem to have
    run alone, and its wrong video would be accepted. So a job that overlapped is never deleted.
    """

    def __init__(self, client: EngineClient, overlaps: Overlaps | None) -> None:
        self._client = client
        self._overlaps = overlaps

    def delete(self, job: Job, *, may_delete: Callable[[], bool]) -> None:
        """Delete a remote job, now or later. `may_delete()` returns whether AIPROD's own job has ended."""
        if not (may_delete() and self._try_delete(job)):
            Thread(target=self._retry, args=(job, may_delete), name="deleting", daemon=True).start()

    def _retry(self, job: Job, may_delete: Callable[[], bool]) -> None:
        """Wait until `may_delete()` is true, then retry the deletion until no retry is needed. Give up after MAX_TRIES pauses."""
        is_due = False
        for tries in range(MAX_TRIES):
            time.sleep(min(FIRST_PAUSE_SECONDS * 2**tries, MAX_PAUSE_SECONDS))
            is_due = is_due or may_delete()
            if is_due and self._try_delete(job):
                return
        if is_due:
            log.warning("job %s stays on %s, which has not let it be deleted", job.id, job.server)

    def _try_delete(self, job: Job) -> bool:
        """Try to delete a job. Return True if no retry is needed: the job is deleted, or it must stay on the server."""
        try:
            ran_alone = self._overlaps is None or self._overlaps.ran_alone(job.server, job.id, earlier_ids=job.earlier_ids)
            if ran_alone is None:  # the job still runs, or the server does not respond
                return False
            if not ran_alone:  # it overlapped another job, so it stays in the server's job list
                return True
            return self._client.delete(job.server, job.id)
        except EngineError as error:
            log.warning("job %s stays on %s: %s", job.id, job.server, error.message)
            return True
