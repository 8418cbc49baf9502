"""the plan of a video -> the plan of its draft: the first steps of the same plan, and a video of what they have made

The draft's steps are those of the video, with the same identities. So whoever has their results can finish it with the ordinary plan.
"""

import math
from dataclasses import replace
from typing import Any, cast

from aiprod_components.calls import DecodeVideo, Denoise, Pause, ReadAudio, Sample
from aiprod_components.families.base import Family
from aiprod_components.pipelines.features.tiny_decoder import with_tiny_decoder
from aiprod_components.plan import Input, Plan, Ref, Step, cost_of, uses_uploads
from aiprod_components.values import Footage, VideoShape

MAX_COST = 1 / 3  # of the video's, by the plans
MAX_COST_WITH_UPLOADS = 0.3  # plans do not price the process that decodes an upload, which the draft has to start
FEWEST_STEPS = 1 / 5  # of the sampler's, whatever they cost
STILL = "still"  # the step that makes a first frame; the names of those before it begin so too


def as_draft(plan: Plan, family: Family) -> Plan:
    """Return the draft with the most sampler steps that MAX_COST allows. Of a long video it has the first chunk."""
    step = sampled_step(plan)
    call = cast(Denoise | Sample, step.call)
    share = MAX_COST_WITH_UPLOADS if uses_uploads(plan)[step.name] else MAX_COST
    fewest, max_cost = math.ceil(FEWEST_STEPS * call.steps), share * cost_of(plan)

    def draft_of(steps: int) -> Plan:
        return with_tiny_decoder(_cut(plan, step, steps=steps), family)

    shorter = map(draft_of, range(call.steps, fewest, -1))
    return next((draft for draft in shorter if cost_of(draft) <= max_cost), None) or draft_of(fewest)


def sampled_step(plan: Plan) -> Step:
    """Return the step that turns noise into the video's first latents. A draft ends in it, or after it."""
    return next(step for step in plan.steps if not step.name.startswith(STILL) and isinstance(step.call, Denoise | Sample | Pause))


def lasting_steps(draft: Plan) -> tuple[Step, ...]:
    """Return the steps of a draft that its video has too. The others only show it."""
    sampled, showing = sampled_step(draft).name, set[str]()
    for step in draft.steps:
        if sampled in step.inputs or not showing.isdisjoint(step.inputs):
            showing.add(step.name)
    return tuple(step for step in draft.steps if step.name not in showing)


def draft_shape(draft: Plan) -> VideoShape:
    """Return the shape of a draft's own video."""
    return cast(Denoise | Sample, sampled_step(without_pause(draft)).call).video


def without_pause(plan: Plan) -> Plan:
    """Return the plan with the whole call in the place of a paused one."""
    return replace(plan, steps=tuple(replace(step, call=step.call.call) if isinstance(step.call, Pause) else step for step in plan.steps))


def _cut(plan: Plan, sampled: Step, *, steps: int) -> Plan:
    call, video = cast(Denoise | Sample, sampled.call), cast(DecodeVideo, plan.steps[-1].call)
    is_whole = steps == call.steps and not (isinstance(call, Sample) and call.high_steps is not None)  # which would yield no latents
    audio = _given_audio(plan, video) if call.video.num_frames == video.video.num_frames else None
    shown = DecodeVideo((Ref(sampled.name),), call.video, container=video.container, sound=audio)
    changed = {sampled.name: call if is_whole else Pause(call, steps), plan.output: shown}
    kept, needed = list[Step](), {plan.output}
    for step in reversed(plan.steps):
        if step.name in needed:
            kept.append(replace(step, call=changed.get(step.name, step.call)))
            needed.update(kept[-1].inputs)
    return replace(plan, steps=tuple(reversed(kept)))


def _given_audio(plan: Plan, video: DecodeVideo) -> Input[Any] | None:
    """Return the video's sound if it was uploaded. A draft decodes none."""
    if isinstance(video.sound, Footage):
        return video.sound
    return next((video.sound for step in plan.steps if Ref(step.name) == video.sound and isinstance(step.call, ReadAudio)), None)
