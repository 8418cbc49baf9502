"""Compute the time and memory that a model's stages need under each memory-saving option, for the layout planner.

The options are FP8, offloading, and `split`, which puts a denoiser's two transformers into the stages `denoiser` and
`denoiser_2`. A model with one choice of these options is a "variant".

A model is rehearsed only once, and not once for each variant. Each variant's costs are calculated from that rehearsal
and from the headers of the weight files.
"""

from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass, replace
from typing import Any

from aiprod.capacity.gpus import GPUS, GPUKind
from aiprod.capacity.layouts.costs import Costs, ModelCost, RequestCost, RunMode, StageCost, Variant, stage_cost
from aiprod.capacity.memory.host_memory import buffer_bytes
from aiprod_components.declarations import FRAMES
from aiprod_components.errors import ConfigError
from aiprod_components.families.base import Family
from aiprod_components.families.options import CONDITIONING_OFFLOAD, GROUP_OFFLOAD
from aiprod_components.families.weight_sizes import (
    StageNetwork,
    is_streamed,
    loras_on_gpu,
    loras_on_host,
    networks_in,
    resident_fractions,
    stored_fractions,
    weight_bytes,
)
from aiprod_components.stage_table import SAMPLING_STAGES
from aiprod_components.stages import needs_gpu, stages_of
from deployments.config.settings import HOST_BYTES, FamilyArgs

# Without a rehearsal, the denoiser and the refiner are assumed to need this fraction of GPU memory beyond their weights.
UNKNOWN_WORKING_FRACTION = 0.2


@dataclass(frozen=True)
class StageWork:
    """Holds a stage's memory and time before any memory-saving option is applied.

    The times and passes are averages per video, over all expected requests.
    """

    weight_bytes: float  # without FP8
    ways: tuple[RunMode, ...]  # the ways to run the stage, each with its memory and seconds; a VAE has one per tile size
    host_seconds: float = 0.0  # CPU seconds in addition to the GPU's time
    forward_passes: float = 0.0

    def scaled(self, factor: float) -> "StageWork":
        """Return a copy whose seconds and passes are multiplied by `factor`."""
        ways = []
        for way in self.ways:
            seconds = {gpu: factor * each for gpu, each in way.seconds.items()}
            ways.append(RunMode(working=way.working, seconds=seconds))
        return StageWork(self.weight_bytes, tuple(ways), factor * self.host_seconds, factor * self.forward_passes)


@dataclass(frozen=True)
class ModelWork:
    """Holds the memory and time of a model's stages, as its `args` configure it.

    `costs_of` turns this into a `ModelCost`, the planner's input. It copies the values after `stages` unchanged.
    """

    args: Mapping[str, Any]
    family: Family
    stages: Mapping[str, StageWork]
    second_denoiser_fraction: float = 0.5  # of the sampling, which `split` would move to `denoiser_2`
    largest_video: str | None = None  # that memory is planned for, as WIDTHxHEIGHTxFRAMES
    requests: tuple[RequestCost, ...] = ()  # the calls of each typical request
    rank_counts: tuple[int, ...] = ()  # the numbers of GPUs that a replica of the denoiser or refiner can span
    guidance_parallel_rank_counts: tuple[int, ...] = ()  # those at which each half of the GPUs runs one guidance pass


def make_family_for_layout(args: Mapping[str, Any]) -> Family:
    """Make a family from its args. Raises AiprodError if that fails.

    Args that require several ranks are refused, because the planner chooses the number of ranks.
    """
    family = FamilyArgs.model_validate(args).make()
    _refuse_ranks(family)
    return family


def _refuse_ranks(family: Family) -> None:
    if error := family.unshared_error:
        way_out = "and let --slo plan the ranks; or write a config with placement_group_bundles (docs/tuning/performance.md)"
        raise ConfigError(f"--arg {error}, {way_out}")


def estimate_costs(
    args: Mapping[str, Any],
    gpu: GPUKind,
    sizes: Mapping[str, float] | None = None,
) -> Costs:
    """Return a model's costs from its headers or these `sizes`. All stages count as equally slow."""
    return costs_of([estimate_work(args, gpu, sizes)], source=None)


def estimate_work(
    args: Mapping[str, Any],
    gpu: GPUKind,
    sizes: Mapping[str, float] | None = None,
) -> ModelWork:
    """Return a model's work without a rehearsal: its weights, and a second for each stage."""
    family = make_family_for_layout(args)
    # `weight_bytes` counts two bytes for a weight. Other models in float32 wait for their rehearsal.
    widening = 2 if family.architecture.is_placed_by_weights and family.options.dtype_name == "float32" else 1
    stages: dict[str, StageWork] = {}
    for stage in stages_of(family):
        if stage not in family.missing_weights:
            working = UNKNOWN_WORKING_FRACTION * gpu.memory_gb * 1e9 if stage in SAMPLING_STAGES else 0.0
            way = RunMode(working=working, seconds={each.timing_key: 1.0 for each in (*GPUS, gpu)})
            weights = (sizes or {}).get(stage) or widening * weight_bytes(family, stage)
            stages[stage] = StageWork(weights, (way,))
    return ModelWork(args, family, stages)


