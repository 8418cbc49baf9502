"""Build the queueing model of a layout, which the simulator runs to predict latencies.

Each deployment becomes a `StageQueue` (a queue with replicas), and each call of a request becomes a `StageVisit` to one queue.
"""

from collections.abc import Mapping, Sequence

from aiprod.capacity.gpus import GPUKind
from aiprod.capacity.layouts.applications import MIN_RANKS, accepted_calls
from aiprod.capacity.layouts.costs import USUAL_BATCH_SIZE, CallCost, Costs, ModelCost, RequestCost
from aiprod.capacity.layouts.layout import Deployment, Layout, StageId
from aiprod.capacity.layouts.processes import Process, divide_memory
from aiprod.capacity.layouts.shared_group import shared_group
from aiprod.capacity.layouts.throughput import MIN_SECONDS
from aiprod.capacity.simulation.model import QueueingModel, ReplicaGPUs, StageQueue, StageVisit
from deployments.config.defaults import MAX_BATCH_SIZE


def requests_of(costs: Costs) -> list[tuple[ModelCost, RequestCost]]:
    """Return every model's requests, in the order in which `queueing_model_of` numbers them."""
    return [(model, request) for model in costs.models for request in model.requests]


def queueing_model_of(costs: Costs, layout: Layout, *, seed: int = 0) -> QueueingModel:
    """Return the queueing model of a layout, with all of its replicas running."""
    deployments = [_SimulatedDeployment(each, costs, layout) for each in layout.deployments if each.gpu_indices or each.is_on_cpu]
    # For each stage: the index of its queue in the model, and the description of its deployment.
    by_stage = {stage_id: (number, each) for number, each in enumerate(deployments) for stage_id in each.process.stages}
    jobs: list[tuple[StageVisit, ...]] = []  # for each typical request: the visits that it makes
    # Some models have two transformers. With the option `split`, each is a stage, so a denoiser call becomes two
    # calls. `model.second` is the fraction of the sampling that the second transformer does.
    second_fractions = {model.name: model.second for model in costs.models if "split" in layout.added_options[model.name]}
    for model, request in requests_of(costs):
        calls = _split(request.calls, second_fractions, own=model.name)
        visits: list[StageVisit] = []
        for call in calls:
            stage_id = StageId(call.family or model.name, call.stage)
            queue_index, deployment = by_stage[stage_id]
            visits.append(deployment.visit(queue_index, stage_id, call))
        jobs.append(tuple(visits))
    # For each entry of `jobs`: the index of its video model in `costs.models`.
    families = tuple(number for number, model in enumerate(costs.models) for _ in model.requests)
    return QueueingModel(
        tuple(each.queue for each in deployments), tuple(jobs), families, costs.overhead, job_slots=layout.job_slots, seed=seed
    )


