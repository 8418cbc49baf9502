"""Implement a Serve replica: load its stages, apply config updates, and run calls (`execution/call_run.py`)."""

import asyncio
import threading
import time
from collections.abc import Mapping, Sequence
from contextlib import nullcontext
from dataclasses import dataclass, replace
from functools import partial
from pathlib import Path
from typing import Any

from ray.exceptions import RayError

from aiprod_components.calls import EncodePrompt
from aiprod_components.devices.out_of_memory import is_out_of_memory
from aiprod_components.errors import CancelledError, ConfigError, InvalidRequestError, NotReadyError, UnavailableError
from aiprod_components.families.base import Family
from aiprod_components.kernels.freed_memory import keep_freed_memory
from aiprod_components.stages import stages_on_ranks
from aiprod_components.stages.base import NotedStage
from aiprod_components.stages.distributed.rank_group import Ranks, SharedRankGroup
from deployments.config.defaults import DISPATCHER, MAX_BATCH_SIZE, SHARED
from deployments.config.placement import min_ranks_error
from deployments.config.settings import FamilyArgs, SharedArgs, SharedConfig, StageConfig
from deployments.failures import Failure, failure_of
from deployments.head.cluster import RAY, Cluster
from deployments.head.own_replica import deployment_options, replica_id
from deployments.jobs.spans import claim_fields
from deployments.messages.envelope import Envelope
from deployments.messages.orders import CachedStep, Order
from deployments.messages.weights import StageWeights
from deployments.replica.execution.call_run import CallRun, Inputs, ReplicaResources
from deployments.replica.execution.cpu_threads import yield_to_later_stages
from deployments.replica.execution.stage_thread import StageThread
from deployments.replica.execution.suspects import Isolation
from deployments.replica.gpu.device import granted_device, granted_ram_fraction, granted_vae_memory, has_neighbours
from deployments.replica.gpu.lost_device import describe_device_loss, is_device_lost
from deployments.replica.gpu.out_of_memory import call_out_of_memory_error
from deployments.replica.gpu.residency import GPU
from deployments.replica.health import POLL_SECONDS, State
from deployments.replica.loader import load_stages
from deployments.replica.preset_prompts import PresetPrompts
from deployments.replica.rank_actors import replica_ranks
from deployments.replica.weight_swap import SwappableStage
from deployments.scheduling.routing import Load
from deployments.start_retries import STILL_COPYING_ERRORS, call_with_retries
from deployments.telemetry.logs import log_context, logger
from deployments.telemetry.setup import start_telemetry
from deployments.telemetry.span_export import flush
from deployments.telemetry.step_spans import StepSpans

log = logger(__name__)


@dataclass
class _StepCounter:
    """Counts the pieces of work that a replica has done: sampler steps, and other parts of calls."""

    total: int = 0

    def add(self) -> None:
        self.total += 1


