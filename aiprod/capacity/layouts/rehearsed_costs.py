"""Estimate the memory and time of each model's stages for the capacity planner, by rehearsing the model's typical requests.

A rehearsal runs a request without weights, on PyTorch's meta device (`capacity/rehearsal`).
"""

from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass, field, replace
from itertools import chain, repeat
from typing import Any

from aiprod.capacity.gpus import GPUS, GPUKind
from aiprod.capacity.layouts.calls import calls_of, seconds_at_full_load
from aiprod.capacity.layouts.costs import Costs, RequestCost, RunMode, computed_from
from aiprod.capacity.layouts.variants import ModelWork, StageWork, costs_of, make_family_for_layout, with_options
from aiprod.capacity.layouts.workload import TypicalRequest, plan_requests
from aiprod.capacity.pools import Pool, with_gpus
from aiprod.capacity.rehearsal.runner import Rehearsal
from aiprod.capacity.timing.exchanges import Parallelism, parallelism_of
from aiprod_components.calls import DecodeTiny, DecodeVideo
from aiprod_components.devices.vae_memory import MIN_BUDGET_BYTES, MemoryBudget
from aiprod_components.families.base import Family
from aiprod_components.families.weight_sizes import stored_fractions
from aiprod_components.models.tile_choice import WORKSPACE_FACTOR
from aiprod_components.pipelines.features.first_frame import plan_video
from aiprod_components.pipelines.request.video_request import VideoRequest
from aiprod_components.stage_table import VAE_STAGES
from aiprod_components.stages.vae_memory import budget_on_own_gpu
from deployments.jobs.work import task_graph_of

# A VAE is rehearsed with ever smaller tiles, until its working memory is at most this fraction of the smallest GPU's memory.
SMALL_VAE_FRACTION = 1 / 12


@dataclass(frozen=True)
class RehearsedRequest:
    """Holds a typical request, and the rehearsal of the steps that one family runs for it."""

    request: VideoRequest
    rehearsal: Rehearsal
    traffic_fraction: float = 1.0
    body: Mapping[str, Any] = field(default_factory=dict[str, Any])  # the JSON body that `request` was parsed from
    other_rehearsals: Sequence[Rehearsal] = ()  # of the other families that run steps of its plan

    @property
    def rehearsals(self) -> dict[str, Rehearsal]:
        """The rehearsals of all steps, by family."""
        return {each.family.name: each for each in (self.rehearsal, *self.other_rehearsals)}


def rehearse_models(
    models: Sequence[Mapping[str, Any]],
    pools: Sequence[Pool],
    requests: Sequence[TypicalRequest] = (),
    *,
    with_ranks: bool = False,
) -> Costs:
    """Return the memory and time that the models' stages need on the GPUs of `pools`. Raises AiprodError.

    Each of `models` is the `args` that build a family, as in serve_config.yaml.
    Each of `requests` is a typical request's body with its relative frequency.
    With `with_ranks`, the times of replicas that span several GPUs are computed too.
    """
    families = [make_family_for_layout(args) for args in models]
    source = computed_from(pool.gpu_kind for pool in with_gpus(pools))  # a phrase that tells the user what the times are based on
    work = rehearse_work(models, families, pools, requests, with_ranks=with_ranks)
    return costs_of(work, source=source)


def rehearse_work(
    models: Sequence[Mapping[str, Any]],
    families: Sequence[Family],
    pools: Sequence[Pool],
    requests: Sequence[TypicalRequest],
    *,
    with_ranks: bool = False,
) -> list[ModelWork]:
    """Rehearse each request, and return the work of each model. Raises AiprodError."""
    gpus = [pool.gpu_kind for pool in with_gpus(pools)]
    largest = max(gpus, key=lambda gpu: gpu.memory_gb)
    planned = plan_requests(requests, families)
    # `planned` has the given requests first, and then default videos, which get an empty body.
    bodies = chain((body for body, _ in requests), repeat(dict[str, Any]()))
    by_name = {family.name: family for family in families}
    done: dict[str, list[RehearsedRequest]] = {name: [] for name in by_name}  # the requests for which each family runs steps
    for (each, fraction), body in zip(planned, bodies, strict=False):
        names = (each.family.name, *each.plan.other_families)
        rehearsals = {name: Rehearsal(by_name[name], each.plan, largest, skips_other_families=True) for name in names}
        for name in names:
            others = [rehearsals[other] for other in names if other != name]
            done[name].append(RehearsedRequest(each.request, rehearsals[name], fraction, body, others))
    return [work_of(args, family, done[family.name], gpus, with_ranks=with_ranks) for args, family in zip(models, families, strict=True)]


