"""Delete a job on its remote server once it is not needed: AIPROD has stored its video, or AIPROD's job failed or was cancelled.

Until then, the video must stay on the server: if an AIPROD process dies, the next attempt downloads the video again.
"""

import logging
import time
from collections.abc import Callable
from threading import Thread

from aiprod_components.architectures.remote.client import EngineClient, Job
from aiprod_components.architectures.remote.overlaps import Overlaps
from aiprod_components.errors import EngineError

log = logging.getLogger(__name__)

# Retries back off exponentially, from the first pause to the longest one, both in seconds. All tries take two hours.
FIRST_PAUSE_SECONDS = 0.25
MAX_PAUSE_SECONDS = 30.0
MAX_TRIES = 240


class Deleter:
    """Deletes a job as soon as `may_delete()` is true. Retries run in a daemon thread for each job."""

    def __init__(self, client: EngineClient, overlaps: Overlaps | None) -> None:
        self._client = client
        self._overlaps = overlaps

    def delete(self, job: Job, *, may_delete: Callable[[], bool]) -> None:
        if not (may_delete() and self._try_delete(job)):
            Thread(target=self._retry, args=(job, may_delete), name="deleting", daemon=True).start()

    def _retry(self, job: Job, may_delete: Callable[[], bool]) -> None:
        """Retry with backoff, until `may_delete()` has become true and the deletion is settled, or the tries run out."""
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
            ran_alone = self._overlaps is None or self._overlaps.ran_alone(job.server, job.id, after=job.after)
            if ran_alone is None:  # not known yet, so try again later
                return False
            if not ran_alone:  # a job that overlapped with another must stay, as evidence (see `overlaps.py`)
                return True
            return self._client.delete(job.server, job.id)
        except EngineError as error:
            log.warning("job %s stays on %s: %s", job.id, job.server, error.message)
            return True
