"""what every dispatcher does beside its jobs: remove what has expired, deliver webhooks, publish the live work for autoscaling"""

import asyncio
import time
from collections.abc import Awaitable, Callable, Sequence
from concurrent.futures import ThreadPoolExecutor

from aiprod_components.errors import UnavailableError
from deployments.autoscaling.publisher import LiveWorkPublisher
from deployments.config.settings import ApiArgs, DispatcherConfig
from deployments.dispatcher.job_files import JobFiles
from deployments.dispatcher.telemetry import DispatcherTelemetry
from deployments.dispatcher.webhooks import Deliverer
from deployments.jobs.step_index import STEPS
from deployments.jobs.threads import in_database_thread
from deployments.outgoing import Outgoing
from deployments.storage.artifacts import BATCH_FILES, batch_file_key
from deployments.storage.threads import in_store_thread
from deployments.telemetry.logs import logger

REAP_SECONDS, SWEEP_SECONDS, DELIVERY_SECONDS, CLEARING_SECONDS, PUBLISHING_SECONDS = 2.0, 30.0, 1.0, 3600.0, 1.0
PUBLISHING_PAUSES, LONGEST_PAUSE = 30, 6.0  # times as long as it took; seconds, well below the `stale_seconds` of autoscaling
AT_ONCE = 200
IN_USE_SECONDS = 600.0  # a step that was used within them is not removed: a job may be reading it
DELIVERIES_KEPT_SECONDS = 7 * 86_400.0

log = logger(__name__)

Round = tuple[Callable[[], Awaitable[object]], float]


class Maintenance:
    """All dispatchers do the same: what another has removed already is no error."""

    def __init__(self, args: ApiArgs, files: JobFiles, telemetry: DispatcherTelemetry) -> None:
        self._args, self._files, self._telemetry = args, files, telemetry
        self._storage = storage = files.storage
        self._unowned: set[str] = set()
        self._deliverer = Deliverer(storage.outbox, Outgoing(args.outgoing), storage.webhook_secret, telemetry.delivered)
        self._publisher = LiveWorkPublisher(storage.live, [family.name for family in args.families])
        self._publishing = ThreadPoolExecutor(1, "live-work")  # of its own: it waits for a lost head until there is a new one
        self._was_cut_off = False
        self.config, self.is_draining = DispatcherConfig(), False

    @property
    def rounds(self) -> tuple[Round, ...]:
        """The methods to call again and again, and the seconds between two calls."""
        rounds = (self.reap, REAP_SECONDS), (self.sweep, SWEEP_SECONDS), (self._deliverer.deliver_due, DELIVERY_SECONDS)
        return (*rounds, (self.clear, CLEARING_SECONDS), (self.publish, PUBLISHING_SECONDS))

    async def reap(self) -> None:
        """Take back the jobs of dispatchers whose leases have expired."""
        if self._was_cut_off:  # perhaps all dispatchers were, and none could renew its leases: give them the time
            await in_database_thread(self._storage.jobs.counts)
            await asyncio.sleep(self.config.lease_seconds)
        self._was_cut_off = True
        self._telemetry.reaped(await in_database_thread(self._storage.jobs.reap, self.config.max_attempts))
        self._was_cut_off = False

    async def sweep(self) -> None:
        """Remove expired videos, the step results beyond the cache's size, and old records."""
        await in_store_thread(self._sweep, seconds=None)

    async def publish(self) -> None:
        if not self.is_draining:  # else the work in the table is another cluster's, and no reason to start replicas here
            began = time.monotonic()
            await asyncio.get_running_loop().run_in_executor(self._publishing, self._publisher.publish)
            # It reads the whole queue, so a long one is read less often.
            await asyncio.sleep(min(PUBLISHING_PAUSES * (time.monotonic() - began), LONGEST_PAUSE) - PUBLISHING_SECONDS)

    async def clear(self) -> None:
        """Remove what batches have left, and files that no row names: a process died between the two, or a step's report was lost."""
        await in_store_thread(self._clear, seconds=None)

    def _clear(self) -> None:
        artifacts, before = self._storage.artifacts, self._unowned
        gone = _among(artifacts.folders("videos"), lambda names: self._storage.jobs.changed(dict.fromkeys(names, 0)).gone)
        videos = {f"videos/{name}" for name in gone}
        steps = _among(artifacts.keys_under(STEPS), self._storage.kept.unnamed)
        loose = steps | self._clear_batches()
        # Only what was unnamed an hour ago as well: an upload is there a moment before its job, and a step before its report.
        for folder in videos & before:
            artifacts.delete_under(folder)
        artifacts.delete(*(loose & before))
        self._unowned = (videos | loose) - before

    def _clear_batches(self) -> set[str]:
        """Remove old batches and expired files. Return the keys of the files that have no row."""
        storage = self._storage
        storage.batches.purge()
        storage.artifacts.delete(*map(batch_file_key, storage.files.purge()))
        ids = [key.rpartition("/")[2] for key in storage.artifacts.keys_under(BATCH_FILES)]
        return set(map(batch_file_key, _among(ids, storage.files.unnamed)))

    def _sweep(self) -> None:
        storage = self._storage
        storage.outbox.purge(DELIVERIES_KEPT_SECONDS)
        storage.ended.purge(self._args.analytics.kept_days)
        for job in storage.jobs.expired(AT_ONCE):
            try:
                self._files.remove(job)
                storage.jobs.purge([job.id])
            except UnavailableError:
                raise  # each of the others would wait as long
            except Exception:
                # One job that cannot be removed must not keep the others.
                log.exception("job %s has expired, and its files could not be removed yet", job.id)
        for step in storage.kept.least_used(self._args.cache.max_bytes, AT_ONCE, IN_USE_SECONDS):
            # First the index: a job that finds it there may read it.
            storage.kept.forget(step.scope, [step.identity])
            storage.artifacts.delete(step.location)


def _among(names: Sequence[str], unowned: Callable[[Sequence[str]], set[str]]) -> set[str]:
    """Return the names that nobody owns. Asks the database about AT_ONCE names at a time."""
    return {name for start in range(0, len(names), AT_ONCE) for name in unowned(names[start : start + AT_ONCE])}
