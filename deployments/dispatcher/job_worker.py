"""Run a claimed job's plan, retry transient errors, and write the outcome to the database: completed, failed or requeued."""

import asyncio
import time
from collections.abc import Callable, Mapping
from contextlib import ExitStack, suppress
from functools import partial

from ray.exceptions import RayError
from ray.serve.exceptions import RayServeException
from ray.serve.handle import DeploymentHandle

from aiprod_components.errors import (
    AiprodError,
    InvalidRequestError,
    NotReadyError,
    UnavailableError,
    WeightsChangedError,
)
from aiprod_components.families.base import Family
from aiprod_components.stages import stages_of
from deployments.config.defaults import MODERATOR
from deployments.config.settings import ApiArgs, DispatcherConfig
from deployments.dispatcher.attempt import Attempt, State
from deployments.dispatcher.job_planner import plan_job
from deployments.dispatcher.job_run import JobRun
from deployments.dispatcher.known_stages import KnownStages
from deployments.dispatcher.known_weights import KnownWeights, stage_to_ask
from deployments.dispatcher.retry_rules import retry_after
from deployments.dispatcher.telemetry import DispatcherTelemetry
from deployments.failures import Failure, failure_of, is_transient
from deployments.head.cluster import Cluster
from deployments.head.own_replica import replica_id
from deployments.jobs.db.threads import in_database_thread
from deployments.jobs.records import Claim, Job
from deployments.jobs.spans import claim_fields, record_planning
from deployments.messages.weights import WeightFingerprints
from deployments.results.index import CachedResult
from deployments.results.reports import index_or_discard_results
from deployments.scheduling.batch_gates import BatchGates
from deployments.scheduling.job_priority import JobClass
from deployments.server_events import JobEnded, send_event
from deployments.service.parsing.body import MAX_BYTES
from deployments.service.upload_budget import UploadBudget
from deployments.storage.stores import Storage
from deployments.storage.threads import in_store_thread
from deployments.telemetry.logs import log_context, logger

log = logger(__name__)

RETRY_SECONDS = 1.0  # the pause before a dispatcher retries a failed database write, or a failed iteration of its claim loop
# The max total size of the uploads that running jobs hold in memory. A job whose uploads do not fit waits in the queue.
UPLOAD_BYTES = 4_000_000_000


