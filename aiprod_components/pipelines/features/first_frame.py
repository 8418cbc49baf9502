"""Plan a video request, and let an image model generate the first frame if the request asks for that.

The request field `first_frame_model` names the image model. That model's steps and the video's steps are joined into one plan.
A request without this field is planned by its pipeline alone.
"""

from collections.abc import Mapping

from aiprod_components.errors import InvalidRequestError, LoraChangingError
from aiprod_components.families.base import NO_ACCELERATION, Family, listing_loras_once
from aiprod_components.pipelines import default_pipeline, parse_request, request_classes
from aiprod_components.pipelines.features.camera import cameras_of
from aiprod_components.pipelines.features.drafts import FIRST_FRAME_STEP_PREFIX
from aiprod_components.pipelines.features.shots import plan_film
from aiprod_components.pipelines.request.field_types import FirstFrame
from aiprod_components.pipelines.request.film import Film
from aiprod_components.pipelines.request.mixins import FromImage, Prompted, WithCamera, WithFormat
from aiprod_components.pipelines.request.video_request import VideoRequest
from aiprod_components.pipelines.with_plugins import WithPlugins
from aiprod_components.plan import Plan, begin_with
from aiprod_components.values import InputImage

FIELD = "first_frame_model"
PLACEHOLDER_IMAGE = InputImage(b"made by " + FIELD.encode())  # stands in for the first frame while the video is planned


@listing_loras_once()  # planning often needs a family's list of LoRAs, and each listing checks every file
def plan_video(request: VideoRequest, *, family: Family, families: Mapping[str, Family], with_plugin_stages: bool = True) -> Plan:
    """Plan a request. If it has `first_frame_model`, that model must be among the served `families`, as must those of a film's shots.

    Raises InvalidRequestError if either model cannot do its part.
    """

    def plan(request: VideoRequest) -> Plan:
        if with_plugin_stages and isinstance(request, WithPlugins):
            return request.plan(family, families)
        return request.plan_without_plugin_stages(family)

    if isinstance(request, Film):
        return plan_film(request, family=family, families=families, plan_video=plan_video)
    if not isinstance(request, FromImage) or (name := request.first_frame_model) is None:
        return plan(request)
    if request.image is not None:
        raise InvalidRequestError(f"{FIELD} makes the image that is given already; leave one of them out", field=FIELD)
    if name not in families:
        raise InvalidRequestError(f"{FIELD} {name!r} is not served; the models are {', '.join(families)}", field=FIELD)
    if not can_generate_images(families[name]):
        raise InvalidRequestError(f"{FIELD} {name} makes no images from text alone; name another model", field=FIELD)
    # Plan the video as if the placeholder were an uploaded image. `begin_with` below replaces it with the image model's result.
    video_plan = plan(request.model_copy(update={FIELD: None, "image": FirstFrame(picture=PLACEHOLDER_IMAGE)}))
    try:
        image_plan = _image_request(request, families[name]).plan_without_plugin_stages(families[name])
    except InvalidRequestError as error:
        # LoraChangingError means that a LoRA's file is still being copied. Keep that class, because jobs wait on this error.
        error_class = LoraChangingError if isinstance(error, LoraChangingError) else InvalidRequestError
        raise error_class(f"{FIELD} {name} cannot make the first frame: {error.message}", field=FIELD) from error
    return begin_with(video_plan, image_plan, name=FIRST_FRAME_STEP_PREFIX, instead_of=PLACEHOLDER_IMAGE)


def can_generate_images(family: Family) -> bool:
    """Return whether a model can do text-to-image."""
    has_single_frames = family.grid.frames_in(1) == 1  # one latent frame decodes to exactly one image
    # The model must also need no input but a prompt. `WithFormat` marks the pipelines that can write an image file.
    return has_single_frames and not family.required_fields and issubclass(request_classes(family)[default_pipeline(family)], WithFormat)


def _image_request(request: FromImage, family: Family) -> VideoRequest:
    """Return the request for an image with the video's prompt and seed, at the nearest size that the family supports."""
    fields = {"prompt": request.prompt, "seed": request.seed, "num_frames": 1, "width": request.width, "height": request.height}
    still = parse_request(fields, family=family)
    width, height = still.sizes(family).nearest(request.width, request.height)
    # Pass the video's camera move on if the image model has a LoRA for that move. Otherwise ask for no move.
    requested = request.camera if isinstance(request, WithCamera) else "auto"
    camera = requested if requested in ("auto", *cameras_of(family)) else "none"
    acceleration = request.acceleration if isinstance(request, Prompted) else NO_ACCELERATION
    return still.model_copy(update={"width": width, "height": height, "camera": camera, "acceleration": acceleration})
