"""an order and sealed inputs -> a turn in the thread of the replica -> a sealed result, kept for the job: the adapter to Ray Serve

The event loop only waits, so health checks and cancellations are answered while the stage computes in its thread.
"""

import asyncio
import contextvars
import time
from collections.abc import Callable, Mapping, Sequence
from concurrent.futures import Future, ThreadPoolExecutor
from contextlib import nullcontext
from dataclasses import asdict, replace
from functools import partial
from pathlib import Path
from typing import Any, TypeVar

import ray
import torch
from ray.exceptions import RayError

from aiprod_components.calls import DenoiseAgain, EncodePrompt, RequestVideo
from aiprod_components.errors import CancelledError, InvalidRequestError, NotReadyError, UnavailableError, WeightsChangedError
from aiprod_components.families.base import Family
from aiprod_components.kernels.freed_memory import keep_freed_memory
from aiprod_components.plan import Call, call_cost, fill
from aiprod_components.stages.base import NotedStage, SharedStage
from aiprod_components.values import KeptPrompt, Video
from deployments.config.defaults import DISPATCHER, MOST_TOGETHER, SHARED
from deployments.config.settings import FamilyArgs, SharedArgs, SharedConfig, StageConfig
from deployments.head.cluster import RAY, Cluster
from deployments.head.own_replica import deployment_options, replica_id
from deployments.jobs.records import StepReceipt
from deployments.jobs.spans import claim_fields
from deployments.messages.envelope import LARGE_BYTES, Sealed, is_small, merge_receipts
from deployments.messages.orders import ForJob, KeptStep, Order, Publish, Published
from deployments.messages.threads import await_thread
from deployments.messages.weights import StageWeights
from deployments.stage.card import Card
from deployments.stage.core_share import yield_to_later_stages
from deployments.stage.device import granted_device, granted_room
from deployments.stage.kept_state import KeptState
from deployments.stage.loading import load_stages
from deployments.stage.notes import StepNotes
from deployments.stage.out_of_memory import call_error
from deployments.stage.preset_prompts import PresetPrompts
from deployments.stage.progress import CallProgress
from deployments.stage.publish import publish
from deployments.stage.rank_actors import ranks_here
from deployments.stage.reporter import JobReporter
from deployments.stage.stage_thread import StageThread
from deployments.stage.step_cache import StepCache, is_worth_keeping
from deployments.stage.turn import Turn
from deployments.stage.weight_swap import SwappableStage
from deployments.storage.artifacts import note_key
from deployments.telemetry.logs import log_context, logger
from deployments.telemetry.span_export import flush
from deployments.telemetry.span_names import FETCH, PUBLISH, RUN
from deployments.telemetry.starting import start
from deployments.telemetry.step_spans import StepSpans

log = logger(__name__)

MOST_WAITING = 64  # calls of a stage that waits for other servers

T = TypeVar("T")


