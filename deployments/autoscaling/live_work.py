"""Tell the autoscaler how much work the queued and running jobs still need.

This "live work" is measured in seconds for each deployment. Dispatchers write it to Ray's key-value store, one record
for each Serve application. The autoscaling policy reads the record in Serve's controller.

A record names a deployment of its own application plainly, such as `denoiser`. If the same jobs also need a deployment
of another application, the record names it APPLICATION.DEPLOYMENT.

The controller has no access to the database. It imports this module, so import neither torch nor the pipelines here.
"""

import json
import time
from collections.abc import Callable, Mapping
from concurrent.futures import Future, ThreadPoolExecutor
from typing import NamedTuple

from deployments.messages import head_store
from deployments.telemetry.logs import logger

log = logger(__name__)


class JobGroup(NamedTuple):
    """Describes jobs that still need the same stages."""

    jobs: float  # the number of jobs
    seconds: Mapping[str, float]  # for each stage, the seconds of work that these jobs still need in total
    horizon: float = 0.0  # for the jobs of a batch, the seconds from now in which they should be done; 0 for other jobs


LiveWork = tuple[JobGroup, ...]  # each job is in exactly one group; a stage that no job needs does not appear


def to_text(work: LiveWork, *, at: float) -> str:
    """Serialize a record as JSON. The time `at` makes each write differ, so a reader can tell that the record is fresh."""
    groups = [[jobs, {stage: round(total, 3) for stage, total in seconds.items()}, horizon] for jobs, seconds, horizon in work]
    return json.dumps({"at": at, "work": groups})


def from_text(text: str | bytes) -> LiveWork:
    return tuple(JobGroup(*each) for each in json.loads(text)["work"])


def _key(application: str) -> str:
    return f"live_work/{application}"


def write_live_work(application: str, work: LiveWork) -> None:
    """Replace an application's record. Blocks: call it in a thread."""
    head_store.put(_key(application), to_text(work, at=time.time()))


def read_live_work(application: str) -> bytes | None:
    return head_store.get(_key(application))


class LiveWorkReader:
    """Reads the record of one application in a thread of its own, so that `read` never blocks."""

    def __init__(
        self, application: str, *, period: float, stale_after: float, fetch: Callable[[str], bytes | None] = read_live_work
    ) -> None:
        self._application = application
        self._period = period
        self._stale_after = stale_after
        self._fetch = fetch
        self._thread = ThreadPoolExecutor(1, f"live-work-{application}")  # ends with this object
        self._fetching: Future[None] | None = None
        self._fetch_at = 0.0
        self._text: bytes | None = None
        self._latest: LiveWork | None = None
        self._changed_at = 0.0  # by this process's clock, since clocks of two machines differ
        self._is_failing = False

    def read(self) -> LiveWork | None:
        """Return the latest record, or None if it has not changed for `stale_after` seconds."""
        now = time.monotonic()
        if now >= self._fetch_at and (self._fetching is None or self._fetching.done()):
            self._fetch_at, self._fetching = now + self._period, self._thread.submit(self._update)
        return None if now - self._changed_at > self._stale_after else self._latest

    def _update(self) -> None:
        try:
            text = self._fetch(self._application)
            if text is not None and text != self._text:
                self._latest, self._text, self._changed_at = from_text(text), text, time.monotonic()
            self._is_failing = False
        except Exception:
            if not self._is_failing:  # log once; the next try follows in a second
                log.warning(
                    "live work of %s cannot be read; its stages scale by ongoing requests meanwhile", self._application, exc_info=True
                )
            self._is_failing = True
