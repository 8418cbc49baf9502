"""Calibrate step skipping (MagCache) for a model.

Videos are sampled without skipping, and each forward pass records its residual: what the transformer's blocks add to
the tokens. For each sampler step, the residual's magnitude is divided by its magnitude in the step before.
The result is a table of these ratios. Later requests use the table to choose which passes to skip.
"""

import gc
import math
from collections import defaultdict
from collections.abc import Callable, Mapping, Sequence
from statistics import fmean
from typing import Any, Protocol, cast

import torch
from torch import Tensor

from aiprod_components.calls import Denoise, Pass, Sample
from aiprod_components.calls.skips import Skips
from aiprod_components.errors import InvalidRequestError, NumericalError
from aiprod_components.families.base import Family
from aiprod_components.families.magnitudes import Magnitudes
from aiprod_components.local import LocalStages, NoProgress
from aiprod_components.pipelines.features.step_skipping import guided_steps, set_skips, skipping_error
from aiprod_components.plan import Plan, Step, fill
from aiprod_components.stages import make_stage
from aiprod_components.stages.base import Progress, SteppedStage, run_steps

DIGITS = 5  # decimals of a stored ratio, as in the tables of MagCache's authors


class StateWithResiduals(Protocol):
    """A denoiser's state between two sampler steps.

    `remembered` holds the latest residual of each kind of forward pass, such as "conditional" and "unconditional".
    """

    @property
    def remembered(self) -> Mapping[Pass, Tensor]: ...


def calibrated_step(plan: Plan, family: Family) -> Step:
    """Return the plan's denoising step, whose forward passes are measured.

    Raises InvalidRequestError if the plan cannot be calibrated.
    """
    # `step.other_family` is set where another model runs the step, such as an image model that makes the first frame.
    foreign_stage = next((step.stage_id for step in plan.steps if step.other_family is not None), None)
    if foreign_stage:
        raise InvalidRequestError(f"{foreign_stage} is another model's stage; leave first_frame_model out", field="first_frame_model")
    step = next((step for step in plan.steps if isinstance(step.call, Denoise | Sample)), None)
    if step is None:
        way_out = "name a model that is served here, and a pipeline that makes videos or images"
        raise InvalidRequestError(f"pipeline {plan.pipeline} has no passes that could be skipped; {way_out}", field="pipeline")
    call = cast(Denoise | Sample, step.call)
    if error := skipping_error(call, family):
        raise InvalidRequestError(f"no table would be used: {error}; calibrate without that")
    guided = guided_steps(call, family)  # for each sampler step, whether it uses classifier-free guidance
    if len(guided) < 2:
        raise InvalidRequestError("num_inference_steps must be 2 or more for a table, got 1", field="num_inference_steps")
    if any(guided) and not all(guided):
        message = f"a table needs guidance in all steps or in none, and {sum(guided)} of {len(guided)} have it; guide all of them"
        raise InvalidRequestError(message, field="guidance_interval")
    return step


def calibrate(
    plans: Sequence[Plan], family: Family, *, device: torch.device, watch: Callable[[int], Progress] = lambda number: NoProgress()
) -> Magnitudes:
    """Sample the plans, which differ by prompt and seed, and return their mean ratios.

    `watch` returns the progress of a plan by its number. Raises InvalidRequestError and NumericalError.
    """
    steps = [calibrated_step(plan, family) for plan in plans]
    encoders = LocalStages(family, device=device)
    calls = [_with_inputs(step, plan, encoders) for step, plan in zip(steps, plans, strict=True)]
    del encoders
    gc.collect()  # free the encoders' memory for the denoiser
    denoiser = cast(SteppedStage[Any, Any, Any], make_stage(Denoise.stage, family, device=device))
    measured = [_measure(denoiser, call, watch(number)) for number, call in enumerate(calls)]

    def mean_of(kind: Pass) -> tuple[float, ...]:
        return 1.0, *(round(fmean(ratios), DIGITS) for ratios in zip(*(each[kind] for each in measured), strict=True))

    second = "conditional" if family.batches_guidance else "unconditional"
    is_guided = any(guided_steps(calls[0], family))
    source = f"{family.title}; {calls[0].video.describe()}; prompts: {len(plans)}"
    return Magnitudes(source=source, conditional=mean_of("conditional"), unconditional=mean_of(second) if is_guided else None)


def _with_inputs(sampled: Step, plan: Plan, stages: LocalStages) -> Denoise | Sample:
    """Run the steps before the sampled one, and return its call with their results."""
    results: dict[str, Any] = {}
    for step in plan.steps[: plan.steps.index(sampled)]:
        results[step.name] = stages[step.stage_id].run(fill(step.call, results), NoProgress())
    return cast(Denoise | Sample, fill(sampled.call, results))


def _measure(denoiser: SteppedStage[Any, Any, Any], call: Denoise | Sample, progress: Progress) -> dict[Pass, list[float]]:
    """Sample a call. For each kind of pass, return the mean ratio of its residual's magnitude to that of the step
    before, from the second step on.
    """
    ratios = defaultdict[Pass, list[float]](list)

    def note(before: StateWithResiduals, after: StateWithResiduals) -> None:
        for kind in before.remembered.keys() & after.remembered.keys():
            now, then = (torch.linalg.vector_norm(state.remembered[kind], dim=-1, dtype=torch.float32) for state in (after, before))
            ratio = (now / then).mean().item()
            if not 0 < ratio < math.inf:
                raise NumericalError(f"the blocks add nothing, or no finite numbers, in a {kind} pass; calibrate trained weights")
            ratios[kind].append(ratio)

    run_steps(denoiser, set_skips(call, Skips(is_measured=True)), progress, watch=note)
    return ratios
