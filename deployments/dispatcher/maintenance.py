"""Run a dispatcher's periodic background tasks.

The tasks requeue abandoned jobs, delete expired data, deliver webhooks, record revoked keys, and tell autoscaling how much work is pending.
"""

import asyncio
import math
import time
from collections.abc import Awaitable, Callable
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress

from aiprod_components.errors import StorageFullError, StoreRefusedError
from aiprod_components.kernels.freed_memory import return_freed_memory
from deployments.autoscaling.publisher import LiveWorkPublisher
from deployments.config.settings import ApiArgs, DispatcherConfig
from deployments.dispatcher.clock_watch import ClockWatch
from deployments.dispatcher.known_stages import KnownStages
from deployments.dispatcher.stranded import StrandedJobs
from deployments.dispatcher.telemetry import DispatcherTelemetry
from deployments.dispatcher.webhooks import WebhookDeliverer
from deployments.head.cluster import Cluster
from deployments.jobs.db.threads import in_database_thread
from deployments.jobs.inputs import index_earlier_jobs
from deployments.outgoing import Outgoing
from deployments.results.erasure import Eraser
from deployments.storage.stores import Storage
from deployments.storage.threads import in_store_thread
from deployments.telemetry.logs import logger

# The intervals of the periodic tasks.
REAP_SECONDS = 2.0  # take back jobs whose leases have expired
SWEEP_SECONDS = 30.0  # delete expired data, and fail jobs that no dispatcher can run
DELIVERY_SECONDS = 1.0  # deliver webhooks
REVOCATION_SECONDS = 10.0  # copy revocations of API keys between the database and the artifact store
REVOCATION_RETRY_SECONDS = 600.0  # the pause after the store has refused to record a revocation
ORPHAN_CLEANUP_SECONDS = 3600.0  # delete files that no database row refers to
PUBLISHING_SECONDS = 1.0  # publish the pending work for autoscaling; this is the minimum interval

# To publish the pending work, a dispatcher reads the whole job queue, which is slow if the queue is long. So the interval
# grows to PUBLISHING_PAUSE_FACTOR times the duration of the last publishing, up to MAX_PUBLISHING_PAUSE_SECONDS.
# That maximum is well below the autoscaling setting `stale_seconds`, the age at which published figures are ignored.
PUBLISHING_PAUSE_FACTOR = 30
MAX_PUBLISHING_PAUSE_SECONDS = 6.0

DELIVERY_RETENTION_SECONDS = 7 * 86_400.0  # how long the records of webhook deliveries are stored

log = logger(__name__)

PeriodicTask = tuple[Callable[[], Awaitable[object]], float]  # a periodic task, and its interval in seconds