def work_of(
    args: Mapping[str, Any],
    family: Family,
    requests: Sequence[RehearsedRequest],
    gpus: Sequence[GPUKind],
    *,
    with_ranks: bool = False,
) -> ModelWork:
    """Combine a model's requests: their seconds are weighted by their fractions of the traffic, and memory is the largest need."""
    stages: dict[str, StageWork] = {}
    decoded = [*requests, *_with_vae(family, requests, gpus)]
    for stage in requests[0].rehearsal.stages:
        needs = [(each.rehearsal.stages[stage], each.traffic_fraction) for each in requests]
        stages[stage] = StageWork(
            weight_bytes=max(each.weight_bytes for each, _ in needs) / stored_fractions(family).get(stage, 1),
            ways=_ways(family, stage, decoded if stage == DecodeVideo.stage else requests, gpus),
            host_seconds=sum(fraction * each.host_cpu_seconds for each, fraction in needs),
            forward_passes=sum(each.traffic_fraction * each.rehearsal.passes_of(stage) for each in requests),
        )
    if (encoder := stages.get("vae_encoder")) and not encoder.ways[0].working:
        # Other requests may bring an image.
        working = min(stages["vae_decoder"].ways[-1].working, MIN_BUDGET_BYTES)
        way = RunMode(working=working, seconds=encoder.ways[0].seconds)
        stages["vae_encoder"] = replace(encoder, ways=(way,))
    own = [each for each in requests if each.rehearsal.plan.family == family.name]  # for the others, it only runs some steps
    largest = max((each.request.video for each in own), key=lambda video: video.pixels)
    video = f"{largest.width}x{largest.height}x{largest.num_frames}"
    sharing = parallelism_of(family) if with_ranks else Parallelism()
    timed = [gpu for gpu in _timed(gpus) if any(gpu.timing_key == each.timing_key for each in gpus)]
    costs = [
        RequestCost(
            body=each.body, share=each.traffic_fraction, calls=calls_of(each.rehearsal.plan, each.rehearsals, timed, with_ranks=with_ranks)
        )
        for each in own
    ]
    return ModelWork(
        args,
        family,
        stages,
        _second_fraction(family, requests),
        video,
        tuple(costs),
        sharing.rank_counts,
        sharing.guidance_parallel_rank_counts,
    )


def _with_vae(family: Family, requests: Sequence[RehearsedRequest], gpus: Sequence[GPUKind]) -> Iterator[RehearsedRequest]:
    """Yield each tiny-decoder request again with the full VAE, for its memory only: any client may ask for an exact video."""
    largest = max(gpus, key=lambda gpu: gpu.memory_gb)
    for each in requests if family.tiny_decoder is not None else ():
        plan = each.rehearsal.plan
        if any(isinstance(step.call, DecodeTiny) for step in plan.steps):
            steps = (
                replace(step, call=DecodeVideo(**vars(step.call))) if isinstance(step.call, DecodeTiny) else step for step in plan.steps
            )
            exact = Rehearsal(family, replace(plan, steps=tuple(steps)), largest, skips_other_families=True)
            yield RehearsedRequest(each.request, exact, traffic_fraction=0.0)


def _timed(gpus: Sequence[GPUKind]) -> list[GPUKind]:
    """Return a GPU for each `sheet` that there can be."""
    return [*GPUS, *(gpu for gpu in gpus if gpu.measured is not None)]


def _ways(
    family: Family,
    stage: str,
    requests: Sequence[RehearsedRequest],
    gpus: Sequence[GPUKind],
) -> tuple[RunMode, ...]:
    """Return the way on the largest GPU, and for a VAE those with half the memory of the one before."""
    sizes = [gpu.memory_gb * 1e9 for gpu in gpus]
    ways = [_way_in(family, budget_on_own_gpu(family, max(sizes)), stage, requests, gpus)]
    while stage in VAE_STAGES and ways[-1].working > SMALL_VAE_FRACTION * min(sizes):
        budget = WORKSPACE_FACTOR * ways[-1].working / 2
        smaller = _way_in(family, MemoryBudget(budget, budget), stage, requests, gpus)
        if smaller.working < ways[-1].working:
            ways.append(smaller)
        if smaller.working > budget:  # these are its smallest tiles
            break
    return tuple(ways)


def _way_in(family: Family, budget: MemoryBudget, stage: str, requests: Sequence[RehearsedRequest], gpus: Sequence[GPUKind]) -> RunMode:
    needs = [(each.rehearsal.needs_in(budget, stage), each.traffic_fraction) for each in requests if each.rehearsal.calls(stage)]

    def seconds_on(gpu: GPUKind) -> float:
        return sum(fraction * seconds_at_full_load(family, stage, each, gpu) for each, fraction in needs)

    seconds = {gpu.timing_key: seconds_on(gpu) for gpu in _timed(gpus)}
    return RunMode(working=max((each.working_bytes for each, _ in needs), default=0), seconds=seconds)


def _second_fraction(family: Family, requests: Sequence[RehearsedRequest]) -> float:
    """Return the fraction of the sampling that the second of two transformers does."""
    if not family.can_split:
        return 0.0
    split = with_options(family, {"split": True})
    units = {"denoiser": 0.0, "denoiser_2": 0.0}
    for each in requests:
        families = {name: rehearsal.family for name, rehearsal in each.rehearsals.items()} | {family.name: split}
        for task in task_graph_of(plan_video(each.request, family=families[each.rehearsal.plan.family], families=families)).tasks:
            if task.family == family.name and task.stage in units:
                units[task.stage] += each.traffic_fraction * task.units
    return units["denoiser_2"] / (sum(units.values()) or 1)
