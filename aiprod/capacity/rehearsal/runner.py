"""Rehearse a request: run each stage of its plan without weights, to count the stage's memory and kernels.

The stages run their real code on PyTorch's meta device, whose tensors have a shape but no values. Allocations and operations are
counted as they happen. Only one or two denoising steps are run, and the last one's counts are repeated for the remaining steps.
A plugin's stage is never built or run. Its memory and work follow from its declaration.
"""

import warnings
from collections import Counter
from collections.abc import Collection, Mapping
from dataclasses import dataclass, field, fields, replace
from functools import cached_property, reduce
from typing import Any, cast

import torch

from aiprod.capacity.gpus import GPUKind
from aiprod.capacity.rehearsal.meter import CPU, META, Meter
from aiprod.capacity.rehearsal.operations import Operation
from aiprod.capacity.sample_requests import grey_file
from aiprod.capacity.timing.speeds import DEFAULT_BACKEND
from aiprod_components.calls import DecodeVideo, Denoise, DenoiseAudio, LoraUse, Pause, Refine, Sample
from aiprod_components.calls.decoding import RAW_FRAMES, DecodeTail
from aiprod_components.calls.plugin_stages import RunPluginStage
from aiprod_components.calls.skips import Skips
from aiprod_components.declarations import LATENTS
from aiprod_components.devices.vae_memory import MemoryBudget
from aiprod_components.errors import ConfigError
from aiprod_components.families.base import Family
from aiprod_components.families.weight_sizes import weight_bytes
from aiprod_components.local import NoProgress
from aiprod_components.plan import Call, Plan, Step, call_cost, fill
from aiprod_components.stage_table import SAMPLING_STAGES, VAE_STAGES
from aiprod_components.stages import make_stage, stages_of
from aiprod_components.stages.base import SteppedStage
from aiprod_components.stages.vae_memory import budget_on_own_gpu, memory_budget_of
from aiprod_components.tensors import Tail, TensorTree
from aiprod_components.values import Video, VideoShape

CPU_SECONDS_PER_PIXEL = 0.06e-6  # CPU time per pixel to encode and store frames with the default encoder (benchmarks/server.md)
# Maps each value of the model option `attention` to the backend that its speed is estimated with: `xformers` is taken to
# be as fast as `flash`. Other values, such as `auto`, count as torch's default, since the faster backends may not be installed.
BACKENDS: Mapping[str, str] = {"flash3": "flash3", "flash": "flash", "xformers": "flash", "sage": "sage"}


@dataclass(frozen=True)
class StageNeeds:
    """The memory and the work that a stage needs."""

    weight_bytes: int
    peak_bytes: int  # including the weights
    operations: Mapping[Operation, float] = field(default_factory=dict[Operation, float])  # how often each kernel runs
    host_cpu_seconds: float = 0.0  # CPU time for encoding and storing frames

    @property
    def working_bytes(self) -> int:
        """The peak bytes beyond the weights."""
        return self.peak_bytes - self.weight_bytes

    @cached_property
    def flops(self) -> float:
        return sum(each.flops * count for each, count in self.operations.items())

    @cached_property
    def moved_bytes(self) -> float:
        """The bytes that kernels other than matrix products read and write."""
        return sum(each.moved_bytes * count for each, count in self.operations.items() if not each.flops)

    @cached_property
    def launches(self) -> float:
        """The number of kernels that the CPU launches one by one. Kernels replayed in a CUDA graph do not count."""
        return sum(count for each, count in self.operations.items() if not each.is_replayed)

    def gpu_seconds(self, gpu: GPUKind) -> float:
        """Return how long a GPU computes."""
        return sum(each.seconds(gpu) * count for each, count in self.operations.items())

    def launch_seconds(self, gpu: GPUKind) -> float:
        """Return how long the GPU's host takes to launch all kernels."""
        return sum(each.launch_seconds(gpu) * count for each, count in self.operations.items())

    def seconds(self, gpu: GPUKind) -> float:
        """Return how long the stage takes with its weights on the GPU. The host launches while the GPU computes."""
        return max(self.gpu_seconds(gpu), self.launch_seconds(gpu))

    def followed_by(self, other: "StageNeeds") -> "StageNeeds":
        """Return the needs of two calls to one stage, one after the other."""
        operations = Counter(dict(self.operations))
        operations.update(dict(other.operations))
        host = self.host_cpu_seconds + other.host_cpu_seconds
        return StageNeeds(max(self.weight_bytes, other.weight_bytes), max(self.peak_bytes, other.peak_bytes), operations, host)