class Maintenance:
    """Holds the periodic tasks. All dispatchers run the same tasks, so a task may find that its work is already done."""

    def __init__(self, args: ApiArgs, storage: Storage, telemetry: DispatcherTelemetry, *, cluster: Cluster, stages: KnownStages) -> None:
        self._args = args
        self._storage = storage
        self._telemetry = telemetry
        self._stages = stages
        self._eraser = Eraser(storage)
        self.clock = ClockWatch(storage.database, storage.leftovers.read_clock)
        self._revocations = storage.revocations
        self._revocations_paused_until = 0.0
        families = [family.name for family in args.families]
        self._stranded = StrandedJobs(storage, configured=families)
        self._deliverer = WebhookDeliverer(storage.outbox, Outgoing(args.outgoing), storage.webhook_secret, telemetry.delivered)
        self._publisher = LiveWorkPublisher(storage.live, families, cluster.publish_work)
        # Publishing has its own thread, because it blocks while Ray's head is down.
        self._publishing = ThreadPoolExecutor(1, "live-work")
        self._had_database_outage = False  # whether the last `reap` failed to reach the database
        self._clock_offset = math.inf  # of the database's clock from the monotonic one, at the last `reap`
        # The dispatcher keeps these two attributes up to date.
        self.config = DispatcherConfig()
        self.is_draining = False  # whether `aiprod drain` has told the dispatcher to claim no more jobs

    @property
    def rounds(self) -> tuple[PeriodicTask, ...]:
        """Return the methods to call periodically, each with its interval in seconds."""
        return (
            (self.reap, REAP_SECONDS),
            (self.sweep, SWEEP_SECONDS),
            (self._deliverer.deliver_due, DELIVERY_SECONDS),
            (self.fail_stranded, SWEEP_SECONDS),
            (self.synchronize_revocations, REVOCATION_SECONDS),
            (self.clear, ORPHAN_CLEANUP_SECONDS),
            (self.publish, PUBLISHING_SECONDS),
        )

    async def reap(self) -> None:
        """Take back the jobs of dispatchers whose leases have expired."""
        had_outage = self._had_database_outage
        self._had_database_outage = True  # stays set if one of the next lines raises
        lease_seconds = self.config.lease_seconds
        earlier_offset = self._clock_offset
        self._clock_offset = await in_database_thread(self._storage.leftovers.read_clock) - time.monotonic()
        # During a database outage, perhaps no dispatcher could renew its leases. A step of the clock ends them all early.
        # In both cases, give the dispatchers one lease period to renew them.
        if had_outage or self._clock_offset - earlier_offset > lease_seconds / 3:
            await asyncio.sleep(lease_seconds)
        await in_database_thread(self._storage.jobs.shorten_leases, lease_seconds)
        self._telemetry.reaped(await in_database_thread(self._storage.jobs.reap, self.config.max_attempts))
        self._had_database_outage = False

    async def fail_stranded(self) -> None:
        """Fail the queued jobs that no dispatcher has been able to take for too long."""
        if not self.is_draining and not await in_database_thread(self.clock.is_ahead):
            self._telemetry.stranded(await in_store_thread(self._stranded.fail_overdue, self._stages.now, self.config, seconds=None))
            self._telemetry.create_stranded_series(self._stranded.unserved)

    async def sweep(self) -> None:
        """Remove expired videos, the step results beyond the cache's size, and old records."""
        await in_store_thread(self._sweep, seconds=None)

    async def synchronize_revocations(self) -> None:
        """Record revoked keys in the store. After a refusal, which an operator must mend, wait long instead of filling the log."""
        if time.monotonic() < self._revocations_paused_until:
            return
        try:
            await in_store_thread(self._revocations.synchronize, seconds=None)
        except StorageFullError, StoreRefusedError:
            self._revocations_paused_until = time.monotonic() + REVOCATION_RETRY_SECONDS
            raise

    async def publish(self) -> None:
        """Publish the pending work for autoscaling."""
        if not self.is_draining:  # else the work in the table is another cluster's, and no reason to start replicas here
            began = time.monotonic()
            shared_apps = self._stages.now.shared_apps
            await asyncio.get_running_loop().run_in_executor(self._publishing, self._publisher.publish, shared_apps)
            # It reads the whole queue, so a long one is read less often.
            pause = min(PUBLISHING_PAUSE_FACTOR * (time.monotonic() - began), MAX_PUBLISHING_PAUSE_SECONDS)
            await asyncio.sleep(pause - PUBLISHING_SECONDS)

    async def clear(self) -> None:
        """Remove what batches have left, and files that no row names: a process died between the two, or a step's report was lost."""
        if not await in_database_thread(self.clock.is_ahead):
            await in_store_thread(self._eraser.delete_orphans, seconds=None)

    def _sweep(self) -> None:
        self._storage.database.check_identity()
        if self.clock.is_ahead():
            self._eraser.evict(max_bytes=self._args.cache.max_bytes)
            self.empty_database_log()
            return
        self._eraser.sweep(max_bytes=self._args.cache.max_bytes)  # first: on a full disk it frees space for the others' writes
        self._storage.database.run_deletion(self._storage.outbox.purge, DELIVERY_RETENTION_SECONDS)
        self._storage.database.run_deletion(self._storage.ended.purge, self._args.analytics.kept_days)
        self._storage.database.run_deletion(self._storage.audit_log.purge, self._args.analytics.kept_days)
        self.empty_database_log()
        if (backups := self._storage.database.backups) is not None:
            backups.sweep()
        with suppress(StorageFullError):
            self._storage.outbox.redate()
            index_earlier_jobs(self._storage.database)
        return_freed_memory()  # or each thread's arena of malloc would keep the most that it has ever held

    def empty_database_log(self) -> None:
        """Clear what any process has deleted from SQLite's write-ahead log."""
        if (space := self._storage.database.space) is not None:
            space.empty_log()