class Replica:
    """A process with stages, one device and one thread that computes. Loads its weights before it is ready."""

    _config: type[StageConfig] = StageConfig

    def __init__(self, name: str, stages: Sequence[tuple[Family, str]], cluster: Cluster = RAY) -> None:
        start()
        self._cluster = cluster
        self._name, self._replica = name, replica_id()
        device, ranks = granted_device(), ranks_here()
        self._card = Card(device, has_neighbours=_has_neighbours())
        self._thread, self._others = StageThread(name, self._card), ThreadPoolExecutor(thread_name_prefix="files")
        self._waiting = ThreadPoolExecutor(MOST_WAITING, thread_name_prefix="waiting")
        self._gpus = 0 if device.type == "cpu" else 1 if ranks is None else ranks.count
        self._usual_batch = self._thread.sizes.most = MOST_TOGETHER if self._gpus == 1 else 1
        if not self._gpus:
            keep_freed_memory()
        room = partial(granted_room, process=stages, device=device)
        self._stages = [SwappableStage(family, stage, device=device, ranks=ranks, room=room(family, stage)) for family, stage in stages]
        self._cache, self._presets = StepCache(), {stage: PresetPrompts(stage) for stage in self._stages}
        configured = _read_user_config(self._config)
        load_stages(self._stages, configured, thread=self._thread, card=self._card)
        # After loading, which at a low priority would not end in time on a busy machine.
        if not self._gpus and configured is not None and configured.threads == "auto":
            self._thread.submit(yield_to_later_stages, [stage.name for stage in self._stages])
        self._dispatcher = cluster.peer(DISPATCHER)
        self._steps = 0
        self._answers = set[asyncio.Future[None]]()  # one for each call that is not answered yet
        self._is_configured = configured is None  # then Serve does not call `reconfigure` before the replica serves
        self._failure: str | None = None
        self._publish_weights(None if configured is None else configured.weights)

    def _find(self, family: str | None, name: str | None = None) -> SwappableStage:
        """Return the stage that a call means. One that names no family can only mean the process's only one."""
        found = [each for each in self._stages if family in (None, each.family.name) and name in (None, each.name)]
        if len(families := {each.family.name for each in found}) > 1:
            raise InvalidRequestError(f"this process serves {', '.join(sorted(families))}, and the call names none; send it as a job")
        if not found:  # an old replica, while the config changes
            raise NotReadyError(f"this process does not serve {name or 'stages'} of {family} yet; try again")
        return found[0]

    async def run(self, order: Order, /, **inputs: Sealed | KeptStep) -> Sealed:
        """Answer a call; its inputs are keyed by their steps. When cancelled, return only once the stage has stopped working for it."""
        job = order.job
        stage = self._find(job and job.family, order.call.stage)
        reporter = None if job is None else self._report(job, order.step, stage)
        progress = CallProgress(count=self._count) if reporter is None else reporter.progress
        whose = (None, "") if job is None else (job.traceparent, job.claim.id)
        with (
            log_context(step=order.step, **({} if job is None else claim_fields(job.claim, job.traceparent))),
            StepSpans(*whose, step=order.step, stage=stage.name, replica=self._replica) as spans,
        ):
            spans.marks = progress.marks
            answered = asyncio.get_running_loop().create_future()
            self._answers.add(answered)
            try:
                async with nullcontext() if reporter is None else reporter.reporting():
                    return await self._answer(stage, order, inputs, progress, reporter, spans)
            except torch.OutOfMemoryError as error:
                log.warning("step %s ran out of memory: %s", order.step, error)
                raise call_error(stage.family, stage.name) from None
            except torch.AcceleratorError as error:
                # This process has lost its device context: only a new replica can go on.
                self._failure = f"{type(error).__name__} in step {order.step}"
                raise UnavailableError(f"stage {stage.name} lost its device; it is being restarted, try again") from error
            except Exception as error:
                if not isinstance(error, CancelledError):  # only its type: its message may quote the request
                    log.warning("step %s failed with %s", order.step, type(error).__name__)
                raise
            finally:
                self._answers.discard(answered)
                answered.set_result(None)

    def _report(self, job: ForJob, step: str, stage: SwappableStage) -> JobReporter:
        return JobReporter(job, step=step, stage=stage.name, write=self._cache.put_later, count=self._count, dispatcher=self._dispatcher)

    async def _answer(
        self,
        stage: SwappableStage,
        order: Order,
        inputs: Mapping[str, Sealed | KeptStep],
        progress: CallProgress,
        reporter: JobReporter | None,
        spans: StepSpans,
    ) -> Sealed:
        """Fetch the inputs, compute, and publish. Only the second takes the stage's thread, so it never waits for files."""
        job = order.job
        ready_at = max([order.sent_at, *(source.sealed_at for source in inputs.values() if isinstance(source, Sealed))])
        spans.begin(queued=max(time.time() - ready_at, 0.0), work=order.call.work(stage.family.grid) if spans.are_wanted else None)
        state = None if job is None else KeptState(job, self._cache)
        if job is not None and reporter is not None:
            reporter.carry(report for name in job.carries if isinstance(source := inputs[name], Sealed) for report in source.unsent)
        with spans.phase(FETCH):
            # With small inputs the call takes its place in the thread at once, before weights that are exchanged after it.
            fetch = partial(self._fetch, order, inputs, state)
            is_quick = all(isinstance(source, Sealed) and source.nbytes <= LARGE_BYTES for source in inputs.values())
            opened, call = fetch() if is_quick and not (job and (job.is_repeated or job.draft.begun)) else await self._beside(fetch)
        turn = Turn(
            call,
            partial(self._begin, stage, job, reporter),
            progress=progress,
            place=stage.place,
            job=None if job is None else job.claim.id,
            standing=None if job is None else job.standing,
            cost=call_cost(order.call, order.call.work(stage.family.grid)) or 1.0,
            kept=state,
        )
        if job is not None and reporter is not None:
            turn.notes = StepNotes(partial(self._cache.store, job.artifacts), note_key(job.claim.id, order.step), is_over=reporter.is_over)
            # Only the calls of a stepped stage wait between their steps.
            progress.worked = lambda: time.monotonic() - reporter.began_at if turn.state is None else turn.seconds
        preset = self._presets[stage].find(call, fingerprint=None if job is None else job.fingerprint)
        with spans.phase(RUN):
            value = await await_thread(self._take(stage, turn), on_cancel=progress.stop) if preset is None else preset
        shape = value.shape if isinstance(call, RequestVideo) and isinstance(value, Video) else None
        if job is not None and job.publish is not None and isinstance(value, Video):
            with spans.phase(PUBLISH):
                value = await self._beside(self._publish, value, job.artifacts, job.publish)
        seconds = spans.seconds(FETCH) + turn.seconds + spans.seconds(PUBLISH)
        receipt = self._receipt(stage, order, value, ready_at=ready_at, run_seconds=seconds)
        receipt["cache_hit"] = preset is not None
        if shape is not None and isinstance(value, Published):  # not in `value`, whose new fields an older dispatcher would refuse
            receipt["shape"] = asdict(shape)
        seal = partial(Sealed.of, value, receipts=(*merge_receipts(opened.values()), receipt))
        sealed = seal() if is_small(value) else await self._beside(seal)
        if job is None or reporter is None or state is None:
            return sealed
        if job.draft.paused is not None:  # before the result, which says that the call is done
            await self._beside(state.keep_for_draft, turn.paused)
        # A draft that was not needed takes no time. If it were not kept, it would look like one that is lost.
        is_needed = job.draft.lasts or isinstance(call, DenoiseAgain)
        written = self._cache.keep(sealed, job) if is_worth_keeping(sealed, seconds=turn.seconds, is_needed=is_needed) else None
        if written is not None and job.draft.lasts:
            await self._beside(written.result)
        state.remove(after=written)
        ended = {"receipt": receipt, "batches": tuple(progress.batches), "published": value if isinstance(value, Published) else None}
        return replace(sealed, unsent=await reporter.end(written, may_wait=sealed.nbytes <= LARGE_BYTES, **ended))

    def _publish(self, video: Video, artifacts: str, to: Publish) -> Published:
        return publish(video, store=self._cache.store(artifacts), to=to)

    def _take(self, stage: SwappableStage, turn: Turn) -> Future[Any]:
        """Begin a call, or let it wait for the thread. Calls of a stage that itself only waits do not wait for each other."""
        if not isinstance(stage.stage, NotedStage):
            return self._thread.answer(turn)
        self._waiting.submit(lambda: turn.answer.set_running_or_notify_cancel() and turn.begin())
        return turn.answer

    def _receipt(self, stage: SwappableStage, order: Order, value: Any, *, ready_at: float, run_seconds: float) -> StepReceipt:
        """`queued_seconds` is all that the step has waited since its inputs were ready, also between two sampler steps."""
        receipt: StepReceipt = {
            "step": order.step,
            "stage": stage.name,
            "replica": self._replica,
            "queued_seconds": round(max(time.time() - ready_at - run_seconds, 0.0), 4),  # the clocks of two machines may differ by more
            "run_seconds": round(run_seconds, 4),
            "gpus": self._gpus,
            "cache_hit": False,
            "attempt": 0 if order.job is None else order.job.claim.attempt,
        }
        if isinstance(value, str):
            receipt["text"] = str(value)
        if isinstance(value, KeptPrompt):
            receipt["warning"] = value.warning
        return receipt

    async def _beside(self, function: Callable[..., T], *arguments: Any, **named: Any) -> T:
        """Run a function that computes little beside the stage's thread. When cancelled, return only once it has ended."""
        context = contextvars.copy_context()  # carries the log's fields
        work = self._others.submit(context.run, partial(function, *arguments, **named))
        return await await_thread(work, on_cancel=lambda: None)

    def _fetch(self, order: Order, inputs: Mapping[str, Sealed | KeptStep], state: KeptState | None) -> tuple[dict[str, Sealed], Call[Any]]:
        if state is not None:
            state.find()
        opened = {name: self._cache.fetch(source, order.job) for name, source in inputs.items()}
        return opened, fill(order.call, {name: sealed.open() for name, sealed in opened.items()})

    def _begin(self, stage: SwappableStage, job: ForJob | None, reporter: JobReporter | None) -> Any:
        """Return the stage for a call, in the thread that exchanges its weights: they may have changed while the call waited."""
        if job is not None and job.fingerprint != (mine := stage.fingerprint):
            raise WeightsChangedError(
                f"stage {stage.name} has other weights or code than the job was planned for; it is planned anew",
                family=stage.family.name,
                stage=stage.name,
                fingerprint=mine,
            )
        if reporter is not None:
            reporter.begin()
        return stage.stage

    def _count(self) -> None:
        self._steps += 1

    async def fingerprint(self, family: str | None = None) -> str:
        """Return the fingerprint of a family's weights and code, also when the stage here has weights of its own."""
        return self._find(family).family.fingerprint

    async def steps(self) -> int:
        """Return how many steps the replica has taken since its start."""
        return self._steps

    async def reconfigure(self, user_config: Mapping[str, Any]) -> None:
        """Apply a config. A new replica raises when it cannot; one that serves already logs that, and goes on as it is.

        Serve stops a replica whose `reconfigure` raises, and the one that takes its place would fail as well.
        """
        weights = user_config.get("weights")
        try:
            await self.apply_config(self._config.model_validate(user_config))
        except Exception as error:
            if not self._is_configured:
                raise
            log.error("stage %s goes on with the weights that it has: %s", self._name, error)
            await asyncio.to_thread(self._publish_weights, weights, str(error))
        else:
            self._is_configured = True
            await asyncio.to_thread(self._publish_weights, weights)

    async def apply_config(self, config: StageConfig) -> None:
        self._thread.sizes.most = config.batch or self._usual_batch
        self._thread.watchdog.config = config
        await asyncio.wrap_future(self._thread.set_threads(config.threads))
        for stage in (each for each in self._stages if each.name == EncodePrompt.stage):
            encode = partial(self._presets[stage].encode, config.prompts)
            await asyncio.wrap_future(self._thread.submit(partial(self._card.run, stage.place, encode) if config.prompts else encode))

    def _publish_weights(self, asked: Any, fault: str | None = None) -> None:
        """Publish which weights the stages have, for dispatchers and `GET /v1/graph`."""
        if fault is not None and isinstance(asked, str):  # clients must not learn where on the server the folder is
            fault = fault.replace(str(Path(asked)), Path(asked).name)
        for stage in self._stages:
            family = stage.family
            try:
                self._cluster.publish_weights(
                    family.name, stage.name, StageWeights(family.fingerprint, stage.fingerprint, asked, fault, time.time())
                )
            except RayError as error:  # dispatchers learn it from the first call that is refused
                log.warning("stage %s could not publish which weights it has: %s", stage.name, error)

    async def check_health(self) -> None:
        self._thread.check()
        for each in self._stages:
            if failure := self._failure or each.failure or (each.stage.failure if isinstance(each.stage, SharedStage) else None):
                raise RuntimeError(f"stage {each.name} is broken: {failure}")

    def __del__(self) -> None:
        """End the other processes that share a stage. Serve calls this when it stops the replica."""
        for stage in getattr(self, "_stages", ()):
            # Leaving the ranks would wait for a hung device. Ray ends them with this process.
            if not self._thread.is_hung:
                stage.close()
        flush()


