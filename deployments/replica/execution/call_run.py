"""Run one call in a replica, from its inputs to its result.

The phases are: fetch the inputs, prepare the call on the host, compute it on the device, and finish it on the host.
Then a job's final video is published (written to the artifact store), and the result may go into the result cache.

Threads do the heavy work. The event loop only waits for them, so it answers health checks and cancellations in every
phase. Nothing counts as done before the last phase, so a job loses only this call if the process dies.
"""

import asyncio
import math
import threading
import time
from collections.abc import Callable, Mapping
from concurrent.futures import Future, ThreadPoolExecutor
from contextlib import ExitStack, nullcontext
from dataclasses import asdict, dataclass, field, replace
from functools import partial
from typing import Any

from aiprod_components.calls import DenoiseAgain, RequestVideo
from aiprod_components.errors import MissingArtifactError, WeightsChangedError
from aiprod_components.plan import Call, call_cost, fill
from aiprod_components.stages.base import FinishingStage, NotedStage
from aiprod_components.values import UnenhancedPrompt, Video
from deployments.head.peer import PeerDeployment
from deployments.jobs.records import StepReceipt
from deployments.messages.envelope import LARGE_BYTES, Envelope, is_small, merge_receipts
from deployments.messages.orders import CachedStep, Order, Publish, Published
from deployments.messages.receipts import applied_loras
from deployments.messages.threads import await_thread
from deployments.replica.execution.stage_thread import StageThread
from deployments.replica.execution.task import Task
from deployments.replica.preset_prompts import PresetPrompts
from deployments.replica.progress import CallProgress
from deployments.replica.publish import publish
from deployments.replica.reporter import JobReporter
from deployments.replica.result_cache import ResultCache, is_worth_storing
from deployments.replica.sampler_checkpoints import SamplerCheckpoint
from deployments.replica.weight_swap import SwappableStage
from deployments.storage.artifacts import ArtifactStore, note_key
from deployments.telemetry.span_names import FETCH, FINISH, PREPARE, PUBLISH, RUN
from deployments.telemetry.step_spans import StepSpans

MAX_REMOTE_CALLS = 64  # max concurrent calls of a stage that only waits for remote servers

# A call's inputs, by the name of the step that made each: an envelope with the value, or its key in the result cache.
Inputs = Mapping[str, Envelope | CachedStep]


@dataclass(frozen=True)
class ReplicaResources:
    """Holds what all calls of a replica share."""

    replica: str  # the replica's id, for receipts
    gpus: int  # the number of GPUs that the replica uses; 0 on a CPU
    thread: StageThread  # the compute thread
    dispatcher: PeerDeployment  # receives the reports: messages about a call's start, progress and end
    presets: Mapping[SwappableStage, PresetPrompts]  # for each stage, the prompt embeddings that were computed in advance
    count_step: Callable[[], None]  # called after each sampler step or other part of a call
    cache: ResultCache = field(default_factory=ResultCache)
    # Threads for the calls of a stage that only waits for remote servers.
    remote_call_threads: ThreadPoolExecutor = field(default_factory=partial(ThreadPoolExecutor, MAX_REMOTE_CALLS, "waiting"))


