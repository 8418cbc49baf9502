"""Add step skipping (MagCache) to the plan of a request with `acceleration: regular`, and warn if nothing can be skipped.

A skipped forward pass does not run the transformer's blocks. It reuses their residual (output minus input) from an
earlier step. A calibrated table (`Magnitudes`) says how much the residual changes at each step, and so which passes can
be skipped.
"""

from dataclasses import replace
from typing import Any

from aiprod_components.calls import DecodeVideo, Denoise, Sample
from aiprod_components.calls.partial_guidance import PartialGuidance
from aiprod_components.calls.skips import Skips
from aiprod_components.families.base import Family
from aiprod_components.families.magnitudes import Magnitudes, find_table
from aiprod_components.plan import Call, Plan

# The samplers that allow skipping. They evaluate the network once per step, and they add no new noise. New noise would
# invalidate the stored residual. None means that the call uses the model's default sampler.
SKIPPING_SAMPLERS = (None, "unipc", "euler", "dpmpp_2m", "gradient_estimation")


def with_skips(plan: Plan, family: Family) -> Plan:
    """Return a copy of the plan in which the sampling calls of stage 1 list the forward passes to skip."""
    return replace(plan, steps=tuple(replace(step, call=_with_best_skips(step.call, family)) for step in plan.steps))


def _with_best_skips(call: Call[Any], family: Family) -> Call[Any]:
    """Return the call with the skips that the best-matching table allows, or unchanged if nothing can be skipped."""
    if not isinstance(call, Denoise | Sample) or skipping_error(call, family):
        return call
    guided = guided_steps(call, family)  # for each sampler step, whether it has an unconditional pass
    table = find_table(_tables_for(call, family), steps=len(guided), is_guided=any(guided))
    if table is None:
        return call
    skips = choose_skips(call, family, table)
    return call if skips == Skips() else set_skips(call, skips)


def _tables_for(call: Denoise | Sample, family: Family) -> tuple[Magnitudes, ...]:
    """Return the tables that may apply: first those that the operator has calibrated, then those that come with AIPROD."""
    return (*family.magnitudes, *family.shipped_magnitudes(call))


def choose_skips(call: Denoise | Sample, family: Family, table: Magnitudes) -> Skips:
    """Return the passes that `table` allows the call to skip."""
    # Some models switch to a second transformer during sampling. This is the step at which they switch.
    second_from = family.first_transformer_steps(call) if isinstance(call, Sample) else None
    skips = table.choose_skips(guided_steps(call, family), second_from=second_from)
    # A model that computes both guidance passes as rows of one batch can only skip them together.
    return replace(skips, unconditional=skips.conditional) if family.batches_guidance and table.is_guided else skips


def set_skips(call: Denoise | Sample, skips: Skips) -> Denoise | Sample:
    """Return a copy of the call with these skips."""
    if isinstance(call, Sample):
        return replace(call, schedule=replace(call.schedule, skips=skips))
    return replace(call, sampling=replace(call.sampling, skips=skips))


def guided_steps(call: Denoise | Sample, family: Family) -> list[bool]:
    """Return for each step of the whole schedule whether it has an unconditional pass."""
    if isinstance(call, Denoise):
        return ["unconditional" in call.sampling.passes_at(sigma) for sigma in call.sampling.sigmas[:-1]]
    passes = family.step_passes(call, call.schedule.partial_guidance or PartialGuidance())
    return [min(each, call.passes) > 1 for each in passes]


def skipping_error(call: Denoise | Sample, family: Family) -> str | None:
    """Return why a call can skip no pass whatever the tables say, or None."""
    if not family.can_skip_passes:
        return f"{family.name} computes all of its passes"
    if getattr(family.options, "cache", 0):
        return f"{family.name} is served with the option cache, which skips blocks of every request by its own rule"
    sampler = call.schedule.sampler if isinstance(call, Sample) else call.sampling.sampler
    return None if sampler in SKIPPING_SAMPLERS else f"sampler {sampler} needs all of its passes"


def warn_of_acceleration(plan: Plan, family: Family) -> list[str]:
    """Say why the plan of a request with `acceleration: regular` leaves nothing out, if that is so."""
    calls = [step.call for step in plan.steps]
    has_skips = any(isinstance(part, Skips) for step in plan.steps for part in step.parts)  # a draft may end before the first
    if has_skips or any(call.left_out for call in calls):
        return []
    own = (part for step in plan.steps if step.other_family is None for part in step.parts)
    sampled = next((part for part in own if isinstance(part, Denoise | Sample)), None)
    reason = f"pipeline {plan.pipeline} has no work that could be left out" if sampled is None else _why_exact(sampled, family)
    if family.tiny_decoder is None and (latents := family.tiny_decoder_format) is not None and isinstance(calls[-1], DecodeVideo):
        reason += f". To decode faster, it needs the arg tiny_decoder; {latents.way_out}"
    return [f"acceleration regular changes nothing: {reason}"]


def _why_exact(call: Denoise | Sample, family: Family) -> str:
    if error := skipping_error(call, family):
        return error
    guided = guided_steps(call, family)
    guidance = "with guidance" if any(guided) else "without guidance"
    sampling = f"{len(guided)} steps {guidance}"
    if find_table(_tables_for(call, family), steps=len(guided), is_guided=any(guided)) is not None:
        return f"the table of magnitudes of {family.name} lets it skip no pass of {sampling}"
    return f"{family.name} has no table of magnitudes for {sampling}; its operator can make one with `aiprod calibrate`"