class Rehearsal:
    """Runs the steps of a plan without weights. Afterwards, `steps` has what each step needs, by its name.

    A VAE chooses its tiles as if it had `gpu` to itself, by default a GPU of 80 GB.
    If several families run the plan's steps, each needs a rehearsal with `skips_other_families`.
    Raises ConfigError if the family cannot be rehearsed, or for another family's step that is not to be skipped.
    """

    def __init__(self, family: Family, plan: Plan, gpu: GPUKind | None = None, *, skips_other_families: bool = False) -> None:
        other = next((step.stage_id for step in plan.steps if step.other_family is not None), None)
        if other and not skips_other_families:
            raise ConfigError(f"{other} is another model's stage, and only one model is rehearsed; leave first_frame_model out")
        self.family = family
        if gpu is not None:
            family = replace(family, vae_budget=budget_on_own_gpu(family, gpu.memory_gb * 1e9))
        self._family = outlined(family)
        self._plan = plan
        self._backend = _backend_of(family)
        self._calls: dict[str, Call[Any]] = {}
        self.steps: dict[str, StageNeeds] = {}
        self._tried: list[tuple[str, Family, StageNeeds]] = []  # stages with other options; families have no hash
        results: dict[str, Any] = {}
        for step in filter(self._is_own, plan.steps):
            self._calls[step.name] = call = fill(step.call, results | self._stand_ins(step, results))
            if isinstance(call, RunPluginStage):
                self.steps[step.name] = self._declared_needs(call)
                results[step.name] = call.source if call.takes == LATENTS else Video(b"", call.video, "")
                continue
            try:
                self.steps[step.name], results[step.name] = rehearse(self._family, call, backend=self._backend)
            except (IndexError, RuntimeError) as error:
                raise ConfigError(f"{family.name} cannot be rehearsed: its {step.call.stage} asks for numbers ({error})") from error

    def _is_own(self, step: Step) -> bool:
        if self.family.name in self._plan.other_families:
            return step.other_family is not None and step.other_family.name == self.family.name
        return step.other_family is None

    def _stand_ins(self, step: Step, results: Mapping[str, Any]) -> dict[str, Any]:
        """Return the inputs of a step that no rehearsal makes: encoded files, and the results of other families."""
        missing = [each for each in self._plan.steps if each.name in step.inputs and isinstance(results.get(each.name), Video | None)]
        if isinstance(step.call, RunPluginStage):
            return dict.fromkeys(each.name for each in missing)
        return {each.name: grey_file(each.call.video) for each in missing if isinstance(each.call, DecodeVideo | RunPluginStage)}

    def _declared_needs(self, call: RunPluginStage) -> StageNeeds:
        """Return the needs of a plugin's call: its declared memory, and as many of the last sampler's kernels as its cost says."""
        grid = self._family.grid
        sampled = {name: call_cost(each, each.work(grid)) for name, each in self._calls.items() if each.stage in SAMPLING_STAGES}
        operations: dict[Operation, float] = {}
        if last := next((name for name in reversed(sampled) if sampled[name]), None):
            factor = call_cost(call, call.work(grid)) / sampled[last]
            operations = {each: factor * count for each, count in self.steps[last].operations.items()}
        size = weight_bytes(self.family, call.stage)
        return StageNeeds(size, size, operations, 0.0 if call.encoding is None else call.video.pixels * CPU_SECONDS_PER_PIXEL)

    @cached_property
    def stages(self) -> dict[str, StageNeeds]:
        """What each stage needs. One without a step in the plan needs its weights."""
        family = self._family
        return {stage: self.needs_of(stage) for stage in stages_of(family) if stage not in family.missing_weights}

    @property
    def plan(self) -> Plan:
        return self._plan

    def passes_of(self, stage: str) -> int:
        """Return how often the plan runs a stage's network."""
        steps = [step for step in self._plan.steps if step.call.stage == stage and self._is_own(step)]
        return sum(self._plan.work_of(step).network_calls for step in steps)

    def needs_in(self, budget: MemoryBudget, stage: str, family: Family | None = None) -> StageNeeds:
        """Return what a stage needs when its VAE, if it runs one, has this memory budget."""
        if stage in VAE_STAGES and self.calls(stage) and budget != memory_budget_of(self._family, META):
            return self.needs_of(stage, replace(family or self._family, vae_budget=budget))
        return self.needs_of(stage, family)

    def calls(self, stage: str) -> bool:
        """Return whether the plan has a step for a stage."""
        return any(call.stage == stage for call in self._calls.values())

    def needs_of(self, stage: str, family: Family | None = None) -> StageNeeds:
        """Return what a stage needs for all its steps; `family` may have other options than the rehearsed one."""
        own = [name for name, call in self._calls.items() if call.stage == stage]
        if stage in self.family.plugins.stage_names:  # no option of the family changes its needs
            size = weight_bytes(self.family, stage)
            return reduce(StageNeeds.followed_by, (self.steps[name] for name in own), StageNeeds(size, size))
        if not own:
            return _prepare(self._family if family is None else outlined(family), stage)[1]
        if family is None:
            return reduce(StageNeeds.followed_by, (self.steps[name] for name in own))
        family = replace(family, vae_budget=family.vae_budget or self._family.vae_budget)
        needs = next((needs for *tried, needs in self._tried if tried == [stage, family]), None)
        if needs is None:
            if family.options.dtype_name == self._family.options.dtype_name:
                steps = (rehearse(outlined(family), self._calls[name], backend=self._backend)[0] for name in own)
                needs = reduce(StageNeeds.followed_by, steps)
            else:  # the stage's inputs change too
                needs = Rehearsal(family, cut_after(self._plan, {stage}), skips_other_families=True).needs_of(stage)
            self._tried.append((stage, family, needs))
        return needs