class Replica:
    """Runs stages on one device, in one compute thread. Loads their weights before it reports ready.

    `name` is the deployment's name, and `stages` lists the (family, stage name) pairs to load.
    """

    _config: type[StageConfig] = StageConfig  # the schema of the deployment's `user_config`

    def __init__(self, name: str, stages: Sequence[tuple[Family, str]], cluster: Cluster = RAY) -> None:
        start_telemetry()
        self._cluster = cluster
        self._name = name
        self._replica = replica_id()
        device = granted_device()  # the GPU that Ray has assigned to this replica, or the CPU
        ranks = replica_ranks()  # None unless the replica spans several GPUs
        rank_count = 1 if ranks is None else ranks.count
        # A replica may use the same fraction of the machine's RAM as it has of the machine's GPUs. Only this process (rank 0)
        # offloads weights to RAM, so it gets the fractions of all ranks.
        ram_fraction = min(rank_count * granted_ram_fraction(device), 1.0)
        # "Neighbours" are other processes that may use the same GPU.
        self._gpu = GPU(device, has_neighbours=has_neighbours(), ram_fraction=ram_fraction)
        self._thread = StageThread(name, self._gpu, ranks=rank_count)
        self._gpus = 0 if device.type == "cpu" else rank_count  # the number of GPUs
        # By default, requests are batched only if the replica has exactly one GPU.
        self._default_max_batch = MAX_BATCH_SIZE if self._gpus == 1 else 1
        self._thread.sizes.max_size = self._default_max_batch
        if not self._gpus:
            keep_freed_memory()  # on a CPU, have malloc reuse freed memory instead of returning it to the OS
        # `vae_budget(family, stage)` is the GPU memory that a stage may use for the tiles of its VAE.
        vae_budget = partial(granted_vae_memory, process=stages, device=device, ranks=rank_count)
        self._stages = [
            SwappableStage(family, stage, device=device, ranks=own, vae_budget=vae_budget(family, stage))
            for (family, stage), own in zip(stages, self._ranks_by_stage(stages, ranks), strict=True)
        ]
        self._presets = {stage: PresetPrompts(stage) for stage in self._stages}
        configured = _read_user_config(self._config)
        load_stages(self._stages, configured, thread=self._thread, gpu=self._gpu)
        # Lower the CPU priority of early stages. Do so only after loading, which could otherwise time out on a busy machine.
        if not self._gpus and configured is not None and configured.threads == "auto":
            self._thread.submit(yield_to_later_stages, [stage.name for stage in self._stages])
        self._steps = _StepCounter()
        self._resources = ReplicaResources(
            self._replica, self._gpus, self._thread, cluster.peer(DISPATCHER), self._presets, self._steps.add
        )
        self._health = self._thread.health
        # A stage that has failed breaks the replica.
        self._health.probes += [partial(getattr, stage, "failure") for stage in self._stages]
        self._isolation = Isolation()  # gives the replica to a single job that may have crashed one before
        self._calls: set[CallRun] = set()
        self._last_loras = frozenset[str]()  # of the latest call that had any, for the router
        # The stages that only wait for a remote server.
        self._waiting_stages = {stage for stage in self._stages if isinstance(stage.stage, NotedStage)}
        self._is_configured = configured is None  # without a `user_config`, Serve does not call `reconfigure` at the start
        self._publish_weights(None if configured is None else configured.weights)

    def _ranks_by_stage(self, stages: Sequence[tuple[Family, str]], ranks: Ranks | None) -> list[Ranks | None]:
        """Return the ranks that each stage runs on. None: the stage runs in this process alone."""
        return [ranks] * len(stages)

    def _find(self, family: str | None, name: str | None = None) -> SwappableStage:
        """Return the stage that a call means. One that names no family can only mean the process's only one."""
        found = [each for each in self._stages if family in (None, each.family.name) and name in (None, each.name)]
        if len(families := {each.family.name for each in found}) > 1:
            raise InvalidRequestError(f"this process serves {', '.join(sorted(families))}, and the call names none; send it as a job")
        if not found:  # an old replica, while the config changes
            raise NotReadyError(f"this process does not serve {name or 'stages'} of {family} yet; try again")
        return found[0]

    async def run(self, order: Order, /, **inputs: Envelope | CachedStep) -> Envelope:
        """Answer a call; its inputs are keyed by their steps. When cancelled, return only once the stage has stopped working for it."""
        job = order.job
        stage = self._find(order.family if job is None else job.family, order.call.stage)
        # A stage that only waits for another server has many long calls, and none of them can harm it.
        isolated = nullcontext() if stage in self._waiting_stages else self._isolation.admitted(job)
        async with self._health.serving(), isolated as must_yield:
            self._health.refuse_if_broken()  # it may have waited
            return await self._answer(order, stage, inputs, must_yield)

    async def _answer(self, order: Order, stage: SwappableStage, inputs: Inputs, must_yield: threading.Event | None) -> Envelope:
        job = order.job
        whose = (None, "") if job is None else (job.traceparent, job.claim.id)
        with (
            log_context(step=order.step, **({} if job is None else claim_fields(job.claim, job.traceparent))),
            StepSpans(*whose, step=order.step, stage=stage.name, replica=self._replica) as spans,
        ):
            call_run = CallRun(order, stage, self._resources, spans, must_yield)
            self._calls.add(call_run)
            self._last_loras = order.demand.loras or self._last_loras
            try:
                envelope = await call_run.answer(inputs)
            except Exception as error:
                if is_device_lost(error):  # only a new process can go on
                    self._health.mark_broken(describe_device_loss(error))
                    await call_run.take_blame()
                    raise UnavailableError(f"stage {stage.name} lost its device; it is being restarted, try again") from error
                if failure_of(error) is Failure.LOSS and self._health.state is State.BROKEN:
                    await call_run.take_blame()
                else:
                    await call_run.leave()
                if is_out_of_memory(error):  # in any phase
                    # What was blamed for it may quote the request.
                    log.warning("step %s ran out of memory: %s", order.step, error if isinstance(error, RuntimeError) else "on the host")
                    raise call_out_of_memory_error(stage.family, stage.name) from None
                if not isinstance(error, CancelledError):  # only its type: its message may quote the request
                    log.warning("step %s failed with %s", order.step, type(error).__name__)
                raise
            finally:
                self._calls.remove(call_run)
            await call_run.leave()
            return envelope

    async def record_routing_stats(self) -> dict[str, Any]:
        """Tell the callers' routers of this replica's load. Serve asks for it every few seconds."""
        unloaded = frozenset(stage.stage_id for stage in self._stages if not self._gpu.has_weights(stage.stage_id))
        work = sum(call.work_left for call in self._calls)
        return Load(len(self._calls), work, self._last_loras, unloaded).to_stats()

    async def fingerprint(self, family: str | None = None) -> str:
        """Return the fingerprint of a family's weights and code, also when the stage here has weights of its own."""
        return self._find(family).family.fingerprint

    async def steps(self) -> int:
        """Return how many steps the replica has taken since its start."""
        return self._steps.total

    async def reconfigure(self, user_config: Mapping[str, Any]) -> None:
        """Apply a config. A new replica raises when it cannot; one that serves already logs that, and goes on as it is.

        Serve stops a replica whose `reconfigure` raises, and the one that takes its place would fail as well.
        """
        weights = user_config.get("weights")
        try:
            config = self._config.model_validate(user_config)
            self.set_values(config)  # first, so that a lower limit ends a hang for which the rest would wait
            with self._health.watching():
                await self.apply_config(config)
        except Exception as error:
            if not self._is_configured:
                raise
            log.error("stage %s goes on with the weights that it has: %s", self._name, error)
            await asyncio.to_thread(self._publish_weights, weights, str(error))
        else:
            self._is_configured = True
            await asyncio.to_thread(self._publish_weights, weights)

    def set_values(self, config: StageConfig) -> None:
        subgroups = self._thread.subgroups
        if error := min_ranks_error(config.min_ranks, stage=self._name, ranks=subgroups.count):
            raise ConfigError(f"stage {self._name}: user_config.{error}")
        subgroups.min_ranks = config.min_ranks or subgroups.count
        self._thread.sizes.max_size = config.batch or self._default_max_batch
        self._thread.watchdog.config = config
        self._thread.host.limit(config.host_bytes)
        self._thread.set_threads(config.threads)
        self._health.hang_check_seconds = min(POLL_SECONDS, config.hung_seconds / 2)

    async def apply_config(self, config: StageConfig) -> None:
        """Do the work that a config asks for: encode its new prompts, one between two steps."""
        for stage in (each for each in self._stages if each.name == EncodePrompt.stage):
            presets = self._presets[stage]
            for call in presets.choose(config.prompts):
                encode = partial(self._gpu.run, stage.stage_id, partial(presets.encode, call), call=call)
                await asyncio.wrap_future(self._thread.submit_between_steps(encode))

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
        if (reason := self._health.find_error()) is not None:
            raise RuntimeError(reason)

    def __del__(self) -> None:
        """End the other processes that share a stage. Serve calls this when it stops the replica."""
        for stage in getattr(self, "_stages", ()):
            # Leaving the ranks could wait for a hung device. Ray ends them with this process.
            if self._thread.health.state is not State.BROKEN:
                stage.close()
        flush()


