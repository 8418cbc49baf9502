"""Define the Serve deployment that claims jobs from the database, runs their plans on the stages, and records their outcome.

`claim_loop.py` claims the jobs, and `job_worker.py` runs them.
A claim is a lease on a job, which the dispatcher renews with heartbeats. Once a claim is lost, the database refuses
the dispatcher's writes for that job, and the job's calls are cancelled.
"""

import asyncio
import os
import time
from collections.abc import Awaitable, Callable, Coroutine, Mapping, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress
from functools import partial
from typing import Any

from prometheus_client.metrics_core import Metric
from ray.serve.handle import DeploymentHandle

from aiprod_components.errors import UnavailableError
from aiprod_components.plan import split_stage_id
from deployments.batches.feeder import Feeder
from deployments.config.defaults import INGRESS
from deployments.config.families import load_families
from deployments.config.settings import ApiArgs, DispatcherConfig
from deployments.dispatcher.attempt import Attempt, State
from deployments.dispatcher.claim_loop import ClaimLoop
from deployments.dispatcher.job_run import JobRun
from deployments.dispatcher.job_worker import RETRY_SECONDS, JobWorker, log_retry
from deployments.dispatcher.known_stages import KnownStages
from deployments.dispatcher.maintenance import Maintenance
from deployments.dispatcher.stage_load import StageLoad
from deployments.dispatcher.telemetry import DispatcherTelemetry
from deployments.head.cluster import RAY, Cluster
from deployments.head.drain import DrainState
from deployments.head.notices import JobNotifier
from deployments.head.stoppable import UnhealthyAfterShutdown
from deployments.jobs.db.threads import in_database_thread
from deployments.jobs.records import Claim, Job
from deployments.messages.activity import Activity, SentStep
from deployments.messages.orders import Report, Wanted
from deployments.replica.signature import check_provenance
from deployments.results.reports import index_or_discard_results
from deployments.scheduling.job_priority import JobClass, JobPriority
from deployments.service.input_delivery import InputDelivery
from deployments.service.input_videos import InputVideos
from deployments.start_retries import call_with_retries
from deployments.storage.stores import Storage, check_shared_storage, open_storage
from deployments.storage.threads import in_store_thread
from deployments.telemetry.logs import logger
from deployments.telemetry.setup import start_telemetry
from deployments.telemetry.span_export import flush

log = logger(__name__)

POLL_SECONDS = 0.5  # interval between polls of the job queue; `Dispatcher.wake` starts a poll at once
FLUSH_SECONDS = 0.5  # interval between writes of the jobs' progress to the database; a shorter job may have no such write
INPUT_SECONDS = 1.0  # interval between looks for jobs whose awaited videos have ended
SURVEY_SECONDS = 5.0  # interval between surveys, which ask Serve which stages are available
MISSING_STAGE_SURVEY_SECONDS = 1.0  # interval between surveys while some stage is missing
# At shutdown, the max wait for the outcomes of jobs to be written. A write takes milliseconds unless the database is down.
SHUTDOWN_WAIT_SECONDS = 2.0