def cut_after(plan: Plan, stages: Collection[str]) -> Plan:
    """Return the plan up to its last step in one of these stages."""
    count = max((number for number, step in enumerate(plan.steps, start=1) if step.call.stage in stages), default=0)
    return replace(plan, steps=plan.steps[:count])


def check_rehearsable(family: Family) -> None:
    """Raise ConfigError for a model that computes here, but has no rehearsal."""
    if family.architecture.is_placed_by_weights:
        way_out = "`aiprod serve` places it by the sizes of its weights, and its `--save` writes that config"
        raise ConfigError(f"{family.name} takes the generic path, which has no rehearsal", hint=way_out)


def outlined(family: Family) -> Family:
    """Return the family on the meta device. Raises ConfigError for a model that cannot be rehearsed."""
    check_rehearsable(family)
    if (outline := family.architecture.outline) is None:
        raise ConfigError(f"{family.name} is on another server, and needs nothing of the GPUs here; its engine says what it needs there")
    return outline.load()(family)


def _backend_of(family: Family) -> str:
    return BACKENDS.get(getattr(family.options, "attention", ""), DEFAULT_BACKEND)


def _with_backend(operations: Mapping[Operation, float], backend: str) -> dict[Operation, float]:
    """Return a transformer's operations with this backend of attention. Calls with a mask keep torch's."""
    return {
        each._replace(backend=backend) if (each.kind, each.backend) == ("attention", DEFAULT_BACKEND) else each: count
        for each, count in operations.items()
    }


def rehearse(family: Family, call: Call[Any], *, backend: str = DEFAULT_BACKEND) -> tuple[StageNeeds, Any]:
    """Run one call of an outlined family, whose transformer has this `backend` of attention. Its result has zeros for numbers."""
    short = _shortened(call, is_cached=bool(getattr(family.options, "cache", 0)))
    stage, loaded, meter = _prepare(family, short.stage)
    each_pass: Mapping[Operation, float] = {}
    # In any other mode PyTorch takes attention apart before the meter sees it. Its warnings are about the meta device.
    with torch.inference_mode(), meter, warnings.catch_warnings(action="ignore"):
        if isinstance(short, DecodeVideo):
            for _ in stage.frames(short, NoProgress()):  # nothing is encoded
                pass
            made: Any = _black_tail(short) if isinstance(short, DecodeTail) else Video(b"", short.video, "")
        elif isinstance(short, Denoise | DenoiseAudio | Refine | Sample):
            made, each_pass = _sample(stage, short, meter)
        else:
            made = stage.run(short, NoProgress())
    if isinstance(call, Sample) and family.grid.time == 1:
        made = _as_large_as(call.video, made)
    passes = call.work(family.grid).network_calls
    left_out = passes - short.work(family.grid).network_calls
    counts = {each: count + left_out * each_pass.get(each, 0) for each, count in meter.operations.items()}
    operations = {each: count for each, count in counts.items() if passes and count > 0}
    if call.stage in SAMPLING_STAGES:
        operations = _with_backend(operations, backend)
    loras = sum(family.lora(use.name).path.stat().st_size for use in getattr(short, "loras", ()))
    weights = loras + (loaded if short.stage == call.stage else _prepare(family, call.stage)[1]).weight_bytes
    placed_loras = min(loras, max(meter.bytes_in_use - loaded.weight_bytes, 0))  # they count as weights
    working = meter.peak_bytes - loaded.weight_bytes - placed_loras
    encodes = isinstance(call, DecodeVideo) and not isinstance(call, DecodeTail) and call.container != RAW_FRAMES
    pixels = cast(DecodeVideo, call).video.pixels if encodes else 0
    return StageNeeds(weights, weights + working, operations, pixels * CPU_SECONDS_PER_PIXEL), made