class JobWorker:
    """Runs the jobs that one dispatcher has claimed.

    `on_settled` is called at the end of an attempt, once the database has accepted or refused the attempt's outcome.
    """

    def __init__(
        self,
        args: ApiArgs,
        families: Mapping[str, Family],
        storage: Storage,
        *,
        cluster: Cluster,
        stages: KnownStages,
        moderator: DeploymentHandle | None,
        telemetry: DispatcherTelemetry,
        on_settled: Callable[[Attempt], None],
    ) -> None:
        self.config = DispatcherConfig()
        self._args = args
        self._families = families
        self._storage = storage
        self._stages = stages
        self._telemetry = telemetry
        self._on_settled = on_settled
        # The moderator is called like a stage, so this mapping is merged into each job's stage handles.
        self._moderator = {} if moderator is None else {MODERATOR: cluster.connect_handle(moderator)}
        # Tracks which weights each family's stages have loaded.
        self._weights = {name: KnownWeights(name, stages_of(family), cluster) for name, family in families.items()}
        # Limits how many calls of batch jobs each stage gets at once, so that interactive jobs find the stage free.
        # A `stage_id` is "FAMILY.STAGE". `stages.now` is the latest known state of the stages: `max_batch_calls` has each stage's
        # limit, and `shared_apps` names the process of each stage that shares one.
        self._gates = BatchGates(
            lambda stage_id: stages.now.max_batch_calls.get(stage_id, 1),
            shared_app_of=lambda stage_id: stages.now.shared_apps.get(stage_id),  # noqa: PLW0108 - `now` changes
        )
        # Batch jobs and interactive jobs each have their own memory budget for uploads, because a batch job holds its
        # uploads while it waits behind interactive jobs. Uploads of up to `small_bytes` are never refused.
        self._upload_budgets = {job_class: UploadBudget(UPLOAD_BYTES, small_bytes=MAX_BYTES) for job_class in JobClass}
        self._replica = replica_id()
        self._started_at = time.time()

    async def work(self, attempt: Attempt) -> None:
        """Make one attempt at a job, with as many tries as the retry rules allow, and record its outcome in the metrics."""
        job = attempt.job
        began = time.time()
        self._telemetry.claimed(job)
        with log_context(**claim_fields(attempt.claim, job.traceparent)), ExitStack() as uploads:
            try:
                while not await self._try(attempt, uploads):
                    pass
            finally:
                attempt.mark_ending()
                await self._count(attempt, began)

    async def _count(self, attempt: Attempt, began: float) -> None:
        """Record the attempt's outcome, as the job's row shows it now, in the metrics and the log."""
        with suppress(UnavailableError):  # while the database is down, skip this rather than prolong the attempt
            now = attempt.settled_job or await in_database_thread(self._storage.jobs.get, attempt.job.id)
            hits = [] if attempt.run is None else attempt.run.hits
            self._telemetry.attempt_ended(attempt.job, now, began, hits=hits, is_lost=attempt.state is State.LOST)
            if now is not None and now.completed_at is not None and attempt.state is not State.LOST:
                error = None if now.error is None else now.error["message"]
                seconds = now.completed_at - (now.started_at or now.created_at)
                log.info("job %s %s in %.1f s%s", now.id, now.status, seconds, "" if error is None else f": {error}")
                send_event(JobEnded(now.id, now.status, seconds, error))

    async def _try(self, attempt: Attempt, uploads: ExitStack) -> bool:
        """Try to make the video. True: the attempt is over, and the job's row says how it ended, unless the claim is lost."""
        try:
            async with attempt.interruptible_calls():
                if (prepared := await self._prepare(attempt, uploads)) is None:
                    return True
                run, cached = prepared
                output = await run.execute(cached)
            for report in run.unrecorded:
                self._telemetry.reported(report)
            await self._settle(attempt, partial(run.finish, output))
        except Exception as error:
            if is_transient(error):
                return await self._try_again(attempt, error)
            if isinstance(error, InvalidRequestError):
                await self._fail(attempt, code=error.code, message=error.message)
            else:
                # A client learns nothing of what was not the request's fault: the message may name the server's folders.
                log.exception("job %s failed", attempt.job.id)
                await self._fail(attempt, code="internal", message="the server failed on this job; its log says why under the job's id")
        return True

    async def _prepare(self, attempt: Attempt, uploads: ExitStack) -> tuple[JobRun, dict[str, CachedResult]] | None:
        """Plan the job and find which results are cached. `uploads` reserves the memory for its media. None: the claim is lost."""
        job = attempt.job
        began = time.time()
        if attempt.run is None:
            handles, weights = await self._find_family(attempt, job.family)
            uploads.close()  # what an earlier try has counted
            count = uploads.enter_context(self._upload_budgets[job.job_class].hold(job.tenant))
            planned = await in_store_thread(
                partial(plan_job, job, args=self._args, families=self._families, storage=self._storage, charge=count)
            )
            for other in planned.plan.other_families:  # their steps name their stages as FAMILY.STAGE
                theirs, their_weights = await self._find_family(attempt, other)
                weights = weights.with_other_family(other, their_weights, stages=theirs)
                handles = {**handles, **{f"{other}.{stage}": handle for stage, handle in theirs.items()}}
            job_cache = await in_store_thread(partial(planned.results, weights, args=self._args, storage=self._storage))
            attempt.run = JobRun(job_cache, attempt.priority, args=self._args, storage=self._storage, handles=handles | self._moderator)
            attempt.run.dispatcher = self._replica
            attempt.run.gates = self._gates if job.job_class is JobClass.BATCH else None
            record_planning(job, began)
        return None if (cached := await in_store_thread(attempt.run.pin)) is None else (attempt.run, cached)

    async def _fail(self, attempt: Attempt, *, code: str, message: str) -> None:
        await self._settle(attempt, partial(self._storage.jobs.fail, attempt.claim, {"code": code, "message": message}, attempt.receipts))

    async def _try_again(self, attempt: Attempt, error: Exception) -> bool:
        """Wait and return False when this attempt goes on; else return the job to the queue, or fail it after its last try."""
        job = attempt.job
        jobs = self._storage.jobs
        was_bystander = attempt.run is not None and attempt.run.was_bystander(error)
        retry = retry_after(
            error, job.job_class, attempt=job.attempt, tries=attempt.failed_tries, config=self.config, was_bystander=was_bystander
        )
        code = error.code if isinstance(error, AiprodError) and failure_of(error) is not Failure.LOSS else "worker_lost"
        for family in (job.family, *(() if attempt.run is None else attempt.run.plan.other_families)):
            self._weights[family].forget()
        if isinstance(error, WeightsChangedError):
            self._weights[error.family or job.family].note_refusal(error)
        if not retry.counts and self._is_overdue(job, pause=retry.seconds):
            await self._fail(attempt, code=code, message=f"the video could not be made in {self.config.max_wait_hours:g} hours: {error}")
            return True
        if job.job_class is JobClass.BATCH and not retry.counts:
            with suppress(UnavailableError):  # the database may be the obstacle
                await in_database_thread(self._storage.batches.note_job_obstacle, job, code, str(error))
        is_last = retry.counts and attempt.workers_lost + 1 >= self.config.max_attempts
        if retry.in_same_attempt and not is_last:
            log.warning("job %s tries again in %.1f s: %s", job.id, retry.seconds, error)
            attempt.failed_tries += 1
            if retry.counts:
                attempt.workers_lost += 1
                if attempt.run is not None:
                    attempt.run.is_suspect |= failure_of(error) is Failure.LOSS
                with suppress(UnavailableError):  # a count that the database misses is no reason to end the attempt
                    await in_database_thread(jobs.count_lost_worker, attempt.claim)
            await asyncio.sleep(retry.seconds)
            return False
        if is_last:
            log.warning("job %s failed in its last try: %s", job.id, error)
        else:
            log.info("job %s requeued for %.1f s: %s", job.id, retry.seconds, error)
        if retry.counts:
            last_error = {"code": code, "message": str(error)}
            await self._settle(attempt, partial(jobs.retry, attempt.claim, last_error, self.config.max_attempts, retry.seconds))
        else:
            await self._settle(attempt, partial(jobs.release, attempt.claim, retry.seconds))
        return True

    def _is_overdue(self, job: Job, *, pause: float) -> bool:
        """Return whether a job's next try would come too late. The time in which the server did not run is not counted."""
        waited = time.time() - max(job.started_at or 0.0, self._started_at)
        return job.job_class is JobClass.INTERACTIVE and waited + pause > self.config.max_wait_hours * 3600

    async def _settle(self, attempt: Attempt, write: Callable[[], Job | None]) -> None:
        """Write how the attempt ended. If the database will never take that, fail the job."""
        attempt.mark_ending()
        claim = attempt.claim
        try:
            attempt.settled_job = await _outlast_outage(claim, write)
        except Exception as error:
            log.exception("job %s: its end cannot be written", claim.id)
            failure = {"code": "internal", "message": f"the result of this job cannot be stored: {_reason(error)}"}
            attempt.settled_job = await _outlast_outage(claim, partial(self._storage.jobs.fail, claim, failure, attempt.job.receipts))
        if attempt.settled_job is None:
            attempt.state = State.LOST
            log.warning("job %s: attempt %d has lost its claim, and its result is discarded", claim.id, claim.attempt)
            if attempt.run is not None and attempt.run.unrecorded:
                with suppress(UnavailableError):  # then its files go with the job
                    await in_store_thread(index_or_discard_results, attempt.run.unrecorded, self._storage)
        self._on_settled(attempt)

    async def _find_family(self, attempt: Attempt, family: str) -> tuple[dict[str, DeploymentHandle], WeightFingerprints]:
        """Return a family's stages and their weights. Raises NotReadyError."""
        try:
            handles = self._stages.handles(family)
            attempt.queried_stage = f"{family}.{stage_to_ask(handles)}"
            return handles, await self._weights[family].fetch(handles)
        except (UnavailableError, RayError, RayServeException) as error:
            raise NotReadyError(f"model {family} is not ready ({type(error).__name__})") from error
        finally:
            attempt.queried_stage = None


async def _outlast_outage(claim: Claim, write: Callable[[], Job | None]) -> Job | None:
    """Repeat a write while the database is away: without it the job can neither fail nor go to another dispatcher."""
    while True:
        try:
            return await in_database_thread(write)
        except Exception as error:
            if not is_transient(error):
                raise
            log_retry(f"job {claim.id}: its end could not be written", error)
        await asyncio.sleep(RETRY_SECONDS)


def _reason(error: Exception) -> str:
    """Say why a write has failed, without the statement and its values."""
    if isinstance(error.__cause__ or error, ValueError):  # JSON has no such numbers
        return "it holds a number that is not finite, such as a score"
    return "the database refuses it, and the server's log says why under the job's id"


def log_retry(what: str, error: Exception) -> None:
    log.error("%s; trying again in %g s: %s", what, RETRY_SECONDS, error, exc_info=not is_transient(error))