def costs_of(models: Sequence[ModelWork], *, source: str | None, is_measured: bool = False) -> Costs:
    """Return the costs of models with all their variants, and with their equal parts marked."""
    networks: list[StageNetwork] = []
    costs: list[ModelCost] = []
    for model in models:
        family = model.family
        _refuse_ranks(family)
        keys = _network_keys(model, networks)
        variants = [_variant(model, options, keys) for options in _savings(model)]
        unloaded = [stage for stage in stages_of(family) if stage not in model.stages]
        args = {name: value for name, value in model.args.items() if name != "shared_stages"}
        cost = ModelCost(
            args=args,
            variants=tuple(variants),
            unloaded=tuple(unloaded),
            video=model.largest_video,
            requests=model.requests,
            second=model.second_denoiser_fraction,
            ranks=model.rank_counts,
            halved=model.guidance_parallel_rank_counts,
        )
        costs.append(cost)
    return Costs(models=tuple(costs), source=source, is_measured=is_measured)


def own_costs(model: ModelWork) -> Mapping[str, StageCost]:
    """Return the costs of a model's stages with its own options."""
    return _variant(model, {}, _network_keys(model, [])).stages


def with_options(family: Family, options: Mapping[str, Any]) -> Family:
    return replace(family, options=family.options.changed(**options)) if options else family


def _savings(model: ModelWork) -> Iterator[dict[str, Any]]:
    """Yield the options that the model has, and that its own args leave open."""
    own = model.family.options
    exact: list[dict[str, Any]] = [{}]
    if model.family.can_split and "split" not in model.args:
        exact.append({"split": True})
    may_offload = "offload" not in model.args
    if may_offload and model.family.can_precompute:
        exact.append({"offload": CONDITIONING_OFFLOAD})
    yield from exact
    if "offload" in own.names() and "precision" not in model.args:
        for saving in own.savings():
            if saving.option == "precision":
                yield from ({"precision": saving.value} | each for each in exact)
    if may_offload and own.can_offload:
        yield {"offload": GROUP_OFFLOAD}


def _network_keys(model: ModelWork, known: list[StageNetwork]) -> dict[tuple[str, str], str]:
    """Name each network of each stage after the first equal one. New ones are added to `known`."""
    keys: dict[tuple[str, str], str] = {}
    for stage in model.stages:
        for network in networks_in(model.family, stage):
            first = next((each for each in known if network.equals(each, is_exact=False)), network)
            if first is network:
                known.append(network)
            keys[stage, network.name] = f"{first.family.name}.{first.stage}.{first.name}"
    return keys


def _variant(
    model: ModelWork,
    options: Mapping[str, Any],
    keys: Mapping[tuple[str, str], str],
) -> Variant:
    family = with_options(model.family, options)
    works = dict(model.stages)
    if "split" in options:
        half = replace(works["denoiser"], weight_bytes=works["denoiser"].weight_bytes / 2)
        works["denoiser"] = half.scaled(1 - model.second_denoiser_fraction)
        works["denoiser_2"] = half.scaled(model.second_denoiser_fraction)
    stages: dict[str, StageCost] = {}
    for stage in filter(works.__contains__, stages_of(family)):
        work = works[stage]
        stored = work.weight_bytes * stored_fractions(family).get(stage, 1)
        networks: dict[str, float] = {}
        for name, fraction in _network_fractions(family, stage).items():
            key = keys.get((stage, name), f"{family.name}.{stage}.{name}")
            if (form := family.options.of_network(name)) != model.family.options.of_network(name):
                key = f"{key} {form}"
            networks[key] = fraction * stored
        declared = family.plugins.find_stage(stage)[1] if stage in family.plugins.stage_names else None
        stages[stage] = stage_cost(
            stage,
            networks,
            work.ways,
            resident_fraction=resident_fractions(family).get(stage, 1),
            is_on_cpu=declared is not None and not needs_gpu(family, stage),
            host_seconds=work.host_seconds,
            streamed=streamed_bytes(family, stage, weights=stored, passes=work.forward_passes),
            buffers=HOST_BYTES if declared and declared.takes == FRAMES else buffer_bytes([stage]),
            loras=loras_on_gpu(family, stage),
            host_loras=loras_on_host(family) if stage in SAMPLING_STAGES else 0,
        )
    return Variant(options=options, stages=stages)


def _network_fractions(family: Family, stage: str) -> dict[str, float]:
    networks = networks_in(family, stage)
    if len(networks) < 2:
        return {networks[0].name if networks else stage: 1.0}
    sizes = {each.name: each.weight_bytes() or 1 for each in networks}  # random ones have no header
    return {name: size / sum(sizes.values()) for name, size in sizes.items()}


def streamed_bytes(family: Family, stage: str, *, weights: float, passes: float) -> float:
    """Return the bytes that offloading brings to the GPU in this many passes of a stage."""
    if not is_streamed(family, stage):
        return 0.0
    has_several = stage in SAMPLING_STAGES and family.has_two_transformers
    return passes * weights / (len(family.networks_of(stage)) if has_several else 1)
