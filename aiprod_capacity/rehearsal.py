"""a plan -> each stage run without weights -> its memory and its work

The stages run their own code on PyTorch's meta device, whose tensors have a size and no numbers. What the device allocates is added up as
it comes and goes, and so are the operations. Of a sampling, one or two steps are rehearsed.
"""

import warnings
from collections import Counter
from collections.abc import Collection, Mapping
from dataclasses import dataclass, field, fields, replace
from functools import cached_property, reduce
from typing import Any

import torch

from aiprod_capacity.cards import CardKind
from aiprod_capacity.meter import CPU, META, Meter, Operation
from aiprod_capacity.placed_stages import stored_shares
from aiprod_components.calls import DecodeVideo, Denoise, DenoiseSound, Pause, Refine, Sample
from aiprod_components.errors import ConfigError
from aiprod_components.families.base import Family
from aiprod_components.local import NoProgress
from aiprod_components.plan import Call, Plan, fill
from aiprod_components.stages import make_stage, stages_of
from aiprod_components.tensors import TensorTree
from aiprod_components.values import Video, VideoShape


@dataclass(frozen=True)
class StageNeeds:
    """What a stage needs: bytes of its weights, the most bytes at a time (with them), and its operations with their number."""

    weights: int
    peak: int
    operations: Mapping[Operation, float] = field(default_factory=dict[Operation, float])

    @property
    def working(self) -> int:
        """The most bytes beside the weights."""
        return self.peak - self.weights

    @cached_property
    def flops(self) -> float:
        return sum(each.flops * count for each, count in self.operations.items())

    def seconds(self, card: CardKind) -> float:
        """Return how long a card computes: each kernel takes as long as its arithmetic or its memory, whichever is slower."""
        return sum(card.seconds(flops=each.flops, moved=each.moved) * count for each, count in self.operations.items())

    def beside(self, other: "StageNeeds") -> "StageNeeds":
        """Return the needs of two calls to one stage, one after the other."""
        operations = Counter(dict(self.operations))
        operations.update(dict(other.operations))
        return StageNeeds(max(self.weights, other.weights), max(self.peak, other.peak), operations)


class Rehearsal:
    """The steps of a plan, run without weights. `steps` has what each of them needs.

    Raises ConfigError for a family that cannot be rehearsed, and for a plan in which another one takes steps.
    """

    def __init__(self, family: Family, plan: Plan) -> None:
        if other := next((step.place for step in plan.steps if step.other is not None), None):
            raise ConfigError(f"{other} is another model's stage, and only one model is rehearsed; leave first_frame_model out")
        self._family, self._plan = outlined(family), plan
        self._calls: dict[str, Call[Any]] = {}
        self.steps: dict[str, StageNeeds] = {}
        self._tried: list[tuple[str, Family, StageNeeds]] = []  # stages with other options; families have no hash
        results: dict[str, Any] = {}
        for step in plan.steps:
            self._calls[step.name] = fill(step.call, results)
            try:
                self.steps[step.name], results[step.name] = rehearse(self._family, self._calls[step.name])
            except (IndexError, RuntimeError) as error:
                raise ConfigError(f"{family.name} cannot be rehearsed: its {step.call.stage} asks for numbers ({error})") from error

    @cached_property
    def stages(self) -> dict[str, StageNeeds]:
        """What each stage needs. One without a step in the plan needs its weights."""
        family = self._family
        return {stage: self.needs_of(stage) for stage in stages_of(family) if stage not in family.missing_weights}

    def for_config(self) -> dict[str, dict[str, float]]:
        """Return `sizes` and `working` as configs are made by them: the weights of each stage without float8, and its bytes beside them."""
        shares = stored_shares(self._family)
        return {
            "sizes": {stage: needs.weights / shares.get(stage, 1) for stage, needs in self.stages.items()},
            "working": {stage: needs.working for stage, needs in self.stages.items()},
        }

    def calls(self, stage: str) -> bool:
        """Return whether the plan has a step for a stage."""
        return any(call.stage == stage for call in self._calls.values())

    def needs_of(self, stage: str, family: Family | None = None) -> StageNeeds:
        """Return what a stage needs for all its steps; `family` may have other options than the rehearsed one."""
        own = [name for name, call in self._calls.items() if call.stage == stage]
        if not own:
            return _prepare(self._family if family is None else outlined(family), stage)[1]
        if family is None:
            return reduce(StageNeeds.beside, (self.steps[name] for name in own))
        needs = next((needs for *tried, needs in self._tried if tried == [stage, family]), None)
        if needs is None:
            if family.options.dtype_name == self._family.options.dtype_name:
                needs = reduce(StageNeeds.beside, (rehearse(outlined(family), self._calls[name])[0] for name in own))
            else:  # the stage's inputs change too
                needs = Rehearsal(family, cut_after(self._plan, {stage})).needs_of(stage)
            self._tried.append((stage, family, needs))
        return needs