class StageReplica(Replica):
    """One replica of one stage of one family. Exchanges its weights between two calls."""

    def __init__(self, family: FamilyArgs, stage: str, cluster: Cluster = RAY) -> None:
        super().__init__(stage, [(call_with_retries(family.make), stage)], cluster)
        (self._stage,) = self._stages

    def _find(self, family: str | None, name: str | None = None) -> SwappableStage:
        return self._stage

    async def apply_config(self, config: StageConfig) -> None:
        began = time.perf_counter()
        weights = config.weights
        if weights != self._stage.weights:
            family = await asyncio.to_thread(call_with_retries, self._prepare, weights, retry_on=STILL_COPYING_ERRORS)
            async with self._health.updating():
                await asyncio.wrap_future(self._thread.submit(self._stage.load, family, weights))
            log.info("stage %s serves %s after %.1f s", self._name, weights or "the family's weights", time.perf_counter() - began)
        await super().apply_config(config)

    def _prepare(self, weights: str | None) -> Family:
        family = self._stage.prepare(weights)
        _ = family.fingerprint  # reads all of the files, which the stage's thread need not wait for
        return family


class SharedReplica(Replica):
    """One process for several stages, of one or more families. The weights of idle ones wait in RAM when the device is full."""

    _config = SharedConfig

    def __init__(self, args: SharedArgs, cluster: Cluster = RAY) -> None:
        families = [call_with_retries(each.make) for each in args.families]
        super().__init__(SHARED, [(family, stage) for family in families for stage in args.stages_of(family)], cluster)

    def _ranks_by_stage(self, stages: Sequence[tuple[Family, str]], ranks: Ranks | None) -> list[Ranks | None]:
        """Let all multi-GPU stages share one group of ranks, one stage at a time."""
        joint = ranks and replace(ranks, joint=SharedRankGroup())
        return [joint if stages_on_ranks(family, [stage]) else None for family, stage in stages]

    async def swaps(self) -> int:
        """Return how often the device has changed its model since the start."""
        return self._gpu.swaps

    def set_values(self, config: StageConfig) -> None:
        assert isinstance(config, SharedConfig)
        self._thread.order.jobs_per_round = config.jobs_per_round
        super().set_values(config)


def _read_user_config(kind: type[StageConfig]) -> StageConfig | None:
    """Return what Serve will give to `reconfigure` once the replica is made; None: nothing."""
    if (options := deployment_options()) is None:
        return StageConfig()
    return None if options.user_config is None else kind.model_validate(options.user_config)
