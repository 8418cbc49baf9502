"""Add moderation to a plan: a check of the request before all steps, and a check after each step whose frames a client sees.

The other steps keep their calls, and so their identities. The result cache still serves them, while the checks run
every time.
"""

from dataclasses import replace

from aiprod_components.calls.checks import CheckFrames, CheckRequest
from aiprod_components.pipelines.request.video_request import VideoRequest
from aiprod_components.plan import Plan, Ref, Step, parts_of
from aiprod_components.values import Footage, InputImage

# The names of the two checks' steps.
REQUEST_CHECK = "check_request"
VIDEO_CHECK = "check_video"


def with_moderation_checks(plan: Plan, request: VideoRequest, *, of_text: bool, of_images: bool) -> Plan:
    """Return the plan with checks of the prompts (`of_text`), and of the uploads and generated frames (`of_images`).

    A negative prompt is not checked, since it names what should not be shown.
    """
    prompts = tuple(dict.fromkeys(request.prompts)) if of_text else ()
    found = (part for step in plan.steps for part in parts_of(step.call) if isinstance(part, InputImage | Footage))
    uploads = tuple(dict.fromkeys(found)) if of_images else ()
    steps: list[Step] = []
    for step in plan.steps:
        steps.append(step)
        # Clients see the final video and the parts of a stream, which are the steps with `is_aside`.
        if of_images and request.has_images and (step.is_aside or step.name == plan.output):
            check_name = f"check_{step.name}" if step.is_aside else VIDEO_CHECK
            steps.append(Step(check_name, CheckFrames(Ref(step.name)), is_aside=True))
    if prompts or uploads:
        first = Step(REQUEST_CHECK, CheckRequest(prompts, uploads, request.video.seconds), is_aside=True)
        steps = [first, *(replace(step, after=(REQUEST_CHECK,)) for step in steps)]
    return replace(plan, steps=tuple(steps))