class CallRun:
    """Takes one call through its phases. Create it in the event loop.

    `spans` records the phases for the trace. The event `must_yield` tells this call to stop, so that a more urgent call
    can have the replica. `suspects.py` sets it while isolating a job that may have crashed a replica.
    """

    def __init__(
        self, order: Order, stage: SwappableStage, resources: ReplicaResources, spans: StepSpans, must_yield: threading.Event | None = None
    ) -> None:
        self._must_yield = must_yield
        self._order = order
        self._stage = stage
        self._resources = resources
        self._spans = spans
        self._host = resources.thread.host  # the CPU threads that prepare and finish calls
        self._cache = resources.cache
        self._is_computed = False  # whether the phase on the device has ended
        # Only a call that belongs to a job has checkpoints, and sends reports to the dispatcher.
        self._checkpoint: SamplerCheckpoint | None = None
        self._reporter: JobReporter | None = None
        if order.job is not None:
            self._checkpoint = SamplerCheckpoint(order.job, self._cache)
            self._reporter = JobReporter(
                order.job,
                step=order.step,
                stage=stage.name,
                write=self._cache.put_later,
                count_step=resources.count_step,
                dispatcher=resources.dispatcher,
            )
        # A call without a job tracks its progress too, but sends no reports.
        self._progress = CallProgress(count_step=resources.count_step) if self._reporter is None else self._reporter.progress
        spans.step_ranges = self._progress.step_ranges

    @property
    def work_left(self) -> float:
        """Return the part of the call's cost that its device has yet to compute."""
        return 0.0 if self._is_computed else self._order.demand.cost * self._progress.fraction_left

    async def answer(self, inputs: Inputs) -> Envelope:
        """Return the result in an envelope. When cancelled, return only once the phase under way has stopped."""
        job = self._order.job
        try:
            async with nullcontext() if self._reporter is None else self._reporter.reporting():
                if self._reporter is not None and job is not None and job.is_suspect:
                    await self._reporter.announce()  # from now on, a loss of this process counts against the job
                return await self._answer(inputs)
        finally:
            # Task and progress refer to each other, and would hold inputs and result until Python collects cycles.
            self._progress.compute_seconds = lambda: 0.0

    async def leave(self) -> None:
        """Tell the dispatcher that a suspect's call is over. The next call may kill the process before the answer is sent."""
        job = self._order.job
        if self._reporter is not None and job is not None and job.is_suspect:
            await self._reporter.announce(has_left=True)

    async def take_blame(self) -> None:
        """Tell the dispatcher that the replica has broken in this call. The refusal of another of the job's calls may reach it first."""
        if self._reporter is not None:
            await self._reporter.announce(is_to_blame=True)

    async def _answer(self, inputs: Inputs) -> Envelope:
        job = self._order.job
        ready_at = self._note_arrival(inputs)
        with self._spans.phase(FETCH):
            opened, call = await self._fetch(inputs)
        task = self._make_task(call)
        presets = self._resources.presets[self._stage]
        preset = presets.find(call, fingerprint=None if job is None else job.fingerprint)
        value = await self._make_value(task) if preset is None else preset
        may_differ = isinstance(call, RequestVideo) or self._stage.family.signature is not None  # from the planned shape
        shape = value.shape if may_differ and isinstance(value, Video) else None
        if job is not None and job.publish is not None and isinstance(value, Video):
            with self._spans.phase(PUBLISH):
                value = await self._beside(partial(self._publish, value, job.artifacts, job.publish))
        receipt = self._receipt(value, ready_at=ready_at, run_seconds=task.seconds)
        receipt["cache_hit"] = preset is not None
        if shape is not None and isinstance(value, Published):
            receipt["shape"] = asdict(shape)
        seal = partial(Envelope.of, value, receipts=(*merge_receipts(opened.values()), receipt))
        envelope = seal() if is_small(value) else await self._beside(seal)
        if self._reporter is None:
            return envelope
        unsent = await self._reporter.end(
            await self._keep(envelope, task),
            may_wait=envelope.nbytes <= LARGE_BYTES,
            receipt=receipt,
            batches=tuple(self._progress.batch_sizes),
            published=value if isinstance(value, Published) else None,
        )
        return replace(envelope, unsent=unsent)

    def _note_arrival(self, inputs: Inputs) -> float:
        """Begin the trace, take on the inputs' unsent reports, and return since when the inputs are ready."""
        order = self._order
        envelopes = {name: source for name, source in inputs.items() if isinstance(source, Envelope)}
        ready_at = max([order.sent_at, *(source.sealed_at for source in envelopes.values())])
        work = order.call.work(self._stage.family.grid) if self._spans.are_exported else None
        self._spans.begin(queued=max(time.time() - ready_at, 0.0), work=work)
        if order.job is not None and self._reporter is not None:
            self._reporter.carry(report for name in order.job.carries if name in envelopes for report in envelopes[name].unsent)
        return ready_at

    async def _fetch(self, inputs: Inputs) -> tuple[dict[str, Envelope], Call[Any]]:
        """Return the inputs, and the call with their values."""
        job = self._order.job

        def fetch() -> tuple[dict[str, Envelope], Call[Any]]:
            if self._checkpoint is not None:
                self._checkpoint.find()
            opened = {name: self._cache.fetch(source, job) for name, source in inputs.items()}
            return opened, fill(self._order.call, {name: envelope.open() for name, envelope in opened.items()})

        are_small = all(isinstance(source, Envelope) and source.nbytes <= LARGE_BYTES for source in inputs.values())
        may_have_state = job is not None and (job.is_repeated or job.draft.begun)
        return fetch() if are_small and not may_have_state else await self._beside(fetch)

    def _make_task(self, call: Call[Any]) -> Task:
        order = self._order
        job = order.job
        task = Task(
            call,
            self._begin,
            progress=self._progress,
            stage_id=self._stage.stage_id,
            job=None if job is None else job.claim.id,
            priority=None if job is None else job.priority,
            cost=call_cost(order.call, order.call.work(self._stage.family.grid)) or 1.0,
            job_seconds=0.0 if job is None else job.seconds,
            other_cost=0.0 if job is None else job.other_cost,
            deadline_seconds=math.inf if job is None or job.due_at is None else job.due_at - time.time(),
            checkpoint=self._checkpoint,
            host=self._host if isinstance(self._stage.stage, FinishingStage) else None,
        )
        task.must_yield = self._must_yield
        if job is not None and (reporter := self._reporter) is not None:
            store = partial(self._cache.store, job.artifacts)
            task.notes = StepNotes(store, note_key(job.claim.id, order.step, job.retried_at), is_over=reporter.is_over)
            # Only the calls of a stepped stage wait between their steps.
            self._progress.compute_seconds = lambda: time.monotonic() - reporter.began_at if task.state is None else task.seconds
        return task

    async def _make_value(self, task: Task) -> Any:
        """Prepare, compute and finish. Only the second holds the device."""
        with ExitStack() as held, ExitStack() as reserved:
            held.callback(task.drop_prepared)
            await self._prepare(task, reserved)
            with self._spans.phase(RUN):
                value = await self._wait_for(self._compute(task))
        self._is_computed = True
        if not isinstance(value, Future):
            return value
        with self._spans.phase(FINISH):
            return await self._wait_for(value)

    async def _prepare(self, task: Task, reserved: ExitStack) -> None:
        """Prepare the call where that pays. Its memory stays `reserved` until the stage has taken it."""
        nbytes = task.prepared_bytes(self._stage.stage)
        if not nbytes or not self._host.is_worth_a_thread(nbytes):
            return
        reserved.callback(await self._host.reserve(nbytes, stage_id=task.stage_id, priority=task.priority))
        task.on_begun = partial(asyncio.get_running_loop().call_soon_threadsafe, reserved.close)
        with self._spans.phase(PREPARE), self._resources.thread.order.preparing(task):
            await self._wait_for(self._host.threads.submit(task.prepare))

    def _compute(self, task: Task) -> Future[Any]:
        """Begin a call, or let it wait for the thread. Calls of a stage that itself only waits do not wait for each other."""
        if not isinstance(self._stage.stage, NotedStage):
            return self._resources.thread.submit_task(task)
        self._resources.remote_call_threads.submit(lambda: task.future.set_running_or_notify_cancel() and task.begin())
        return task.future

    def _begin(self) -> Any:
        """Return the stage for a phase that begins. Its weights may have changed while the call waited."""
        job = self._order.job
        stage = self._stage
        if job is not None and job.fingerprint != stage.fingerprint:
            raise WeightsChangedError(
                f"stage {stage.name} has other weights or code than the job was planned for; it is planned anew",
                family=stage.family.name,
                stage=stage.name,
                fingerprint=stage.fingerprint,
            )
        if self._reporter is not None:
            self._reporter.begin()
        return stage.stage

    def _publish(self, video: Video, artifacts: str, details: Publish) -> Published:
        return publish(video, store=self._cache.store(artifacts), details=details)

    async def _keep(self, envelope: Envelope, task: Task) -> Future[int] | None:
        """Put the result into the result cache in place of the call's state, and return that write. None: it is not worth storing."""
        job = self._order.job
        assert job is not None and self._checkpoint is not None, "only a job's steps are kept"
        if job.draft.paused is not None:  # before the result, which says that the call is done
            await self._beside(partial(self._checkpoint.store_draft_state, task.paused))
        # A draft that was not needed takes no time. If it were not stored, it would look like one that is lost.
        is_needed = job.draft.lasts or isinstance(task.call, DenoiseAgain)
        seconds = task.seconds + self._spans.seconds(PREPARE, FINISH)
        written = self._cache.keep(envelope, job) if is_worth_storing(envelope, seconds=seconds, is_needed=is_needed) else None
        if written is not None and job.draft.lasts:
            await self._beside(written.result)
        self._checkpoint.remove(after=written)
        return written

    def _receipt(self, value: Any, *, ready_at: float, run_seconds: float) -> StepReceipt:
        """Say what the step took. `queued_seconds` is all that it has waited, also between two sampler steps."""
        job = self._order.job
        host_seconds = self._spans.seconds(FETCH, PREPARE, FINISH, PUBLISH)
        now = time.time()
        waited = now - ready_at - run_seconds - host_seconds
        receipt: StepReceipt = {
            "step": self._order.step,
            "stage": self._stage.name,
            "replica": self._resources.replica,
            "queued_seconds": round(max(waited, 0.0), 4),  # the clocks of two machines may differ by more
            "run_seconds": round(run_seconds, 4),
            "host_seconds": round(host_seconds, 4),
            "ended_at": round(now, 4),
            "gpus": self._resources.gpus,
            "cache_hit": False,
            "attempt": 0 if job is None else job.claim.attempt,
        }
        if loras := applied_loras(self._order.call):
            receipt["loras"] = loras
        if left_out := self._order.call.left_out:
            receipt["left_out"] = left_out
        if self._progress.ranks:
            receipt["ranks"] = list(self._progress.ranks)
        if isinstance(value, str):
            receipt["text"] = str(value)
        if isinstance(value, UnenhancedPrompt):
            receipt["warning"] = value.warning
        return receipt

    async def _beside[T](self, work: Callable[[], T]) -> T:
        """Copy, read or store something in a host thread."""
        return await self._wait_for(self._host.threads.submit(work, waits_for_store=True))

    async def _wait_for[T](self, work: Future[T]) -> T:
        return await await_thread(work, on_cancel=self._progress.stop)


class StepNotes:
    """Stores a step's `Notes` in the artifact store, where the job's next attempt finds them on any machine.

    They are removed with the job. `is_over` says whether the job has ended. `open_store` is called lazily.
    """

    def __init__(self, open_store: Callable[[], ArtifactStore], key: str, *, is_over: Callable[[], bool]) -> None:
        self._open_store = open_store
        self._key = key
        self.is_over = is_over

    def read(self) -> str:
        try:
            return self._open_store().get(self._key).decode()
        except MissingArtifactError:
            return ""

    def write(self, text: str) -> None:
        self._open_store().put(self._key, text.encode())
