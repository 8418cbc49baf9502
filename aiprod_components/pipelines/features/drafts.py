"""Turn a video's plan into the plan of a cheap draft, which stops sampling early and decodes what it has.

A draft lets a client look at a rough video before paying for the full one. The steps that the two plans share have the
same identities, and so the same entries in the result cache. The full plan can therefore continue from the draft's work.
"""

import math
from dataclasses import replace
from typing import Any, cast

from aiprod_components.calls import DecodeVideo, Denoise, Pause, ReadAudio, Sample
from aiprod_components.families.base import Family
from aiprod_components.pipelines.features.tiny_decoder import with_tiny_decoder
from aiprod_components.plan import Input, Plan, Ref, Step, cost_of, uses_uploads
from aiprod_components.values import Footage, VideoShape

MAX_COST = 1 / 3  # max estimated cost of a draft, as a fraction of the video's
# The same for a request with uploads. It is lower because the estimate leaves out the time to start the uploads' decoder process.
MAX_COST_WITH_UPLOADS = 0.3
MIN_STEP_FRACTION = 1 / 5  # min fraction of the sampler steps that a draft runs, even if that exceeds its max cost
# A plan may begin by generating an image as the video's first frame. The names of all those steps start with this text.
FIRST_FRAME_STEP_PREFIX = "still"


def as_draft(plan: Plan, family: Family) -> Plan:
    """Return the plan of the draft that has as many sampler steps as the cost limit allows.

    A long video is generated in chunks, and its draft covers only the first chunk.
    """
    plan_step = sampled_step(plan)  # the step that the draft cuts short; `steps` below counts its sampler steps
    call = cast(Denoise | Sample, plan_step.call)
    fraction = MAX_COST_WITH_UPLOADS if uses_uploads(plan)[plan_step.name] else MAX_COST
    min_steps = math.ceil(MIN_STEP_FRACTION * call.steps)
    max_cost = fraction * cost_of(plan)

    def draft_of(steps: int) -> Plan:
        return with_tiny_decoder(_cut(plan, plan_step, steps=steps), family)

    # Try fewer and fewer sampler steps, and take the first draft that is cheap enough.
    candidates = map(draft_of, range(call.steps, min_steps, -1))
    return next((draft for draft in candidates if cost_of(draft) <= max_cost), None) or draft_of(min_steps)


def sampled_step(plan: Plan) -> Step:
    """Return the plan step that samples the video's first latents from noise. A draft stops during this step, or right after it.

    In a draft's plan, the step's call may be a `Pause`: a sampling call that stops early.
    """
    return next(
        step for step in plan.steps if not step.name.startswith(FIRST_FRAME_STEP_PREFIX) and isinstance(step.call, Denoise | Sample | Pause)
    )


def steps_shared_with_video(draft: Plan) -> tuple[Step, ...]:
    """Return the steps that a draft shares with its video: all except the steps that depend on the sampled step.

    Those dependent steps only decode the draft.
    """
    sampled = sampled_step(draft).name
    dependents = set[str]()
    for step in draft.steps:
        if sampled in step.inputs or not dependents.isdisjoint(step.inputs):
            dependents.add(step.name)
    return tuple(step for step in draft.steps if step.name not in dependents)


def draft_shape(draft: Plan) -> VideoShape:
    """Return the shape of a draft's own video."""
    return cast(Denoise | Sample, sampled_step(without_pause(draft)).call).video


def without_pause(plan: Plan) -> Plan:
    """Return the plan with each paused call replaced by the whole call."""
    return replace(plan, steps=tuple(replace(step, call=step.call.call) if isinstance(step.call, Pause) else step for step in plan.steps))


def _cut(plan: Plan, sampled: Step, *, steps: int) -> Plan:
    """Return the plan that stops the step `sampled` after `steps` sampler steps and decodes the result, without unneeded steps."""
    call = cast(Denoise | Sample, sampled.call)
    video = cast(DecodeVideo, plan.steps[-1].call)
    # A call that hands over to a second transformer returns a sampler state instead of latents, so it is always paused.
    hands_over = isinstance(call, Sample) and call.high_steps is not None
    is_whole = steps == call.steps and not hands_over
    audio = _given_audio(plan, video) if call.video.num_frames == video.video.num_frames else None
    shown = DecodeVideo((Ref(sampled.name),), call.video, container=video.container, sound=audio)
    changed = {sampled.name: call if is_whole else Pause(call, steps), plan.output: shown}
    remaining = list[Step]()
    needed = {plan.output}
    for step in reversed(plan.steps):
        if step.name in needed:
            remaining.append(replace(step, call=changed.get(step.name, step.call)))
            needed.update(remaining[-1].inputs)
    return replace(plan, steps=tuple(reversed(remaining)))


def _given_audio(plan: Plan, video: DecodeVideo) -> Input[Any] | None:
    """Return the video's audio if it was uploaded. A draft decodes no generated audio."""
    if isinstance(video.sound, Footage):
        return video.sound
    return next((video.sound for step in plan.steps if Ref(step.name) == video.sound and isinstance(step.call, ReadAudio)), None)
