"""Add moderation to a plan: a check of the request before all steps, and a check after each step whose frames a client sees.

The plan's original steps keep their calls, so their identities do not change, and their cached results can still be
used. The checks themselves run every time.
"""

from dataclasses import replace
from itertools import accumulate

from aiprod_components.calls.checks import CheckFrames, CheckRequest
from aiprod_components.calls.films import JoinSegments
from aiprod_components.pipelines.features.plugin_stages import npy_shape
from aiprod_components.pipelines.request.video_request import VideoRequest
from aiprod_components.plan import Plan, Ref, Step
from aiprod_components.values import Footage, InputImage

# The names of the two checks' steps.
REQUEST_CHECK = "check_request"
VIDEO_CHECK = "check_video"


def with_moderation_checks(plan: Plan, request: VideoRequest, *, of_text: bool, of_images: bool) -> Plan:
    """Return the plan with checks added.

    With `of_text`, the prompts are checked. With `of_images`, the uploads and the generated frames are checked.
    A negative prompt is not checked, since it names what should not be shown.

    `is_side_effect` marks a step that must run although the final video does not need its result. In `plan`, only the steps
    that encode the parts of a stream have this mark. The added checks get it too.
    """
    prompts = tuple(dict.fromkeys((*request.prompts, *plan.prompts))) if of_text else ()  # without duplicates
    all_uploads = (part for step in plan.steps for part in step.parts if isinstance(part, InputImage | Footage))
    uploads = tuple(dict.fromkeys(all_uploads)) if of_images else ()
    steps: list[Step] = []
    for step in plan.steps:
        steps.append(step)
        # Check the frames that clients see: the parts of a stream, and the final video.
        # `has_frames` is false if the request makes only audio.
        if of_images and request.has_frames and (step.is_side_effect or step.name == plan.output):
            check_name = f"check_{step.name}" if step.is_side_effect else VIDEO_CHECK
            raw = npy_shape(step.call)
            check = CheckFrames(Ref(step.name), npy_frame_rate=None if raw is None else raw.frame_rate)
            if isinstance(step.call, JoinSegments):
                check = replace(check, cuts=tuple(frames / step.call.video.frame_rate for frames in accumulate(step.call.lengths)))
            steps.append(Step(check_name, check, is_side_effect=True))
    if prompts or uploads:
        request_check = Step(REQUEST_CHECK, CheckRequest(prompts, uploads, request.video.seconds), is_side_effect=True)
        steps = [request_check, *(replace(step, after=(REQUEST_CHECK,)) for step in steps)]
    return replace(plan, steps=tuple(steps))
