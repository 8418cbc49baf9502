"""job table -> a claimed job -> its plan run on the stages -> where its video is, written into its row

A dispatcher claims only as many jobs as it has slots for, and only those whose stages are there, so the others wait in the table.
The jobs of batches have slots of their own, and are claimed only while others could be too.
Heartbeats renew its claims. Once a claim is lost, the database refuses what the dispatcher writes, and the job's calls are cancelled.
"""

import asyncio
import os
import time
from collections import Counter
from collections.abc import Awaitable, Callable, Coroutine, Mapping, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress
from functools import partial
from typing import Any

from prometheus_client.metrics_core import Metric
from ray.exceptions import RayError
from ray.serve.exceptions import RayServeException
from ray.serve.handle import DeploymentHandle

from aiprod_components.errors import InvalidRequestError, ModeratorError, StoreRefusedError, UnavailableError, WeightsChangedError
from aiprod_components.pipelines.first_frame import FIELD as FIRST_FRAME_MODEL
from aiprod_components.plan import split_place
from aiprod_components.stages import stages_of
from deployments.batches.feeder import Feeder
from deployments.config.defaults import INGRESS, MODERATOR
from deployments.config.families import load_families
from deployments.config.settings import ApiArgs, DispatcherConfig
from deployments.dispatcher.attempt import Attempt, State
from deployments.dispatcher.job_files import JobFiles
from deployments.dispatcher.job_run import JobRun
from deployments.dispatcher.known_stages import KnownStages
from deployments.dispatcher.known_weights import KnownWeights, asked_stage
from deployments.dispatcher.maintenance import Maintenance
from deployments.dispatcher.retry_rules import RETRIED, NotReadyError, retry_after
from deployments.dispatcher.telemetry import DispatcherTelemetry
from deployments.head.drain import DrainState
from deployments.head.notices import Notices
from deployments.head.own_replica import replica_id
from deployments.head.peer import Peer, connected
from deployments.jobs.notifications import QUEUED, SURE_SECONDS, Listener
from deployments.jobs.records import Claim, Job
from deployments.jobs.spans import claim_fields, record_assigning
from deployments.jobs.step_index import Kept
from deployments.jobs.threads import in_database_thread
from deployments.messages.orders import Report, Wanted
from deployments.messages.weights import Weights
from deployments.scheduling.places import BatchPlaces
from deployments.stage.signing import check_provenance
from deployments.storage.stores import Storage, check_shared_storage, open_storage
from deployments.storage.threads import in_store_thread
from deployments.telemetry.logs import log_context, logger
from deployments.telemetry.span_export import flush
from deployments.telemetry.starting import start

log = logger(__name__)

POLL_SECONDS = 0.5  # between two looks at the queue when no `wake` comes
FLUSH_SECONDS = 0.5  # between two writes of the jobs' progress; a job that ends sooner writes none
SURVEY_SECONDS, MISSING_SECONDS = 5.0, 1.0  # between two looks at the cluster; while a stage is missing
RETRY_SECONDS = 1.0  # after a loop or a write has failed
LAST_SECONDS = 2.0  # for the ends of jobs that are being written while the dispatcher stops: milliseconds, unless the database is away


