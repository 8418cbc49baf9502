"""Warn a client about the parts of a request that the built-in miniature model cannot render.

The checks decode the request's images and the first frames of its video.
"""

from aiprod_components.calls import EncodeImage, EncodePrompt
from aiprod_components.families.base import Family
from aiprod_components.miniature import SHIPPED_WEIGHTS
from aiprod_components.miniature.advice import warn_of_camera, warn_of_prompts
from aiprod_components.miniature.draft_sizes import warn_of_draft
from aiprod_components.miniature.input_images import is_plain, warn_of_footage, warn_of_images
from aiprod_components.pipelines.features.drafts import without_pause
from aiprod_components.pipelines.ic_lora import ICLora
from aiprod_components.pipelines.request.mixins import WithLoras
from aiprod_components.pipelines.request.video_request import VideoRequest
from aiprod_components.pipelines.retake import Retake
from aiprod_components.plan import Plan
from aiprod_components.values import Footage, InputImage


def warn_of_request(family: Family, request: VideoRequest, plan: Plan) -> list[str]:
    """Return the warnings for a request. There are none unless the family has the miniature weights that AIPROD ships."""
    if family.weights != SHIPPED_WEIGHTS:
        return []
    images_to_encode = [step.call.picture for step in plan.steps if isinstance(step.call, EncodeImage)]
    images = [image for image in images_to_encode if isinstance(image, InputImage)]  # only the client's own images
    readable = [image for image in images if not image.is_placeholder]
    input_video = _input_video_of(request)
    uses_prompts = any(isinstance(step.call, EncodePrompt) for step in plan.steps)
    prompts = list(request.prompts) if uses_prompts else []
    # Whether a LoRA has to move the camera without an input video to follow.
    needs_camera_move = request.has_frames and input_video is None and _moves_camera(request, family)
    has_media = bool(images) or isinstance(request, Retake | ICLora)  # these two kinds of request have an input video
    lora_names = [lora.name for lora in request.loras] if isinstance(request, WithLoras) else []
    warnings = [warn_of_prompts(prompts, loras=lora_names), warn_of_images(readable)]
    if input_video is not None and not input_video.is_placeholder:
        warnings.append(warn_of_footage(input_video))
    if needs_camera_move:
        # A camera move cannot be seen on a plain background. Without an image, the prompt tells what the background is.
        has_plain_background = is_plain(readable[0]) if readable else None
        warnings.append(warn_of_camera(request.prompt, is_given_plain=has_plain_background))
    # A job with `draft: true` wraps its denoising call in a `Pause`. The check of the draft's size needs the call unwrapped.
    warnings.append(warn_of_draft(without_pause(plan), video=request.video, sides=request.sides(family), has_media=has_media))
    return list(filter(None, warnings))


def _input_video_of(request: VideoRequest) -> Footage | None:
    """Return the input video that the model has to regenerate or follow, if any."""
    if isinstance(request, Retake) or (isinstance(request, ICLora) and request.reference_shows == "scene"):
        return request.reference_video and request.reference_video.footage
    return None


def _moves_camera(request: VideoRequest, family: Family) -> bool:
    """Return whether the request uses a camera LoRA other than the static one."""
    if not isinstance(request, WithLoras) or request.num_frames == 1:
        return False
    named = [family.lora(lora.name) for lora in request.loras]
    loras = [*named, request.camera_lora(named, family)]
    return any(lora and lora.camera not in (None, "static") for lora in loras)