class Dispatcher(UnhealthyAfterShutdown):
    """Claims and runs jobs. Any number of dispatchers share the job queue.

    The periodic tasks, such as polling the queue, start when Serve first calls `reconfigure`.
    """

    def __init__(self, args: ApiArgs, moderator: DeploymentHandle | None = None, cluster: Cluster = RAY) -> None:
        start_telemetry()
        check_shared_storage(args, machines=cluster.count_machines())
        if args.provenance is not None:
            check_provenance(args.provenance)
        self.storage: Storage = call_with_retries(open_storage, args)
        loaded = call_with_retries(load_families, args)
        self._stages = KnownStages(loaded.families, cluster)
        self._config = DispatcherConfig()
        self.owner = f"{os.uname().nodename}-{os.getpid()}-{os.urandom(4).hex()}"  # names this dispatcher in its claims
        self._attempts: dict[Claim, Attempt] = {}
        self._loops: list[asyncio.Task[None]] = []  # the periodic tasks, except for the heartbeat
        self._heartbeat_task: asyncio.Task[None] | None = None  # renews the claims
        self._heartbeat_thread = ThreadPoolExecutor(1, "heart")  # a dedicated thread, so that claims are renewed whatever else hangs
        self._telemetry = DispatcherTelemetry(self.owner, loaded.families.values())
        self._load = StageLoad()  # measures how busy this dispatcher's jobs keep each stage
        self._ingress = cluster.peer(INGRESS)  # a handle to the ingress, to tell it about ended jobs
        self._notices = JobNotifier(self._tell_ingresses, about="ended jobs")
        self._maintenance = Maintenance(args, self.storage, self._telemetry, cluster=cluster, stages=self._stages)
        self._feeder = Feeder(
            args, loaded, self.storage, self._wake_claims, self._maintenance.clock.is_ahead
        )  # turns the lines of batches into jobs
        self._delivery = InputDelivery(InputVideos(self.storage, loaded.families, args.checks_frames))
        self._job_ended = asyncio.Event()
        self._claims = ClaimLoop(
            self.owner,
            self.storage,
            args.queue,
            stages=lambda: self._stages.now,
            begin=self._begin,
            on_unfinished_batch=self._feeder.note_live_batch,
        )
        self._worker = JobWorker(
            args,
            loaded.families,
            self.storage,
            cluster=cluster,
            stages=self._stages,
            moderator=moderator,
            telemetry=self._telemetry,
            on_settled=self._note_end,
        )

    async def reconfigure(self, user_config: Mapping[str, Any]) -> None:
        """Apply the deployment's `user_config`, and start the loops on the first call. Serve calls this."""
        self._config = DispatcherConfig.model_validate(user_config)
        self._claims.config = self._maintenance.config = self._worker.config = self._config
        if not self._loops:
            # Each entry is a function to call repeatedly, with the pause in seconds between two calls.
            self_paced = (self._claim_due, self._watch, self._feeder.feed, self._deliver_inputs)
            rounds = *((act, 0) for act in self_paced), (self._flush, FLUSH_SECONDS), *self._maintenance.rounds
            self._loops = [asyncio.create_task(self._repeat(act, pause)) for act, pause in rounds]
            self._heartbeat_task = asyncio.create_task(self._repeat(self._beat, 0))
            self._claims.listener.start()
            self._feeder.wake()

    async def wake(self) -> None:
        """Look at the queue now: a job has come."""
        self._claims.wake()

    def _wake_claims(self) -> None:
        self._claims.wake()

    async def report(self, *reports: Report) -> Wanted:
        """Take a stage's messages about the steps of one job."""
        for report in reports:
            self._telemetry.reported(report)
        claim = reports[0].job.claim
        attempt = self._attempts.get(claim)
        if attempt is None or attempt.run is None or attempt.task.cancelling():
            # Nobody works on the job any more, or its dispatcher did not answer: only that one writes about it.
            is_held = await in_database_thread(self.storage.jobs.is_held, claim)
            await in_store_thread(index_or_discard_results, reports, self.storage)
            return Wanted.RESULT if is_held else Wanted.NOTHING
        for report in reports:
            attempt.run.note(report)
        if not attempt.has_reported:
            attempt.has_reported = True
            await self._write({claim: attempt.run})
        if any(report.kept_bytes or report.published for report in reports):
            await in_store_thread(index_or_discard_results, reports, self.storage)
        return Wanted.PREVIEWS if attempt.run.is_watched else Wanted.RESULT

    async def cancel(self, job_id: str) -> bool:
        """Stop the work on a cancelled job and wait until its replicas are free. False: this dispatcher does not work on it."""
        attempts = [attempt for claim, attempt in self._attempts.items() if claim.id == job_id]
        for attempt in attempts:
            if attempt.state is State.WORKING:
                attempt.stop()
        if attempts:
            await asyncio.wait([attempt.task for attempt in attempts])
        return bool(attempts)

    async def is_over(self, job_id: str) -> bool:
        """Return whether a job has ended, or is gone: then nobody wants what a stage still does for it."""
        job = await in_database_thread(self.storage.jobs.get, job_id)
        return job is None or job.completed_at is not None

    async def activity(self) -> Activity:
        """Return the load that the jobs of this dispatcher put on each stage."""
        runs = self._runs().values()
        activity = self._load.measure(run.times for run in runs)
        for run in runs:
            for what, stage_ids in zip(("running", "queued"), run.active_stages(), strict=True):
                for stage_id in stage_ids:
                    family, name = split_stage_id(stage_id, family=run.job.family)
                    stage = activity.setdefault(family, {}).setdefault(name, {})
                    stage[what] = stage.get(what, 0) + 1
        return activity

    async def sent_steps(self, ids: Sequence[str]) -> dict[str, list[SentStep]]:
        """Return the steps so far of those of these jobs that this dispatcher works on."""
        return {run.job.id: run.times.describe() for run in self._runs().values() if run.job.id in ids}

    async def drain_state(self) -> DrainState:
        return DrainState(self._maintenance.is_draining, len(self._attempts))

    async def figures(self) -> list[Metric]:
        return self._telemetry.figures()

    async def check_health(self) -> None:
        await super().check_health()
        if ended := [task for task in (*self._loops, self._heartbeat_task) if task is not None and task.done()]:
            raise RuntimeError(f"the dispatcher's loop has ended: {ended[0]}")

    def __del__(self) -> Coroutine[Any, Any, None] | None:
        """Return all jobs to the queue.

        Serve calls this when it stops the replica, and awaits the result. Python calls it once more, and would not.
        """
        super().__del__()
        if not getattr(self, "_loops", None):
            return None
        loops = self._loops
        self._loops = []
        return self._end(loops)

    async def _end(self, loops: Sequence[asyncio.Task[None]]) -> None:
        self._feeder.stop()
        for task in loops:
            task.cancel()
        await self._claims.stop(SHUTDOWN_WAIT_SECONDS)
        attempts = dict(self._attempts)
        ending = [attempt.task for attempt in attempts.values() if attempt.state is State.ENDING]
        for attempt in attempts.values():
            if attempt.state is not State.ENDING:
                attempt.stop()
        if ending:
            await asyncio.wait(ending, timeout=SHUTDOWN_WAIT_SECONDS)
        for attempt in attempts.values():
            attempt.stop()
        if attempts:
            await asyncio.wait([attempt.task for attempt in attempts.values()])
        with suppress(UnavailableError):  # then their leases expire
            for claim in attempts:
                await in_database_thread(self.storage.jobs.release, claim)
        if self._heartbeat_task is not None:
            self._heartbeat_task.cancel()
        await asyncio.to_thread(flush)
        await asyncio.to_thread(self._maintenance.empty_database_log)

    async def _repeat(self, act: Callable[[], Awaitable[object]], pause: float) -> None:
        while True:
            try:
                await act()
            except Exception as error:  # noqa: BLE001
                # A database that is away for a while must not end the dispatcher; leases run out meanwhile, as they should.
                log_retry(f"{getattr(act, '__name__', act)} failed", error)
                await asyncio.sleep(RETRY_SECONDS)
            if pause:
                await asyncio.sleep(pause)

    async def _claim_due(self) -> None:
        """Claim as many jobs as there are slots for, then wait for a `wake` or POLL_SECONDS."""
        # Noted only while no claim is under way: who is told that this dispatcher drains can rely on its count of jobs.
        is_draining = self._stages.now.is_draining
        if is_draining != self._maintenance.is_draining and not self._claims.running_claims:
            log.warning("the dispatcher %s", "claims no jobs until `aiprod drain --undo`" if is_draining else "claims jobs again")
            self._maintenance.is_draining = self._feeder.is_paused = is_draining
        await self._claims.fill_slots()
        await self._claims.wait(POLL_SECONDS)

    async def _deliver_inputs(self) -> None:
        """Serve the jobs that wait for other videos: every INPUT_SECONDS, and while there are any, also whenever a job ends here."""
        self._job_ended.clear()
        if not await in_database_thread(self.storage.awaited.has_waiting):
            await asyncio.sleep(INPUT_SECONDS)
            return
        failed = await in_store_thread(self._delivery.deliver_due, seconds=None)
        self._telemetry.stranded(failed)
        self._claims.wake()
        if not failed:  # otherwise the jobs that wait for those are due
            with suppress(TimeoutError):
                await asyncio.wait_for(self._job_ended.wait(), INPUT_SECONDS)

    def _begin(self, job: Job, priority: JobPriority) -> None:
        attempt = self._attempts[Claim.of(job)] = Attempt(job, priority, self._worker.work)
        attempt.task.add_done_callback(lambda task: self._leave(attempt.claim))
        if job.job_class is JobClass.BATCH:
            self._feeder.wake()

    def _leave(self, claim: Claim) -> None:
        attempt = self._attempts.pop(claim)
        job = attempt.job
        if attempt.run is not None:
            self._load.keep(attempt.run.times)
        self._claims.free_slot(job)
        if job.job_class is JobClass.BATCH:
            self._feeder.wake()

    def _note_end(self, attempt: Attempt) -> None:
        self._job_ended.set()
        if attempt.settled_job is not None and attempt.settled_job.completed_at is None:
            self._claims.expect_jobs()
        if not self.storage.database.notifies:
            self._notices.send(attempt.claim.id)

    async def _tell_ingresses(self, ids: list[str]) -> None:
        await (await self._ingress.handle()).broadcast("look_at_jobs", ids).results_async()

    def _runs(self) -> dict[Claim, JobRun]:
        return {claim: attempt.run for claim, attempt in self._attempts.items() if attempt.run is not None}

    async def _beat(self) -> None:
        """Renew the leases of all claims, and stop the work on those that are lost."""
        await asyncio.sleep(min(self._config.lease_seconds / 4, 1.0))
        if claims := list(self._attempts):
            beat = partial(self.storage.jobs.heartbeat, claims, self._config.lease_seconds)
            held = await asyncio.get_running_loop().run_in_executor(self._heartbeat_thread, beat)
            for claim in (set(claims) & self._attempts.keys()) - held:
                if (attempt := self._attempts[claim]).state is State.WORKING:
                    attempt.state = State.LOST
                    attempt.stop()

    async def _watch(self) -> None:
        """Look at the cluster, and give back the jobs that wait for a stage which cannot answer."""
        await self._stages.get()
        stages = self._stages.now
        for attempt in self._attempts.values():
            attempt.limit_wait(self._config.max_wait_hours)
            for stage_id in attempt.awaited_stages & stages.down.keys():
                attempt.interrupt_calls(f"stage {stage_id} has no replica: {stages.down[stage_id]}")
        if not self._claims.free_slots():  # then no look at the queue tells of batches, which must still be cancelled and expire
            self._feeder.note_live_batch()
        self._claims.wake()
        await asyncio.sleep(MISSING_STAGE_SURVEY_SECONDS if stages.missing or not stages.families else SURVEY_SECONDS)

    async def _flush(self) -> None:
        before = time.monotonic() - FLUSH_SECONDS
        working = (attempt for attempt in self._attempts.values() if attempt.state is State.WORKING and attempt.began_at < before)
        if dirty := {attempt.claim: attempt.run for attempt in working if attempt.run is not None and attempt.run.is_dirty}:
            await self._write(dirty)

    async def _write(self, runs: Mapping[Claim, JobRun]) -> None:
        """Write the progress of jobs, and learn which of them are watched."""
        for run in runs.values():
            run.is_dirty = False
        watched = await in_database_thread(
            self.storage.jobs.report_all, {claim: (run.progress, run.receipts) for claim, run in runs.items()}
        )
        for claim, run in runs.items():
            run.is_dirty |= claim not in watched
            run.is_watched |= watched.get(claim, False)