def _black_tail(call: DecodeTail) -> Tail:
    return Tail(torch.zeros(1, call.num_frames, call.video.height, call.video.width, 3, dtype=torch.uint8, device=CPU))


def _sample(stage: SteppedStage[Any, Any, Any], call: Call[Any], meter: Meter) -> tuple[Any, Mapping[Operation, float]]:
    """Take all steps of a call. Return its result, and the last step's operations per pass."""
    each_pass: Mapping[Operation, float] = {}
    state = stage.start(call)
    while state.done < state.total:
        before = meter.operations.copy()
        passes = state.rows
        (state,) = stage.step([state])
        each_pass = {each: count / passes for each, count in (meter.operations - before).items()}
    return stage.finish(state), each_pass


def _as_large_as(video: VideoShape, drafted: TensorTree) -> TensorTree:
    """Return an image's latents in their true size. FLUX.2 dev reads that from its positions, which have no numbers here."""
    (latents, *others), settings = drafted.open(CPU)
    if latents.shape[-2:] != (2, 2):
        return drafted
    return TensorTree.of(((latents.new_zeros(*latents.shape[:-2], video.height // 8, video.width // 8), *others), settings))


def _prepare(family: Family, stage: str) -> tuple[Any, StageNeeds, Meter]:
    """Make a stage, and return it with what its weights take and the meter that has counted them."""
    with (meter := Meter()), meter.repeating_tiles():
        made = make_stage(stage, family, device=META)
    weights = meter.begin()
    return made, StageNeeds(weights, weights), meter


def _shortened(call: Call[Any], *, is_cached: bool) -> Call[Any]:
    """Return the call with as few steps as there can be.

    With the cache that is two: the second holds what the first remembered, and its own. No block is skipped, since all answers are zeros.
    With LoRAs it is two as well, since the first step places them.
    """
    match call:
        case Denoise() | DenoiseAudio() | Refine():
            sigmas = call.sampling.sigmas[:-1][: 2 if is_cached or call.loras else 1]
            skips = _after(len(sigmas), call.sampling.skips)
            return replace(call, sampling=replace(call.sampling, sigmas=(*sigmas, 0.0), skips=skips), loras=_unchecked(call.loras))
        case Sample():
            # Noise levels have no numbers here, so the first of two transformers takes every step. The second one has its shape.
            whole = Sample(**{each.name: getattr(call, each.name) for each in fields(Sample)})
            scale = max(call.guidance_scale, call.schedule.guidance_scale_2 or 0)
            schedule = replace(
                call.schedule, sigmas=None, guidance_scale_2=None, partial_guidance=None, skips=_after(2, call.schedule.skips)
            )
            return replace(
                whole, num_inference_steps=2, high_steps=None, guidance_scale=scale, loras=_unchecked(call.loras), schedule=schedule
            )
        case Pause():
            return _shortened(call.call, is_cached=is_cached)
        case _:
            return call


def _after(steps: int, skips: Skips | None) -> Skips | None:
    """Move a call's skips behind its rehearsed steps. So the last step takes the memory that they need, and they take no time."""
    return None if skips is None else Skips((steps,), (steps,))


def _unchecked(loras: tuple[LoraUse, ...]) -> tuple[LoraUse, ...]:
    """Drop the digests, which the header of a file on the hub would not match."""
    return tuple(replace(use, digest="") for use in loras)