def cut_after(plan: Plan, stages: Collection[str]) -> Plan:
    """Return the plan up to its last step in one of these stages."""
    count = max((number for number, step in enumerate(plan.steps, start=1) if step.call.stage in stages), default=0)
    return replace(plan, steps=plan.steps[:count])


def outlined(family: Family) -> Family:
    """Return the family on the meta device. Raises ConfigError for a model that another server has."""
    if (outline := family.architecture.outline) is None:
        raise ConfigError(f"{family.name} is on another server, and needs nothing of the GPUs here; its engine says what it needs there")
    return outline.load()(family)


def rehearse(family: Family, call: Call[Any]) -> tuple[StageNeeds, Any]:
    """Run one call of an outlined family. Its result has zeros for numbers."""
    short = _shortened(call, is_cached=bool(getattr(family.options, "cache", 0)))
    stage, loaded, meter = _prepare(family, short.stage)
    # In any other mode PyTorch takes attention apart before the meter sees it. Its warnings are about the meta device.
    with torch.inference_mode(), meter, warnings.catch_warnings(action="ignore"):
        if isinstance(short, DecodeVideo):
            for _ in stage.frames(short, NoProgress()):  # nothing is encoded
                pass
            made: Any = Video(b"", short.video, "")
        else:
            made = stage.run(short, NoProgress())
    if isinstance(call, Sample) and family.grid.time == 1:
        made = _as_large_as(call.video, made)
    often = call.work(family.grid).network_calls / short.work(family.grid).network_calls
    beside = sum(family.lora(use.name).path.stat().st_size for use in getattr(call, "loras", ()))
    operations = {each: count * often for each, count in meter.operations.items()}
    weights = beside + (loaded if short.stage == call.stage else _prepare(family, call.stage)[1]).weights
    return StageNeeds(weights, weights + meter.peak - loaded.weights, operations), made


def _as_large_as(video: VideoShape, drafted: TensorTree) -> TensorTree:
    """Return a picture's latents in their true size. FLUX.2 dev reads that from its positions, which have no numbers here."""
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
    """Return the call with as few steps as there can be, and without LoRAs, whose files would have to be read.

    With the cache that is two: the second holds what the first remembered, and its own. No block is skipped, since all answers are zeros.
    """
    match call:
        case Denoise() | DenoiseSound() | Refine():
            sigmas = call.sampling.sigmas[:-1][: 1 + is_cached]
            return replace(call, sampling=replace(call.sampling, sigmas=(*sigmas, 0.0)), loras=())
        case Sample():
            # Noise levels have no numbers here, so the first of two transformers takes every step. The second one has its shape.
            whole = Sample(**{each.name: getattr(call, each.name) for each in fields(Sample)})
            scale = max(call.guidance_scale, call.schedule.guidance_scale_2 or 0)
            schedule = replace(call.schedule, sigmas=None, guidance_scale_2=None)
            return replace(whole, num_inference_steps=2, high_steps=None, guidance_scale=scale, loras=(), schedule=schedule)
        case Pause():
            return _shortened(call.call, is_cached=is_cached)
        case _:
            return call
