"""Tell a client what the shipped miniature cannot make of a request. Decodes the request's pictures."""

from aiprod_components.calls import EncodePicture, EncodePrompt
from aiprod_components.families.base import Family
from aiprod_components.miniature import SHIPPED_WEIGHTS
from aiprod_components.miniature.given_pictures import warn_of_pictures
from aiprod_components.miniature.small_drafts import warn_of_draft
from aiprod_components.miniature.vocabulary import warn_of_prompts
from aiprod_components.pipelines.drafts import without_pause
from aiprod_components.pipelines.mixins import WithLoras
from aiprod_components.pipelines.video_request import VideoRequest
from aiprod_components.plan import Plan
from aiprod_components.values import Picture


def warn_of_request(family: Family, request: VideoRequest, plan: Plan) -> list[str]:
    if family.weights != SHIPPED_WEIGHTS:
        return []
    encoded = [step.call.picture for step in plan.steps if isinstance(step.call, EncodePicture)]
    prompts = list(request.prompts) if any(isinstance(step.call, EncodePrompt) for step in plan.steps) else []
    warnings = (
        warn_of_prompts(prompts, loras=[lora.name for lora in request.loras] if isinstance(request, WithLoras) else []),
        warn_of_pictures([picture for picture in encoded if isinstance(picture, Picture)]),
        warn_of_draft(without_pause(plan), video=request.video, sides=request.sides(family)),
    )
    return list(filter(None, warnings))