class Dispatcher:
    """Works on jobs. Any number of dispatchers share the queue."""

    def __init__(self, args: ApiArgs, moderator: DeploymentHandle | None = None) -> None:
        start()
        check_shared_storage(args)
        if args.provenance is not None:
            check_provenance(args.provenance)
        self._args = args
        self._moderator = {} if moderator is None else {MODERATOR: connected(moderator)}
        self.storage: Storage = open_storage(args)
        loaded = load_families(args)
        self._families = loaded.families
        self.files = JobFiles(args, self._families, self.storage)
        self._weights = {name: KnownWeights(name, stages_of(family)) for name, family in self._families.items()}
        self._stages = KnownStages(self._families)
        self._config = DispatcherConfig()
        self.owner = f"{os.uname().nodename}-{os.getpid()}-{os.urandom(4).hex()}"
        self._attempts: dict[Claim, Attempt] = {}
        self._wake = asyncio.Event()
        self._loops: list[asyncio.Task[None]] = []
        self._heart: asyncio.Task[None] | None = None
        self._heart_thread = ThreadPoolExecutor(1, "heart")  # of its own: whatever else hangs, claims are renewed
        self._telemetry = DispatcherTelemetry(self.owner)
        self._replica, self._ingress = replica_id(), Peer(INGRESS)
        self._notices = Notices(self._tell_ingresses, about="ended jobs")
        self._queued = Listener(self.storage.database, QUEUED, self._hear_of_job)
        self._some_wait, self._looked_at = True, 0.0  # in the queue, for all that this dispatcher knows
        self._maintenance = Maintenance(args, self.files, self._telemetry)
        self._feeder = Feeder(args, loaded, self.storage, self._wake.set)
        self._places = BatchPlaces(lambda place: self._stages.now.spare.get(place, 1))

    async def reconfigure(self, user_config: Mapping[str, Any]) -> None:
        self._config = self._maintenance.config = DispatcherConfig.model_validate(user_config)
        if not self._loops:
            rounds = (self._claim_due, 0), (self._flush, FLUSH_SECONDS), (self._watch, 0), (self._feeder.feed, 0), *self._maintenance.rounds
            self._loops = [asyncio.create_task(self._repeat(act, pause)) for act, pause in rounds]
            self._heart = asyncio.create_task(self._repeat(self._beat, 0))
            self._queued.start()
            self._feeder.wake()

    async def wake(self) -> None:
        """Look at the queue now: a job has come."""
        self._some_wait = True
        self._wake.set()

    def _hear_of_job(self, payload: str | None) -> None:
        """Look at the queue with the next poll. All dispatchers hear of each job, and one of them is woken for it."""
        self._some_wait = True

    async def report(self, *reports: Report) -> Wanted:
        """Take a stage's messages about the steps of one job."""
        for report in reports:
            self._telemetry.reported(report)
        claim = reports[0].job.claim
        attempt = self._attempts.get(claim)
        if attempt is None or attempt.run is None or attempt.task.cancelling():
            # Nobody works on the job any more, or its dispatcher did not answer: only that one writes about it.
            if await in_database_thread(self.storage.jobs.is_held, claim):
                return Wanted.RESULT
            await in_store_thread(self.files.handle_late_reports, reports)
            return Wanted.NOTHING
        for report in reports:
            attempt.run.note(report)
        if not attempt.has_reported:
            attempt.has_reported = True
            await self._write({claim: attempt.run})
        if any(report.kept_bytes or report.published for report in reports):
            await in_database_thread(self.files.record, reports)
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

    async def activity(self) -> dict[str, dict[str, dict[str, int]]]:
        """Count by family and stage the jobs of this dispatcher that the stage computes for, and those that wait for it."""
        counts: dict[str, dict[str, dict[str, int]]] = {}
        for run in self._runs().values():
            counts.setdefault(run.job.family, {})  # also while a job's end is being written
            for what, places in zip(("running", "queued"), run.active_stages(), strict=True):
                for place in places:
                    family, name = split_place(place, family=run.job.family)
                    stage = counts.setdefault(family, {}).setdefault(name, {"running": 0, "queued": 0})
                    stage[what] += 1
        return counts

    async def drain_state(self) -> DrainState:
        return DrainState(self._maintenance.is_draining, len(self._attempts))

    async def figures(self) -> list[Metric]:
        return self._telemetry.figures()

    async def check_health(self) -> None:
        if ended := [task for task in (*self._loops, self._heart) if task is not None and task.done()]:
            raise RuntimeError(f"the dispatcher's loop has ended: {ended[0]}")

    def __del__(self) -> Coroutine[Any, Any, None] | None:
        """Return all jobs to the queue.

        Serve calls this when it stops the replica, and awaits the result. Python calls it once more, and would not.
        """
        if not getattr(self, "_loops", None):
            return None
        loops, self._loops = self._loops, []
        return self._end(loops)

    async def _end(self, loops: Sequence[asyncio.Task[None]]) -> None:
        self._queued.stop()
        self._feeder.stop()
        for task in loops:
            task.cancel()
        attempts = dict(self._attempts)
        ending = [attempt.task for attempt in attempts.values() if attempt.state is State.ENDING]
        for attempt in attempts.values():
            if attempt.state is not State.ENDING:
                attempt.stop()
        if ending:
            await asyncio.wait(ending, timeout=LAST_SECONDS)
        for attempt in attempts.values():
            attempt.stop()
        if attempts:
            await asyncio.wait([attempt.task for attempt in attempts.values()])
        with suppress(UnavailableError):  # then their leases expire
            for claim in attempts:
                await in_database_thread(self.storage.jobs.release, claim)
        if self._heart is not None:
            self._heart.cancel()
        await asyncio.to_thread(flush)

    async def _repeat(self, act: Callable[[], Awaitable[object]], pause: float) -> None:
        while True:
            try:
                await act()
            except Exception as error:  # noqa: BLE001
                # A database that is away for a while must not end the dispatcher; leases run out meanwhile, as they should.
                _log_retry(f"{getattr(act, '__name__', act)} failed", error)
                await asyncio.sleep(RETRY_SECONDS)
            if pause:
                await asyncio.sleep(pause)

    async def _claim_due(self) -> None:
        """Claim as many jobs as there are slots for, then wait for a `wake` or POLL_SECONDS."""
        # Noted here, where no claim is under way: who is told that this dispatcher drains can rely on its count of jobs.
        if (is_draining := self._stages.now.is_draining) != self._maintenance.is_draining:
            log.warning("the dispatcher %s", "claims no jobs until `aiprod drain --undo`" if is_draining else "claims jobs again")
            self._maintenance.is_draining = self._feeder.is_paused = is_draining
        self._wake.clear()
        if not self._queued.is_listening or time.monotonic() - self._looked_at > SURE_SECONDS:
            self._some_wait = True
        while self._some_wait and (slots := self._free_slots()):
            self._some_wait, self._looked_at = False, time.monotonic()  # before the look, during which a job may come
            claim = partial(self.storage.jobs.claim_some, self.owner, self._config.lease_seconds, slots, self._stages.now.missing)
            try:
                claimed = await in_database_thread(claim)
            except UnavailableError:
                self._some_wait = True  # no notification comes twice
                raise
            self._some_wait |= claimed.has_left_some
            for job in claimed.jobs:
                self._begin(job)
            if claimed.has_batches:
                self._feeder.notice()
            if not claimed.jobs:
                break
        await self._claim_of_batches()
        with suppress(TimeoutError):
            async with asyncio.timeout(POLL_SECONDS):
                await self._wake.wait()

    async def _claim_of_batches(self) -> None:
        while self._feeder.has_jobs:
            taken = Counter(attempt.job.family for attempt in self._attempts.values() if attempt.job.deadline is not None)
            families = [family for family in self._free_slots() if taken[family] < self._config.slots]
            claim = partial(self.storage.jobs.claim_of_batches, self.owner, self._config.lease_seconds, families, self._stages.now.missing)
            if not families or (job := await in_database_thread(claim)) is None:
                return
            self._begin(job)
            self._feeder.wake()

    def _begin(self, job: Job) -> None:
        attempt = self._attempts[Claim.of(job)] = Attempt(job, self._work)
        attempt.task.add_done_callback(lambda task: self._leave(attempt.claim))

    def _free_slots(self) -> dict[str, int]:
        """Each family has slots of its own: one whose stages do not answer holds up no other."""
        taken = Counter(attempt.job.family for attempt in self._attempts.values() if attempt.job.deadline is None)
        stages = self._stages.now
        return (
            {} if stages.is_draining else {family: free for family in stages.families if (free := self._config.slots - taken[family]) > 0}
        )

    def _leave(self, claim: Claim) -> None:
        if self._attempts.pop(claim).job.deadline is not None:
            self._feeder.wake()
        if self._some_wait:
            self._wake.set()

    async def _tell_ingresses(self, ids: list[str]) -> None:
        await (await self._ingress.handle()).broadcast("look_at_jobs", ids).results_async()

    def _runs(self) -> dict[Claim, JobRun]:
        return {claim: attempt.run for claim, attempt in self._attempts.items() if attempt.run is not None}

    async def _beat(self) -> None:
        """Renew the leases of all claims, and stop the work on those that are lost."""
        await asyncio.sleep(min(self._config.lease_seconds / 4, 1.0))
        if claims := list(self._attempts):
            beat = partial(self.storage.jobs.heartbeat, claims, self._config.lease_seconds)
            held = await asyncio.get_running_loop().run_in_executor(self._heart_thread, beat)
            for claim in (set(claims) & self._attempts.keys()) - held:
                if (attempt := self._attempts[claim]).state is State.WORKING:
                    attempt.state = State.LOST
                    attempt.stop()

    async def _watch(self) -> None:
        """Look at the cluster, and give back the jobs that wait for a stage which cannot answer."""
        await self._stages.get()
        stages = self._stages.now
        for attempt in self._attempts.values():
            for place in attempt.awaited & stages.absent.keys():
                attempt.give_back(f"stage {place} has no replica: {stages.absent[place]}")
        if not self._free_slots():  # then no look at the queue tells of batches, which must still be cancelled and expire
            self._feeder.notice()
        self._wake.set()
        await asyncio.sleep(MISSING_SECONDS if stages.missing or not stages.families else SURVEY_SECONDS)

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

    async def _work(self, attempt: Attempt) -> None:
        """Make one attempt at a job, and count how it ended."""
        job, began = attempt.job, time.time()
        self._telemetry.claimed(job)
        with log_context(**claim_fields(attempt.claim, job.traceparent)):
            try:
                while not await self._try(attempt):
                    pass
            finally:
                attempt.begin_end()
                await self._count(attempt, began)

    async def _count(self, attempt: Attempt, began: float) -> None:
        """Count the attempt by what the job's row says now."""
        with suppress(UnavailableError):  # then it is not counted: no attempt lasts longer for that
            now = attempt.settled or await in_database_thread(self.storage.jobs.get, attempt.job.id)
            hits = [] if attempt.run is None else attempt.run.hits
            self._telemetry.attempt_ended(attempt.job, now, began, hits=hits, is_lost=attempt.state is State.LOST)
            if now is not None and now.completed_at is not None and attempt.state is not State.LOST:
                reason = "" if now.error is None else f": {now.error['message']}"
                seconds = now.completed_at - (now.started_at or now.created_at)
                log.info("job %s %s in %.1f s%s", now.id, now.status, seconds, reason)  # `aiprod serve` shows this

    async def _try(self, attempt: Attempt) -> bool:
        """Try to make the video. True: the attempt is over, and the job's row says how it ended, unless the claim is lost."""
        try:
            async with attempt.calling():
                if (prepared := await self._prepare(attempt)) is None:
                    return True
                run, kept = prepared
                output = await run.walk(kept)
            for report in run.unrecorded:
                self._telemetry.reported(report)
            await self._settle(attempt, self.files.finish, run, output)
            if attempt.settled is None and run.unrecorded:
                with suppress(UnavailableError):  # then its files go with the job
                    await in_store_thread(self.files.handle_late_reports, run.unrecorded)
        except RETRIED as error:
            return await self._try_again(attempt, error)
        except InvalidRequestError as error:
            await self._fail(attempt, code=error.code, message=error.message)
        except Exception:
            # A client learns nothing of what was not the request's fault: the message may name the server's folders.
            log.exception("job %s failed", attempt.job.id)
            await self._fail(attempt, code="internal", message="the server failed on this job; its log says why under the job's id")
        return True

    async def _prepare(self, attempt: Attempt) -> tuple[JobRun, dict[str, Kept]] | None:
        """Plan the job and find which results are kept. None: the claim is lost. Raises NotReadyError when something is away."""
        job, began = attempt.job, time.time()
        try:
            if attempt.run is None:
                handles, weights = await self._find_family(attempt)
                attempt.run = await in_store_thread(partial(self.files.planner.plan, job, weights.to_text(), handles=handles))
                attempt.run.dispatcher = self._replica
                attempt.run.places = None if job.deadline is None else self._places
                record_assigning(job, began)
            return None if (kept := await in_store_thread(attempt.run.pin)) is None else (attempt.run, kept)
        except StoreRefusedError:
            raise
        except (UnavailableError, RayError, RayServeException) as error:
            raise NotReadyError(f"model {job.family} is not ready: {error}") from error

    async def _fail(self, attempt: Attempt, *, code: str, message: str) -> None:
        await self._settle(attempt, self.storage.jobs.fail, {"code": code, "message": message}, attempt.receipts)

    async def _try_again(self, attempt: Attempt, error: Exception) -> bool:
        """Wait and return False when this attempt goes on; else return the job to the queue, or fail it after its last try."""
        job, jobs = attempt.job, self.storage.jobs
        retry = retry_after(error, attempt=job.attempt, workers_lost=attempt.workers_lost, config=self._config)
        for family in self._families_of(job):
            self._weights[family].forget()
        if isinstance(error, WeightsChangedError):
            self._weights[error.family or job.family].note_refusal(error)
        is_last = retry.counts and attempt.workers_lost + 1 >= self._config.max_attempts
        if retry.is_here and not is_last:
            attempt.workers_lost += 1
            log.warning("job %s tries again in %.1f s: %s", job.id, retry.seconds, error)
            with suppress(UnavailableError):  # a count that the database misses is no reason to end the attempt
                await in_database_thread(jobs.count_lost_worker, attempt.claim)
            await asyncio.sleep(retry.seconds)
            return False
        if is_last:
            log.warning("job %s failed in its last try: %s", job.id, error)
        else:
            log.info("job %s requeued for %.1f s: %s", job.id, retry.seconds, error)
        if retry.counts:
            code = error.code if isinstance(error, StoreRefusedError | ModeratorError) else "worker_lost"
            last_error = {"code": code, "message": str(error)}
            await self._settle(attempt, jobs.retry, last_error, self._config.max_attempts, retry.seconds)
        else:
            await self._settle(attempt, jobs.release, retry.seconds)
        return True

    async def _settle(self, attempt: Attempt, act: Callable[..., Job | None], *arguments: Any) -> None:
        """Write how the attempt ended, however long the database is away."""
        attempt.begin_end()
        claim = attempt.claim
        while True:
            try:
                attempt.settled = await in_database_thread(act, claim, *arguments)
                if attempt.settled is None:
                    attempt.state = State.LOST
                    log.warning("job %s: attempt %d has lost its claim, and its result is discarded", claim.id, claim.attempt)
                elif attempt.settled.completed_at is None:
                    self._some_wait = True
                if not self.storage.database.notifies:
                    self._notices.send(claim.id)
                return
            except Exception as error:  # noqa: BLE001 - the job's end must not be lost
                _log_retry(f"job {claim.id}: its end could not be written", error)
                await asyncio.sleep(RETRY_SECONDS)

    async def _find_family(self, attempt: Attempt) -> tuple[dict[str, DeploymentHandle], Weights]:
        """Return the stages that a job may need, and their weights, by the `place` of its steps."""
        job = attempt.job
        handles = self._stages.handles(job.family)
        weights = await self._fetch_weights(attempt, job.family, handles)
        for other in self._families_of(job)[1:]:
            theirs = self._stages.handles(other)
            weights = weights.beside(other, await self._fetch_weights(attempt, other, theirs), stages=theirs)
            handles = {**handles, **{f"{other}.{stage}": handle for stage, handle in theirs.items()}}
        return {**handles, **self._moderator}, weights

    async def _fetch_weights(self, attempt: Attempt, family: str, handles: Mapping[str, DeploymentHandle]) -> Weights:
        attempt.asked = f"{family}.{asked_stage(handles)}"
        try:
            return await self._weights[family].fetch(handles)
        finally:
            attempt.asked = None

    def _families_of(self, job: Job) -> list[str]:
        """Return the job's family, and the one that makes its first frame, if that is another. Planning refuses one that is not served."""
        other: str = job.record.get(FIRST_FRAME_MODEL) or ""
        return [job.family, *([other] if other in self._families and other != job.family else [])]


def _log_retry(what: str, error: Exception) -> None:
    log.error("%s; trying again in %g s: %s", what, RETRY_SECONDS, error, exc_info=not isinstance(error, UnavailableError))