class StageReplica(Replica):
    """One replica of one stage of one family. Exchanges its weights between two calls."""

    def __init__(self, family: FamilyArgs, stage: str, cluster: Cluster = RAY) -> None:
        super().__init__(stage, [(family.make(), stage)], cluster)
        (self._stage,) = self._stages

    def _find(self, family: str | None, name: str | None = None) -> SwappableStage:
        return self._stage

    async def apply_config(self, config: StageConfig) -> None:
        began, weights = time.perf_counter(), config.weights
        if weights != self._stage.weights:
            family = await asyncio.to_thread(self._prepare, weights)
            # Behind the calls that are here already, whose answers are then on their way.
            before = list(self._answers)
            await asyncio.wrap_future(self._thread.submit(self._stage.load, family, weights))
            await asyncio.gather(*before)
            log.info("stage %s serves %s after %.1f s", self._name, weights or "the family's weights", time.perf_counter() - began)
        await super().apply_config(config)

    def _prepare(self, weights: str | None) -> Family:
        family = self._stage.prepare(weights)
        _ = family.fingerprint  # reads all of the files, which the stage's thread need not wait for
        return family


class SharedReplica(Replica):
    """One process for several stages, of one or more families. The weights of idle ones wait in main memory when the device is full."""

    _config = SharedConfig

    def __init__(self, args: SharedArgs, cluster: Cluster = RAY) -> None:
        families = [each.make() for each in args.families]
        super().__init__(SHARED, [(family, stage) for family in families for stage in args.stages_of(family)], cluster)

    async def swaps(self) -> int:
        """Return how often the device has changed its model since the start."""
        return self._card.swaps

    async def apply_config(self, config: StageConfig) -> None:
        assert isinstance(config, SharedConfig)
        self._thread.order.jobs_per_round = config.jobs_per_round
        await super().apply_config(config)


def _has_neighbours() -> bool:
    """Return whether other processes may use the GPU: Ray has given this one a part of it, or was not asked."""
    if not ray.is_initialized() or ray.get_runtime_context().get_actor_id() is None:
        return True
    return ray.get_runtime_context().get_assigned_resources().get("GPU", 1) < 1


def _read_user_config(kind: type[StageConfig]) -> StageConfig | None:
    """Return what Serve will give to `reconfigure` once the replica is made; None: nothing."""
    if (options := deployment_options()) is None:
        return StageConfig()
    return None if options.user_config is None else kind.model_validate(options.user_config)