class _SimulatedDeployment:
    """Describes one deployment to the simulator. Call times are those on the deployment's first GPU."""

    def __init__(self, deployment: Deployment, costs: Costs, layout: Layout) -> None:
        # A variant is a model with one set of memory-saving options. Pick the variants that the layout has chosen.
        variants = {
            model.name: each for model in costs.models for each in model.variants if each.options == layout.added_options[model.name]
        }
        stages = {stage_id: variants[stage_id.family].stages[stage_id.stage] for stage_id in deployment.stage_ids}
        self.process = Process(deployment.name, stages, is_shared=deployment.is_shared)
        self._deployment = deployment
        self._layout = layout
        self._gpu = layout.gpu_kinds[0 if deployment.is_on_cpu else deployment.gpu_indices[0]]
        self._is_shared_group = self.process.is_shared and deployment.ranks_per_replica > 1  # several stages share one multi-GPU replica
        if self._is_shared_group:
            (model,) = costs.models
            has_all_stages = layout.form == "shared"
            self.process = shared_group(
                model, variants[model.name], self._gpu, ranks=deployment.ranks_per_replica, has_all_stages=has_all_stages
            )

    @property
    def queue(self) -> StageQueue:
        """The deployment's queue and replicas, each replica with its GPUs and their relative speed."""
        deployment = self._deployment
        ranks = deployment.ranks_per_replica
        groups = [deployment.gpu_indices[first : first + ranks] for first in range(0, len(deployment.gpu_indices), ranks)]
        speeds = {gpu: self._seconds_on(self._gpu) / self._seconds_on(gpu) for gpu in set(self._layout.gpu_kinds)}
        return StageQueue(
            deployment.name,
            deployment.replica_count,
            max_ongoing_calls=accepted_calls(
                deployment, self._layout, is_single=self._layout.has_fixed_replicas and deployment.replica_count == 1
            ),
            max_batch_size=1 if self._is_shared_group or deployment.is_on_cpu else deployment.max_batch_size or MAX_BATCH_SIZE,
            replica_gpus=tuple(ReplicaGPUs(gpus, speeds[self._layout.gpu_kinds[gpus[0]]]) for gpus in groups),
            is_shared=self.process.is_shared,
            min_ranks=MIN_RANKS if ranks > 1 and not self._is_shared_group else None,
        )

    def visit(self, queue_index: int, stage_id: StageId, call: CallCost) -> StageVisit:
        """Return a call as the simulator needs it, with its times adjusted for offloading, VAE tiles and weight swaps."""
        gpu = self._gpu
        cost = self.process.stages[stage_id]
        alone = call.seconds[gpu.timing_key]
        batched = call.batched.get(gpu.timing_key, alone)
        on_ranks = {1: 1.0, **call.on_ranks.get(gpu.timing_key, {})}
        if self._is_shared_group:
            alone = batched = call.seconds_on(gpu, ranks=self._deployment.ranks_per_replica)
        if mean := cost.ways[0].seconds[gpu.timing_key]:
            streaming = gpu.copy_seconds(cost.streamed) * batched / mean
            slower = self.process.way_of(cost, gpu, self._budget_on(gpu)).seconds[gpu.timing_key] / mean
            if streaming:  # each rank fetches all offloaded weights
                on_ranks = {size: max(fraction * alone, streaming) / max(alone, streaming) for size, fraction in on_ranks.items()}
            alone = max(slower * alone, streaming)
            batched = max(slower * batched, streaming)
        leaving = self.process.swapped_networks_on(gpu) if self.process.swaps_weights_on(gpu) else {}
        moving = tuple(name for name in cost.networks if name in leaving)
        return StageVisit(
            queue_index,
            alone,
            call.spread,
            call.inputs,
            call.hop,
            call.steps,
            batch_key=(stage_id, call.units),
            per_batch_fraction=(1 - batched / alone) / (1 - 1 / USUAL_BATCH_SIZE) if alone else 0.0,
            host_seconds=call.host,
            time_fraction_by_ranks=on_ranks,
            stage_id=str(stage_id),
            swapped_networks=moving,
            swap_in_seconds=gpu.copy_seconds(sum(leaving[name] for name in moving)),
        )

    def _budget_on(self, gpu: GPUKind) -> float:
        stated = self._deployment.vae_budget_bytes
        return divide_memory([self.process], gpu)[self.process] if stated is None else stated

    def _seconds_on(self, gpu: GPUKind) -> float:
        return max(self.process.time_on(gpu, self._budget_on(gpu)).total_seconds, MIN_SECONDS)


def _split(calls: Sequence[CallCost], second_fractions: Mapping[str, float], *, own: str) -> list[CallCost]:
    """Return the calls of a request to the model `own`, with each sampling of a split model divided between its two stages."""
    divided: list[CallCost] = []
    moved: list[int] = []  # where each call's result is among them
    for call in calls:
        whole = call.model_copy(update={"inputs": tuple(moved[each] for each in call.inputs)})
        if call.stage == "denoiser" and (second := second_fractions.get(call.family or own)) is not None:
            rest = _part_of(whole, second).model_copy(update={"stage": "denoiser_2", "inputs": (len(divided),)})
            divided += [_part_of(whole, 1 - second), rest]
        else:
            divided.append(whole)
        moved.append(len(divided) - 1)
    return divided


def _part_of(call: CallCost, fraction: float) -> CallCost:
    def scaled(seconds: Mapping[str, float]) -> dict[str, float]:
        return {sheet: fraction * each for sheet, each in seconds.items()}

    steps = max(round(fraction * call.steps), 1)
    return call.model_copy(update={"steps": steps, "seconds": scaled(call.seconds), "batched": scaled(call.batched)})
